//! Consumer groups and share groups, and the harness's requests for them.

mod behaviour;
mod clients;
mod formats;
mod migration;
mod properties;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use pillion_wire::ErrorCode;
use uuid::Uuid;

use super::super::action::Answer;
use super::super::event::WaiterId;
use super::super::limits::GroupLimits;
use super::super::modern::cluster::{Cluster, Timing, TopicShape};
use super::super::modern::description::ModernDescription;
use super::super::modern::heartbeat::{HeartbeatAnswer, MemberHeartbeat};
use super::super::modern::record::{Kind, Partition};
use super::super::record_codec::{DecodedRecord, decode, encode};
use super::harness::{Entry, GROUP, Harness, partition_offset};

/// Topics that a test changes, with their version.
#[derive(Debug, Default)]
struct TestCluster(Mutex<(u64, BTreeMap<Arc<str>, TopicShape>)>);

impl TestCluster {
    /// Creates a topic, or sets its number of partitions.
    fn put(&self, name: &str, partitions: usize) -> Uuid {
        let (version, topics) = &mut *self.0.lock();
        *version += 1;
        let topic =
            topics.entry(Arc::from(name)).or_insert(TopicShape { id: Uuid::from_u128((*version).into()), partitions });
        topic.partitions = partitions;
        topic.id
    }

    fn delete(&self, name: &str) {
        let (version, topics) = &mut *self.0.lock();
        *version += 1;
        topics.remove(name);
    }

    fn partitions(&self, name: &str) -> Vec<Partition> {
        self.topic(name).iter().flat_map(|topic| (0..).take(topic.partitions).map(|index| (topic.id, index))).collect()
    }
}

impl Cluster for TestCluster {
    fn topics_version(&self) -> u64 {
        self.0.lock().0
    }

    fn topic(&self, name: &str) -> Option<TopicShape> {
        self.0.lock().1.get(name).copied()
    }

    fn topic_name(&self, id: Uuid) -> Option<Arc<str>> {
        self.0.lock().1.iter().find(|(_, topic)| topic.id == id).map(|(name, _)| Arc::clone(name))
    }

    fn retained_topics(&self, _: &str) -> Option<regex_lite::Regex> {
        None
    }

    fn timing(&self, _: &str, _: Kind, defaults: Timing) -> Timing {
        defaults
    }
}

/// A shard whose cluster has the topic `orders`.
fn setup(partitions: usize, adjust: impl FnOnce(&mut GroupLimits)) -> (Harness, Arc<TestCluster>) {
    let cluster = Arc::new(TestCluster::default());
    cluster.put("orders", partitions);
    let mut limits = GroupLimits { cluster: cluster.clone(), ..GroupLimits::default() };
    adjust(&mut limits);
    (Harness::with_limits(limits), cluster)
}

/// The first heartbeat of a member that subscribes to `orders`.
fn joining(member_id: &str) -> MemberHeartbeat {
    MemberHeartbeat {
        rebalance_timeout_ms: Some(20_000),
        topics: Some(vec![Arc::from("orders")]),
        ..owning(member_id, 0, &[])
    }
}

fn owning(member_id: &str, epoch: i32, owned: &[Partition]) -> MemberHeartbeat {
    MemberHeartbeat {
        member_id: Arc::from(member_id),
        epoch,
        owned: Some(owned.to_vec()),
        ..MemberHeartbeat::default()
    }
}

impl Harness {
    fn send(&mut self, kind: Kind, heartbeat: &MemberHeartbeat) -> WaiterId {
        let (waiter, mut actions) = (self.waiter(), Vec::new());
        self.shard.member_heartbeat((&Arc::from(GROUP), kind), heartbeat, waiter, self.now, &mut actions);
        self.settle(actions);
        waiter
    }

    fn beat_as(&mut self, kind: Kind, heartbeat: &MemberHeartbeat) -> Result<HeartbeatAnswer, ErrorCode> {
        let waiter = self.send(kind, heartbeat);
        let Some(Answer::Heartbeat(result)) = self.answer(waiter) else { panic!("the heartbeat has no response") };
        result.map_err(|refusal| refusal.error)
    }

    fn beat(&mut self, heartbeat: &MemberHeartbeat) -> Result<HeartbeatAnswer, ErrorCode> {
        self.beat_as(Kind::Consumer, heartbeat)
    }

    fn described(&mut self, kind: Kind) -> Option<ModernDescription> {
        let (waiter, mut actions) = (self.waiter(), Vec::new());
        self.shard.describe_modern(GROUP, kind, waiter, &mut actions);
        self.settle(actions);
        let Some(Answer::Description(result)) = self.answer(waiter) else { panic!("the description has no response") };
        result.ok()
    }

    fn commit_partition(&mut self, member_id: &str, epoch: i32, (topic_id, index): Partition) -> ErrorCode {
        let mut commit = self.commit_request(member_id, epoch, 7);
        commit.offsets = vec![partition_offset("orders", index, 7, "")];
        commit.offsets[0].committed.topic_id = topic_id;
        let waiter = self.commit_with(commit);
        let Some(Answer::Commit(results)) = self.answer(waiter) else { panic!("the commit has no response") };
        results[0]
    }

    /// Restarts from the records' bytes, after compacting the first `percent` of the log. A tombstone goes with its values.
    fn restart_compacted(&mut self, percent: usize) {
        let encoded = self.journal.iter().map(|entry| match entry {
            Entry::Record { record, .. } => encode(record).unwrap(),
            Entry::Marker { .. } => panic!("these tests have no transactions"),
        });
        let encoded: Vec<_> = encoded.collect();
        let end = encoded.len() * percent / 100;
        let latest: HashMap<_, _> = encoded[..end].iter().enumerate().map(|(place, one)| (&one.key, place)).collect();
        let kept = encoded.iter().enumerate().filter(|(place, one)| {
            *place >= end || (latest[&one.key] == *place && (one.value.is_some() || *place > end / 2))
        });
        let decoded = kept.map(|(_, one)| match decode(&one.key, one.value.as_ref()).unwrap() {
            DecodedRecord::Known(record) => Entry::Record { record, producer_id: None },
            unknown => panic!("{unknown:?}"),
        });
        self.journal = decoded.collect();
        self.durable = self.journal.len();
        self.restart();
    }
}
