//! Stores which groups belong to long-running services, so that the console knows it after a restart, a failover or a
//! restore. The broker itself does not use these records.

use std::collections::BTreeMap;

use pillion_wire::Message;

use super::BrokerObserver;
use crate::storage::in_words;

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

/// The stored groups by their ids; `None` while the catalogue cannot be read.
#[must_use]
pub fn read(observer: &BrokerObserver) -> Option<BTreeMap<String, ServiceGroup>> {
    let entries = observer.observed.state.upgrade()?.catalogue.entries(PREFIX).ok()?;
    Some(entries.into_iter().collect())
}

/// Stores groups, and deletes those whose value is `None`. The caller's next check repeats a failed write. Blocks.
pub fn store(observer: &BrokerObserver, changes: Vec<(String, Option<ServiceGroup>)>) {
    if let Some(state) = observer.observed.state.upgrade()
        && let Err(error) = state.catalogue.put_entries(PREFIX, changes)
    {
        tracing::debug!(error = in_words(&error), "cannot store the state of the services' groups");
    }
}

/// Whether a group is known not to exist. That is not known while its coordinator is loading.
#[must_use]
pub fn is_deleted(observer: &BrokerObserver, group: &str) -> bool {
    let Some(state) = observer.observed.state.upgrade() else { return false };
    let listed = state.groups.shard(group).and_then(|shard| shard.ask(|core, _| core.list()));
    listed.is_ok_and(|groups| groups.iter().all(|it| &*it.group_id != group))
}
