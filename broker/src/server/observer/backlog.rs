//! The records that wait for each group, from which the console detects stalled consumers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use pillion_trace_context::clock::now_ms;

use super::{BrokerObserver, sorted_groups};
use crate::coordinator::groups::coordinator::HostedShard;
use crate::coordinator::groups::description::GroupType;
use crate::coordinator::share::window::{Run, State};
use crate::partition::Partition;
use crate::state::BrokerState;
use crate::storage::losses::SUBSCRIPTION;

/// Two of the console's checks.
const RECENT_MS: u64 = 10_000;

/// A group, and the partitions that it consumes.
#[derive(Debug)]
pub struct GroupBacklog {
    /// The group's id.
    pub name: Arc<str>,
    /// Whether any consumer has joined it.
    pub has_members: bool,
    /// The partitions of its members' topics or, without members, of a service's topics or those in which it has offsets.
    pub partitions: Vec<Backlog>,
    /// The unfinished record of a share group that has been delivered most often.
    pub retried: Option<RetriedRecord>,
}

/// A record that a share group has received more than once.
#[derive(Debug)]
pub struct RetriedRecord {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The number of its deliveries.
    pub deliveries: i16,
}

/// A group's progress in one partition.
#[derive(Debug, Default)]
pub struct Backlog {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
    /// The committed offset. For a share group, its start offset plus the later records that it has finished.
    pub position: Option<i64>,
    /// The offsets from which a `read_committed` consumer would receive a record.
    pub consumable: Range<i64>,
    /// Whether some consumer has just fetched the first record. A fetch does not name its group.
    pub is_start_fetched: bool,
    /// The last offset of an open transaction that keeps other producers' records from the group.
    pub blocking_transaction: Option<i64>,
}

impl Backlog {
    fn of(topic: &Arc<str>, log: &Partition, position: Option<i64>) -> Self {
        Self {
            topic: Arc::clone(topic),
            partition: log.index(),
            position: position.filter(|offset| *offset >= 0),
            consumable: log.consumable(),
            is_start_fetched: log.since_start_fetched_ms() < RECENT_MS,
            blocking_transaction: log.blocking_transaction(position.unwrap_or(0)),
        }
    }
}

impl BrokerObserver {
    /// The transactional id of a partition's oldest open transaction.
    pub fn oldest_transactional_id(&self, topic: &str, partition: i32) -> Option<Arc<str>> {
        let state = self.observed.state.upgrade()?;
        let producer_id = state.topics.by_name(topic)?.partition(partition)?.oldest_open_producer()?;
        state.transactions.shards().find_map(|shard| {
            let all = shard.ask(|core, _| core.list(now_ms())).ok()?;
            all.into_iter().find(|listed| listed.producer_id == producer_id).map(|listed| listed.transactional_id)
        })
    }

    /// Whether a share group has a delivery limit. Its settings show a default that may not apply.
    pub fn share_group_gives_up(&self, group: &str) -> Option<bool> {
        Some(self.observed.state.upgrade()?.group_configs.get(group).share.gives_up)
    }

    /// Visits every group, whatever the observer's user may describe. It may block.
    pub fn visit_backlogs(&self, visit: &mut dyn FnMut(GroupBacklog)) {
        let Some(state) = self.observed.state.upgrade() else { return };
        for (shard, group) in sorted_groups(&state) {
            let name = group.group_id;
            let has_members = shard.ask(|core, _| core.member_count(&name)).is_ok_and(|count| count > 0);
            let partitions = match group.group_type {
                GroupType::Share => of_share_group(&state, shard, &name),
                GroupType::Classic | GroupType::Consumer => of_consumer_group(&state, shard, &name),
            };
            let retried = if group.group_type == GroupType::Share { most_retried(&state, &name) } else { None };
            visit(GroupBacklog { name, has_members, partitions, retried });
        }
    }
}

fn of_consumer_group(state: &BrokerState, shard: &HostedShard, group: &str) -> Vec<Backlog> {
    let read = shard.ask(|core, _| (core.member_topics(group), core.committed_by_topic(group)));
    let (subscribed, committed) = read.unwrap_or_default();
    let committed = BTreeMap::from_iter(committed);
    let names = subscribed.unwrap_or_else(|| match state.group_configs.get(group).retained_topics() {
        Some(pattern) if !group.starts_with(SUBSCRIPTION) => {
            let topics = state.topics.snapshot();
            topics.all().filter(|topic| pattern.is_match(&topic.name)).map(|topic| topic.name.to_string()).collect()
        }
        _ => committed.keys().map(ToString::to_string).collect(),
    });
    let mut backlogs = Vec::new();
    for topic in names.iter().filter_map(|name| state.topics.by_name(name)) {
        let offsets = committed.get(&topic.name).map_or(&[][..], Vec::as_slice);
        for (partition, log) in (0..).zip(&topic.partitions) {
            let position = offsets.binary_search_by_key(&partition, |(index, _)| *index).ok().map(|at| offsets[at].1);
            backlogs.push(Backlog::of(&topic.name, log, position));
        }
    }
    backlogs
}

fn of_share_group(state: &BrokerState, shard: &HostedShard, group: &Arc<str>) -> Vec<Backlog> {
    let subscribed = shard.ask(|core, _| core.member_topics(group)).unwrap_or_default();
    let mut backlogs = BTreeMap::new();
    for progress in state.shares.lags(group, &state.groups.share_topic_ids(group)) {
        if subscribed.as_ref().is_none_or(|topics| topics.contains(&*progress.topic))
            && let Some(topic) = state.topics.by_name(&progress.topic)
            && let Some(log) = topic.partition(progress.partition)
        {
            let backlog = Backlog::of(&topic.name, log, Some(progress.start_offset));
            backlogs.insert((progress.topic_id, progress.partition), backlog);
        }
    }
    for (key, runs) in state.shares.windows(group) {
        let key = (key.topic_id, key.partition);
        // A record whose retry is delayed waits on purpose.
        if runs.iter().any(|run| matches!(run.state, State::Delayed { .. })) {
            backlogs.remove(&key);
        } else if let Some(Backlog { position: Some(position), .. }) = backlogs.get_mut(&key) {
            let finished = runs.iter().filter(|run| matches!(run.state, State::Accepted | State::Archived));
            *position += finished.map(|run| run.offsets()).sum::<i64>();
        }
    }
    backlogs.into_values().collect()
}

fn most_retried(state: &BrokerState, group: &Arc<str>) -> Option<RetriedRecord> {
    let is_retried = |run: &Run| {
        run.count > 1 && matches!(run.state, State::Available | State::Acquired { .. } | State::Delayed { .. })
    };
    let runs = state
        .shares
        .windows(group)
        .flat_map(|(key, runs)| runs.into_iter().filter(is_retried).map(move |run| (key.topic_id, key.partition, run)));
    let (topic_id, partition, run) = runs.min_by_key(|(_, _, run)| std::cmp::Reverse(run.count))?;
    let topic = Arc::clone(&state.topics.snapshot().by_id(&topic_id)?.name);
    Some(RetriedRecord { topic, partition, offset: run.first, deliveries: run.count })
}
