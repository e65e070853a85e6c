//! Models of well-behaved consumers of both protocols.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use pillion_wire::ErrorCode;
use pillion_wire::codec::{decode_versioned, encode_versioned};
use pillion_wire::messages::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
};

use super::super::super::action::{JoinedMember, SyncAnswer};
use super::super::super::event::{MemberProtocol, Sync, WaiterId};
use super::super::super::modern::cluster::Cluster;
use super::super::super::modern::heartbeat::MemberHeartbeat;
use super::super::super::modern::record::{Partition, by_topic};
use super::super::harness::Harness;
use super::{TestCluster, joining};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Consumer,
    Static,
    Eager,
    Cooperative,
}

/// Where a classic client is in its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    MustJoin,
    Joining(WaiterId),
    Syncing(WaiterId),
    Consuming,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) protocol: Protocol,
    instance_id: Arc<str>,
    pub(super) member_id: Arc<str>,
    pub(super) epoch: i32,
    pub(super) topics: Vec<&'static str>,
    /// The partitions that it consumes, and those of its last assignment.
    pub(super) owned: BTreeSet<Partition>,
    assignment: BTreeSet<Partition>,
    phase: Phase,
    /// The topics version for which it has assigned as a leader.
    led: Option<u64>,
}

impl Client {
    pub(super) fn new(protocol: Protocol, instance: usize, incarnation: usize) -> Self {
        let is_classic = matches!(protocol, Protocol::Eager | Protocol::Cooperative);
        Self {
            protocol,
            instance_id: Arc::from(format!("instance-{instance}")),
            member_id: Arc::from(if is_classic { String::new() } else { format!("member-{instance}-{incarnation}") }),
            epoch: 0,
            topics: vec!["orders"],
            owned: BTreeSet::new(),
            assignment: BTreeSet::new(),
            phase: Phase::MustJoin,
            led: None,
        }
    }

    pub(super) fn is_classic(&self) -> bool {
        matches!(self.protocol, Protocol::Eager | Protocol::Cooperative)
    }

    pub(super) fn subscribe(&mut self, topics: Vec<&'static str>) {
        self.topics = topics;
        self.reconnect();
    }

    /// A classic client gives up its pending request and joins again.
    pub(super) fn reconnect(&mut self) {
        self.phase = Phase::MustJoin;
    }

    /// Stops consuming what is no longer assigned.
    pub(super) fn revoke(&mut self) {
        self.owned.retain(|partition| self.assignment.contains(partition));
    }

    pub(super) fn leave(&self, harness: &mut Harness) {
        match self.protocol {
            Protocol::Consumer => drop(harness.beat(&MemberHeartbeat { epoch: -1, ..self.heartbeat() })),
            Protocol::Static => drop(harness.beat(&MemberHeartbeat { epoch: -2, ..self.heartbeat() })),
            Protocol::Eager | Protocol::Cooperative => drop(harness.leave(&[(&self.member_id, None)])),
        }
    }

    /// Sends its next request. A consumer does not see the response if it `is_lost`.
    pub(super) fn poll(&mut self, harness: &mut Harness, cluster: &TestCluster, is_lost: bool) {
        if self.is_classic() {
            return self.poll_classic(harness, cluster);
        }
        match harness.beat(&self.heartbeat()) {
            _ if is_lost => {}
            Ok(answer) => {
                self.epoch = answer.epoch;
                self.assign(answer.assignment.expect("a full heartbeat gets the assignment"));
            }
            Err(ErrorCode::UnreleasedInstanceId | ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId) => {
                self.lose()
            }
            Err(ErrorCode::GroupIdNotFound | ErrorCode::FencedInstanceId) if self.epoch > 0 => self.lose(),
            Err(error) => panic!("{self:?} got {error:?}"),
        }
    }

    fn heartbeat(&self) -> MemberHeartbeat {
        MemberHeartbeat {
            epoch: self.epoch,
            instance_id: (self.protocol == Protocol::Static).then(|| Arc::clone(&self.instance_id)),
            topics: Some(self.topics.iter().copied().map(Arc::from).collect()),
            owned: Some(self.owned.iter().copied().collect()),
            ..joining(&self.member_id)
        }
    }

    fn assign(&mut self, assignment: Vec<Partition>) {
        self.assignment = assignment.into_iter().collect();
        self.owned.extend(&self.assignment);
    }

    fn lose(&mut self) {
        (self.epoch, self.phase) = (0, Phase::MustJoin);
        self.owned.clear();
        self.assignment.clear();
    }

