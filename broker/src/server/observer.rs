//! Looks at a running broker from outside, without keeping it alive.

pub(crate) mod backlog;
pub(crate) mod enforcement;
mod listing;
pub(crate) mod losses;
mod observed;
pub(crate) mod partitions;
pub(crate) mod service_groups;
mod share_groups;
pub(crate) mod visibility;

use std::any::Any;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};

use crate::api::dispatch::APIS;
use crate::coordinator::groups::coordinator::HostedShard;
use crate::coordinator::groups::description::{GroupType, ListedGroup};
use crate::coordinator::transactions::shard::Listed;
use crate::coordinator::transactions::state::TransactionState;
use crate::metadata::catalogue::{Topic, TopicsSnapshot};
use crate::partition::Reserve;
use crate::state::BrokerState;
use crate::storage::disk::Disk;
use observed::Earlier;
pub(crate) use observed::Observed;
use pillion_trace_context::clock::now_ms;
pub use share_groups::ShareSnapshot;
use visibility::Visibility;

use crate::metrics::{
    ApiSnapshot, AuthenticationSnapshot, BrokerSnapshot, DiskSnapshot, GroupSnapshot, GroupTopicSnapshot,
    NetworkSnapshot, SnapshotLimits, TopicSnapshot,
};

/// Looks at a broker: cheap to clone, and of no consequence to it.
#[derive(Clone)]
pub struct BrokerObserver {
    observed: Observed,
    pub(super) membership: Option<Arc<dyn Membership>>,
    visibility: Visibility,
    disk: Weak<dyn Disk>,
    root: Arc<Path>,
}

/// The part that a replica set has in its member's readiness.
pub(crate) trait Membership: Any + Send + Sync {
    fn unready(&self) -> Option<Unready>;
}

/// Why a broker does not serve everything it is there for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unready {
    /// It has stopped.
    Stopped,
    /// Groups or transactional ids are still being read.
    Loading(&'static str),
    /// Producers are refused: the disk is nearly full.
    DiskFull {
        /// Bytes free.
        free_bytes: u64,
        /// Bytes that must be.
        free_bytes_min: u64,
    },
}

impl BrokerObserver {
    pub(crate) fn new(
        observed: Observed,
        membership: Option<Arc<dyn Membership>>,
        disk: &Arc<dyn Disk>,
        root: &Path,
    ) -> Self {
        Self { observed, membership, visibility: Visibility::default(), disk: Arc::downgrade(disk), root: root.into() }
    }

    pub(crate) fn observed(&self) -> &Observed {
        &self.observed
    }

    /// Everything that keeps the broker from serving as it should; nothing when all is well. Partitions that are offline
    /// are not among it: others are served, and a restart without a look at the disk would not mend them.
    #[must_use]
    pub fn unready(&self) -> Vec<Unready> {
        let mut reasons = Vec::from_iter(self.membership.as_deref().and_then(Membership::unready));
        let Some(state) = self.observed.state.upgrade() else {
            return if self.membership.is_some() { reasons } else { vec![Unready::Stopped] };
        };
        if state.groups.shards().any(|shard| shard.ask(|_, _| ()).is_err()) {
            reasons.push(Unready::Loading("consumer groups"));
        }
        if state.transactions.is_taking_over() || state.transactions.shards().any(|shard| shard.ask(|_, _| ()).is_err())
        {
            reasons.push(Unready::Loading("transactional ids"));
        }
        let space = &state.partitions.space;
        let is_full = space.start_is_pending()
            || space.reserve().and_then(Reserve::failure).is_some_and(|failure| failure.is_out_of_space);
        let (free_bytes, free_bytes_min) = disk(&state).map_or((0, 0), |disk| (disk.free_bytes, disk.free_bytes_min));
        if free_bytes < free_bytes_min {
            reasons.push(Unready::DiskFull { free_bytes, free_bytes_min });
        } else if is_full {
            // A quota or the inode table is full: the reported free space cannot be used.
            reasons.push(Unready::DiskFull { free_bytes: 0, free_bytes_min: free_bytes_min.max(1) });
        }
        reasons
    }

    /// The error of a write that failed for a reason other than a full disk, such as an I/O error or a read-only file
    /// system. The broker is not ready while there is one. It is cleared when a test write, tried every second, succeeds.
    #[must_use]
    pub fn write_failure(&self) -> Option<String> {
        let failure = self.observed.state.upgrade()?.partitions.space.reserve()?.failure()?;
        (!failure.is_out_of_space).then_some(failure.message)
    }

