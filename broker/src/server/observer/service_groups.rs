//! Stores which groups belong to long-running services, so that the console knows it after a restart, a failover or a
//! restore.

use std::collections::{BTreeMap, BTreeSet};

use pillion_trace_context::clock::now_ms;

use super::BrokerObserver;
use super::backlog::GroupBacklog;
pub use crate::metadata::catalogue::ServiceGroup;
use crate::server::maintenance::holds;
pub use crate::server::maintenance::holds::RetainingGroup;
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

    /// Makes a service's group the permanent reader of its members' topics, or a former service's an ordinary reader again.
    /// The caller's next check repeats a failed write. Blocks.
    pub fn retain_for_service(&self, group: &GroupBacklog, is_service: bool) {
        let Some(state) = self.observed.state.upgrade() else { return };
        let config = state.group_configs.get(&group.name);
        let members =
            state.groups.shard(&group.name).and_then(|shard| shard.ask(|core, _| core.member_topics(&group.name)));
        let escape = |topic: &str| regex_lite::escape(topic);
        let names: BTreeSet<String> = match members.ok().flatten().filter(|topics| !topics.is_empty()) {
            _ if !is_service => BTreeSet::new(),
            Some(topics) => topics.iter().map(|topic| escape(topic)).collect(),
            // The members may have stopped one after another, so the last of them does not name all topics.
            None => {
                let earlier = config.retained_pattern().into_iter().flat_map(|pattern| pattern.split('|'));
                earlier.map(str::to_owned).chain(group.partitions.iter().map(|it| escape(&it.topic))).collect()
            }
        };
        let pattern = Some(Vec::from_iter(names).join("|")).filter(|pattern| !pattern.is_empty());
        if pattern.as_deref() != config.retained_pattern()
            && let Err(error) = state.set_retained_topics(&group.name, pattern)
        {
            tracing::debug!(error = in_words(&error), "cannot store the topics of a service's group");
        }
    }

    /// The permanent readers that keep old records on the disk, the one with the most bytes first. Blocks.
    #[must_use]
    pub fn retaining_groups(&self) -> Vec<RetainingGroup> {
        self.observed.state.upgrade().map(|state| holds::retaining_groups(&state, now_ms())).unwrap_or_default()
    }

    /// Whether a group is known not to exist. That is not known while its coordinator is loading.
    #[must_use]
    pub fn is_group_deleted(&self, group: &str) -> bool {
        let Some(state) = self.observed.state.upgrade() else { return false };
        let listed = state.groups.shard(group).and_then(|shard| shard.ask(|core, _| core.list()));
        listed.is_ok_and(|groups| groups.iter().all(|it| &*it.group_id != group))
    }
}