    fn poll_classic(&mut self, harness: &mut Harness, cluster: &TestCluster) {
        match self.phase {
            Phase::MustJoin => self.join(harness, cluster),
            Phase::Joining(waiter) => {
                let Some(joined) = harness.join_answer(waiter) else { return };
                if matches!(joined.error, ErrorCode::None | ErrorCode::MemberIdRequired) {
                    self.member_id = Arc::clone(&joined.member_id);
                }
                if joined.error != ErrorCode::None {
                    return self.failed(joined.error);
                }
                self.epoch = joined.generation;
                self.led = (joined.leader == self.member_id).then(|| cluster.topics_version());
                let (waiter, member_id) = (harness.waiter(), Arc::clone(&self.member_id));
                let assignments = lead(&joined.members, cluster);
                let (protocol_type, protocol_name) = (joined.protocol_type, joined.protocol_name);
                let generation = self.epoch;
                let sync = Sync {
                    waiter,
                    member_id,
                    group_instance_id: None,
                    generation,
                    protocol_type,
                    protocol_name,
                    assignments,
                };
                self.phase = Phase::Syncing(harness.sync_with(sync));
                self.poll_classic(harness, cluster);
            }
            Phase::Syncing(waiter) => match harness.sync_answer(waiter) {
                Some(SyncAnswer { error: ErrorCode::None, assignment, .. }) => {
                    let assigned = decode_versioned::<ConsumerProtocolAssignment>(&assignment).unwrap_or_default().1;
                    self.assign(by_id(&assigned.assigned_partitions, cluster));
                    self.phase = if self.owned == self.assignment { Phase::Consuming } else { Phase::MustJoin };
                }
                Some(refused) => self.failed(refused.error),
                None => {}
            },
            Phase::Consuming if self.led.is_some_and(|version| version != cluster.topics_version()) => self.reconnect(),
            Phase::Consuming => match harness.heartbeat(&self.member_id, self.epoch) {
                ErrorCode::None => {}
                error => self.failed(error),
            },
        }
    }

    fn join(&mut self, harness: &mut Harness, cluster: &TestCluster) {
        if self.protocol == Protocol::Eager {
            self.assignment.clear();
        }
        self.revoke();
        let subscription = ConsumerProtocolSubscription {
            topics: self.topics.iter().map(ToString::to_string).collect(),
            owned_partitions: by_name(self.owned.iter().copied(), cluster),
            ..Default::default()
        };
        let mut join = harness.join_request(&self.member_id);
        let metadata = encode_versioned(&subscription, 3).unwrap();
        join.protocols = vec![MemberProtocol { name: Arc::from("model"), metadata }];
        self.phase = Phase::Joining(harness.join(join));
    }

    fn failed(&mut self, error: ErrorCode) {
        match error {
            ErrorCode::RebalanceInProgress | ErrorCode::MemberIdRequired => self.reconnect(),
            ErrorCode::IllegalGeneration => self.lose(),
            ErrorCode::UnknownMemberId => {
                self.member_id = Arc::from("");
                self.lose();
            }
            error => panic!("{self:?} got {error:?}"),
        }
    }
}

/// A classic leader's round-robin assignment, which withholds the partitions that another member still owns.
fn lead(members: &[JoinedMember], cluster: &TestCluster) -> Vec<(String, Bytes)> {
    let read = |member: &JoinedMember| decode_versioned::<ConsumerProtocolSubscription>(&member.metadata).unwrap().1;
    let subscriptions: Vec<_> = members.iter().map(read).collect();
    let owned: Vec<_> = subscriptions.iter().map(|one| by_id(&one.owned_partitions, cluster)).collect();
    let mut assigned = vec![BTreeSet::new(); members.len()];
    for topic in subscriptions.iter().flat_map(|one| &one.topics).collect::<BTreeSet<_>>() {
        let subscribers = (0..members.len()).filter(|member| subscriptions[*member].topics.contains(topic));
        for (partition, member) in cluster.partitions(topic).into_iter().zip(subscribers.cycle()) {
            if (0..members.len()).all(|other| other == member || !owned[other].contains(&partition)) {
                assigned[member].insert(partition);
            }
        }
    }
    let bytes = |partitions| {
        let assignment =
            ConsumerProtocolAssignment { assigned_partitions: by_name(partitions, cluster), user_data: None };
        encode_versioned(&assignment, 3).unwrap()
    };
    members.iter().zip(assigned).map(|(member, partitions)| (member.member_id.to_string(), bytes(partitions))).collect()
}

fn by_name(partitions: impl IntoIterator<Item = Partition>, cluster: &TestCluster) -> Vec<TopicPartition> {
    let named = |(id, partitions)| Some(TopicPartition { topic: cluster.topic_name(id)?.to_string(), partitions });
    by_topic(partitions).into_iter().filter_map(named).collect()
}

fn by_id(topics: &[TopicPartition], cluster: &TestCluster) -> Vec<Partition> {
    let listed = |topic: &TopicPartition| {
        let mut partitions = cluster.partitions(&topic.topic);
        partitions.retain(|(_, index)| topic.partitions.contains(index));
        partitions
    };
    topics.iter().flat_map(listed).collect()
}