    /// The number of logs, the catalogue's included, in which the background verification has found damage that is still
    /// there; `None` once the broker has stopped.
    #[must_use]
    pub fn damaged_logs(&self) -> Option<usize> {
        Some(self.observed.state.upgrade()?.metrics.damage.damaged_logs().len())
    }

    /// The number of damaged ranges that were replaced by another member's batches since the process started; `None` once
    /// the broker has stopped.
    #[must_use]
    pub fn healed_ranges(&self) -> Option<u64> {
        Some(self.observed.state.upgrade()?.metrics.damage.healed.get())
    }

    /// The address of the last client that was refused because it did not log in, and the time.
    #[must_use]
    pub fn last_client_without_login(&self) -> Option<(std::net::IpAddr, std::time::Instant)> {
        *self.observed.state.upgrade()?.metrics.last_client_without_login.lock()
    }

    /// The counts of logins, and the expiry of the listeners' certificates; `None` once the broker has stopped.
    #[must_use]
    pub fn authentication(&self) -> Option<AuthenticationSnapshot> {
        let state = self.observed.state.upgrade()?;
        let certificates = state.authentication.listeners.iter().filter_map(|listener| {
            Some((listener.name.clone(), listener.tls.as_ref()?.server.certificate().expires_at()))
        });
        Some(AuthenticationSnapshot {
            successes: state.metrics.authentications.get(),
            failures: state.metrics.authentication_failures.get(),
            certificates: certificates.collect(),
        })
    }

    /// One look; `None` once the broker has stopped. Takes each partition's lock for an instant: ten thousand take a few
    /// milliseconds, so it is called on a thread that may block.
    #[must_use]
    pub fn snapshot(&self, limits: SnapshotLimits) -> Option<BrokerSnapshot> {
        let (state, earlier) = self.observed.counted()?;
        let topics = state.topics.snapshot();
        let metrics = &*state.metrics;
        let mut snapshot = BrokerSnapshot {
            cluster_id: state.cluster_id.clone(),
            node_id: state.config.node_id,
            apis: apis(&state),
            network: network(
                &state,
                self.observed.resources.upgrade().map_or(0, |resources| resources.memory.in_use()),
            ),
            syncs: metrics.syncs.snapshot(),
            sync_failures: metrics.sync_failures.get(),
            unsynced_bytes: state.partitions.dirty.bytes(),
            appended_records: metrics.appended_records.get(),
            appended_bytes: metrics.appended_bytes.get(),
            fetched_bytes: metrics.fetched_bytes.get(),
            disk: disk(&state),
            open_transactions: open_transactions(&state),
            ..BrokerSnapshot::default()
        };
        add_topics(&mut snapshot, &topics, &earlier, limits);
        add_groups(&mut snapshot, &state, &topics, limits);
        snapshot.topics.retain(|topic| self.visibility.shows_topic(&topic.name));
        snapshot.groups.retain(|group| self.visibility.shows_group(&group.name));
        snapshot.groups.iter_mut().for_each(|group| self.visibility.hide_topics_of(group));
        Some(snapshot)
    }

    /// A number that changes whenever a stored password is set or deleted; `None` once the broker has stopped.
    #[must_use]
    pub fn credentials_version(&self) -> Option<u64> {
        Some(self.observed.state.upgrade()?.authentication.credentials.version())
    }

    /// A number that changes whenever this user's stored password is set, even to an earlier one; `None` once the broker
    /// has stopped.
    #[must_use]
    pub fn password_version(&self, user: &str) -> Option<u64> {
        Some(self.observed.state.upgrade()?.authentication.credentials.version_of(user))
    }
}

fn apis(state: &BrokerState) -> Vec<ApiSnapshot> {
    let asked = APIS.iter().zip(&state.metrics.requests).map(|(api, latency)| (api.name, latency.snapshot()));
    asked.filter(|(_, latency)| latency.count() > 0).map(|(name, latency)| ApiSnapshot { name, latency }).collect()
}

fn network(state: &BrokerState, request_bytes: usize) -> NetworkSnapshot {
    let metrics = &*state.metrics;
    // The end is read first: it is never ahead of the beginning.
    let closed = metrics.connections_closed.get();
    let connections_opened = metrics.connections_opened.get();
    NetworkSnapshot {
        received_bytes: metrics.received_bytes.get(),
        sent_bytes: metrics.sent_bytes.get(),
        connections_opened,
        connections_open: connections_opened.saturating_sub(closed),
        connections_refused: metrics.connections_refused.get(),
        protocol_errors: metrics.protocol_errors.get(),
        request_bytes,
    }
}

