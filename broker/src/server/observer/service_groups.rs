//! Stores which groups belong to long-running services, so that the console knows it after a restart, a failover or a
//! restore.

use std::collections::BTreeMap;

use super::BrokerObserver;
pub use crate::metadata::catalogue::ServiceGroup;
use crate::storage::in_words;

impl BrokerObserver {
    /// The stored groups by their ids; `None` while the catalogue cannot be read.
    #[must_use]
    pub fn service_groups(&self) -> Option<BTreeMap<String, ServiceGroup>> {
        let entries = self.observed.state.upgrade()?.catalogue.service_groups().ok()?;
        Some(entries.into_iter().collect())
    }

    /// Stores groups, and deletes those whose value is `None`. The caller's next check repeats a failed write. Blocks.
    pub fn store_service_groups(&self, changes: Vec<(String, Option<ServiceGroup>)>) {
        if let Some(state) = self.observed.state.upgrade()
            && let Err(error) = state.catalogue.put_service_groups(changes)
        {
            tracing::debug!(error = in_words(&error), "cannot store the state of the services' groups");
        }
    }

    /// Whether a group is known not to exist. That is not known while its coordinator is loading.
    #[must_use]
    pub fn is_group_deleted(&self, group: &str) -> bool {
        let Some(state) = self.observed.state.upgrade() else { return false };
        let listed = state.groups.shard(group).and_then(|shard| shard.ask(|core, _| core.list()));
        listed.is_ok_and(|groups| groups.iter().all(|it| &*it.group_id != group))
    }
}
