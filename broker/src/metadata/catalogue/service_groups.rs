//! The groups that the console has found to belong to long-running services.

use pillion_wire::Message;

use super::{Catalogue, CatalogueError};

const PREFIX: &str = "service-group/";

/// A group whose members are expected to stay connected.
#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub struct ServiceGroup {
    /// The time at which records began to wait while the group had no members, or 0.
    pub waiting_since_ms: i64,
    /// The sum of the group's offsets at that time.
    pub offset_sum: i64,
    /// The number of long absences from which the group has returned since its members last stayed for long.
    pub returns: i32,
}

impl Catalogue {
    pub(crate) fn service_groups(&self) -> Result<Vec<(String, ServiceGroup)>, CatalogueError> {
        self.entries(PREFIX)
    }

    /// Stores groups, and deletes those whose value is `None`. Blocks.
    pub(crate) fn put_service_groups(
        &self,
        changes: Vec<(String, Option<ServiceGroup>)>,
    ) -> Result<(), CatalogueError> {
        self.put_entries(PREFIX, changes)
    }
}