fn disk(state: &BrokerState) -> Option<DiskSnapshot> {
    let (space, free_bytes_min) = state.partitions.space.look(state.partitions.disk())?;
    Some(DiskSnapshot { free_bytes: space.free, total_bytes: space.total, free_bytes_min })
}

fn open_transactions(state: &BrokerState) -> usize {
    let is_open = |state: TransactionState| state == TransactionState::Ongoing || state.is_prepared();
    let of_shard = |listed: Vec<Listed>| listed.iter().filter(|one| is_open(one.state)).count();
    state.transactions.shards().filter_map(|shard| shard.ask(|core, _| core.list(now_ms())).ok()).map(of_shard).sum()
}

fn add_topics(snapshot: &mut BrokerSnapshot, topics: &TopicsSnapshot, earlier: &Earlier, limits: SnapshotLimits) {
    for topic in topics.sorted() {
        let seen = topic_snapshot(&topic, earlier);
        snapshot.topic_count += 1;
        snapshot.partition_count += seen.partitions;
        snapshot.offline_partition_count += seen.offline_partitions;
        snapshot.log_bytes += seen.log_bytes;
        if snapshot.topics.len() < limits.topics {
            snapshot.topics.push(seen);
        }
    }
}

fn topic_snapshot(topic: &Topic, earlier: &Earlier) -> TopicSnapshot {
    let [appended_records, appended_bytes, fetched_bytes] = earlier.topics.get(&topic.id).copied().unwrap_or_default();
    let mut seen = TopicSnapshot {
        name: topic.name.to_string(),
        is_internal: topic.is_internal(),
        partitions: topic.partitions.len(),
        offline_partitions: 0,
        log_bytes: 0,
        log_start_offsets: 0,
        high_watermarks: 0,
        appended_records,
        appended_bytes,
        fetched_bytes,
    };
    for partition in &topic.partitions {
        partition.add_to(&mut seen);
    }
    seen
}

fn add_groups(snapshot: &mut BrokerSnapshot, state: &BrokerState, topics: &TopicsSnapshot, limits: SnapshotLimits) {
    let listed = sorted_groups(state);
    snapshot.group_count = listed.len();
    let first = listed.iter().take(limits.groups);
    snapshot.groups.extend(first.filter_map(|(shard, group)| group_snapshot(state, shard, group, topics)));
}

fn sorted_groups(state: &BrokerState) -> Vec<(&Arc<HostedShard>, ListedGroup)> {
    let mut listed: Vec<_> = state
        .groups
        .shards()
        .flat_map(|shard| shard.ask(|core, _| core.list()).unwrap_or_default().into_iter().map(move |one| (shard, one)))
        .collect();
    listed.sort_unstable_by(|(_, one), (_, other)| one.group_id.cmp(&other.group_id));
    listed
}

fn group_snapshot(
    state: &BrokerState,
    shard: &Arc<HostedShard>,
    group: &ListedGroup,
    topics: &TopicsSnapshot,
) -> Option<GroupSnapshot> {
    let name = &group.group_id;
    let seen = shard.ask(|core, _| (core.member_count(name), core.member_topics(name), core.committed_by_topic(name)));
    let (members, subscribed, committed) = seen.ok()?;
    // The partitions are asked without the shard held.
    let topics = match group.group_type {
        GroupType::Share => share_groups::lag_by_topic(state, name),
        GroupType::Classic | GroupType::Consumer => {
            let mut read = BTreeMap::from_iter(committed);
            for topic in subscribed.iter().flatten().filter_map(|topic| topics.by_name(topic)) {
                read.entry(Arc::clone(&topic.name)).or_default();
            }
            read.iter().map(|(topic, offsets)| lag_in_topic(topics, topic, offsets)).collect()
        }
    };
    Some(GroupSnapshot { name: name.to_string(), state: group.state, members, topics })
}

/// A consumer group's lag in one topic. `committed` has its partitions and offsets, sorted by partition. The client's
/// `lag` module computes the same figure through Kafka's protocol.
fn lag_in_topic(topics: &TopicsSnapshot, name: &str, committed: &[(i32, i64)]) -> GroupTopicSnapshot {
    let mut seen = GroupTopicSnapshot { topic: name.to_owned(), lag: 0, uncommitted: 0 };
    for partition in topics.by_name(name).iter().flat_map(|topic| &topic.partitions) {
        let found = committed.binary_search_by_key(&partition.index(), |(index, _)| *index).ok();
        let offset = found.map(|at| committed[at].1).filter(|offset| *offset >= 0);
        let lag = partition.lag(offset.unwrap_or(0));
        seen.lag += lag;
        seen.uncommitted += if offset.is_none() { lag } else { 0 };
    }
    seen
}
