//! Random histories of consumers of both protocols, checked against what the consumers themselves believe.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pillion_wire::ErrorCode;
use proptest::prelude::*;

use super::super::super::modern::cluster::Cluster;
use super::super::super::modern::heartbeat::MemberHeartbeat;
use super::super::super::modern::record::{Kind, Partition};
use super::super::harness::{GROUP, Harness};
use super::clients::{Client, Protocol};
use super::{TestCluster, joining, setup};

const CLIENTS: usize = 4;
const SUBSCRIPTIONS: [&[&str]; 3] = [&["orders"], &["orders", "payments"], &["payments"]];

#[derive(Clone, Debug)]
enum Step {
    Poll {
        client: usize,
        is_lost: bool,
    },
    /// Every client polls and revokes a few times.
    Rounds(usize),
    Revoke(usize),
    Subscribe(usize, usize),
    /// The client stops, with or without leaving, and another may start in its place.
    Replace {
        client: usize,
        leaves: bool,
        successor: Option<Protocol>,
    },
    Grow,
    Recreate,
    Pass(u64),
    /// Someone commits a partition with an identity that owned it at some time.
    Commit(usize),
    Restart(usize),
}

fn step(protocols: Vec<Protocol>) -> impl Strategy<Value = Step> {
    let successor = proptest::option::weighted(0.7, proptest::sample::select(protocols));
    prop_oneof![
        12 => (0..CLIENTS, proptest::bool::weighted(0.15)).prop_map(|(client, is_lost)| Step::Poll { client, is_lost }),
        4 => (1..5_usize).prop_map(Step::Rounds),
        3 => (0..CLIENTS).prop_map(Step::Revoke),
        2 => (0..CLIENTS, 0..SUBSCRIPTIONS.len()).prop_map(|(client, topics)| Step::Subscribe(client, topics)),
        5 => (0..CLIENTS, proptest::bool::weighted(0.8), successor)
            .prop_map(|(client, leaves, successor)| Step::Replace { client, leaves, successor }),
        1 => Just(Step::Grow),
        1 => Just(Step::Recreate),
        1 => (0..30_u64).prop_map(Step::Pass),
        3 => any::<usize>().prop_map(Step::Commit),
        1 => (0..=100_usize).prop_map(Step::Restart),
    ]
}

struct World {
    harness: Harness,
    cluster: Arc<TestCluster>,
    clients: [Option<Client>; CLIENTS],
    started: usize,
    /// Every member id, epoch and partition that a client has held.
    history: BTreeSet<(Arc<str>, i32, Partition)>,
}

impl World {
    fn take(&mut self, step: Step) {
        match step {
            Step::Poll { client, is_lost } => self.poll(client, is_lost),
            Step::Rounds(count) => (0..count).for_each(|_| self.round()),
            Step::Revoke(client) => self.clients[client].iter_mut().for_each(Client::revoke),
            Step::Subscribe(client, topics) => {
                self.clients[client].iter_mut().for_each(|client| client.subscribe(SUBSCRIPTIONS[topics].to_vec()));
            }
            Step::Replace { client, leaves, successor } => {
                self.clients[client].iter().filter(|_| leaves).for_each(|client| client.leave(&mut self.harness));
                self.started += 1;
                self.clients[client] = successor.map(|protocol| Client::new(protocol, client, self.started));
            }
            Step::Grow => _ = self.cluster.put("orders", self.cluster.partitions("orders").len() + 1),
            Step::Recreate => {
                self.cluster.delete("payments");
                self.cluster.put("payments", 3);
            }
            Step::Pass(seconds) => self.harness.pass(Duration::from_secs(seconds)),
            Step::Commit(choice) => self.commit(choice),
            Step::Restart(percent) => {
                let before = self.harness.described(Kind::Consumer);
                self.harness.restart_compacted(percent);
                assert_eq!(self.harness.described(Kind::Consumer), before, "the replay differs from the live state");
                self.clients.iter_mut().flatten().for_each(Client::reconnect);
            }
        }
    }

    fn poll(&mut self, client: usize, is_lost: bool) {
        let Some(client) = &mut self.clients[client] else { return };
        client.poll(&mut self.harness, &self.cluster, is_lost);
        self.history
            .extend(client.owned.iter().map(|partition| (Arc::clone(&client.member_id), client.epoch, *partition)));
        let owned: Vec<_> = self.owners().into_iter().map(|(_, partition)| partition).collect();
        assert_eq!(owned.len(), owned.iter().collect::<BTreeSet<_>>().len(), "two owners: {:#?}", self.clients);
    }

    fn round(&mut self) {
        for client in 0..CLIENTS {
            self.poll(client, false);
            self.clients[client].iter_mut().for_each(Client::revoke);
        }
    }

    /// The existing partitions that current members consume. A removed member is fenced, whatever it believes.
    fn owners(&mut self) -> Vec<(Arc<str>, Partition)> {
        let modern =
            self.harness.described(Kind::Consumer).into_iter().flat_map(|group| group.members).map(|one| one.id);
        let classic = self.harness.shard.describe(GROUP).into_iter().flat_map(|group| group.members);
        let members: BTreeSet<_> = modern.chain(classic.map(|one| one.member_id)).collect();
        let clients = self.clients.iter().flatten().filter(|client| members.contains(&client.member_id));
        let owned = clients.flat_map(|client| client.owned.iter().map(|one| (Arc::clone(&client.member_id), *one)));
        owned.filter(|(_, (topic_id, _))| self.cluster.topic_name(*topic_id).is_some()).collect()
    }

    fn commit(&mut self, choice: usize) {
        let Some(group) = self.harness.described(Kind::Consumer) else { return };
        let Some((member_id, epoch, partition)) = self.history.iter().nth(choice % self.history.len().max(1)).cloned()
        else {
            return;
        };
        let is_accepted = self.harness.commit_partition(&member_id, epoch, partition) == ErrorCode::None;
        let current = group.members.iter().find(|member| member.id == member_id).map(|member| member.current.epoch);
        let has_moved = self.owners().iter().any(|(owner, owned)| *owned == partition && *owner != member_id);
        match current {
            None => assert!(!is_accepted, "a removed member has committed"),
            Some(current) if current == epoch => assert!(is_accepted),
            Some(_) => assert!(!(is_accepted && has_moved), "a stale member has committed another's partition"),
        }
    }

    /// Once the disturbances end, every subscribed partition gets a subscriber, and the group becomes stable.
    fn settle(&mut self) {
        for _ in 0..45 {
            self.round();
            self.harness.pass(Duration::from_secs(2));
        }
        (0..15).for_each(|_| self.round());
        let mut wanted = BTreeSet::new();
        for client in self.clients.iter().flatten() {
            let subscribed: BTreeSet<_> =
                client.topics.iter().flat_map(|topic| self.cluster.partitions(topic)).collect();
            assert!(client.owned.is_subset(&subscribed), "{client:?}");
            wanted.extend(subscribed);
        }
        let owned: BTreeSet<_> = self.owners().into_iter().map(|(_, partition)| partition).collect();
        assert_eq!(owned, wanted, "{:#?}", self.clients);
        assert_eq!(self.harness.shard.member_count(GROUP), self.clients.iter().flatten().count());
        assert!(self.harness.shard.list().iter().all(|group| ["Stable", "Empty"].contains(&group.state)));
    }
}

fn run(steps: Vec<Step>, may_downgrade: bool) {
    let (harness, cluster) = setup(4, |limits| limits.modern.migration.downgrade = may_downgrade);
    cluster.put("payments", 3);
    let mut world = World { harness, cluster, clients: Default::default(), started: 0, history: BTreeSet::new() };
    steps.into_iter().for_each(|step| world.take(step));
    world.settle();
    world.take(Step::Restart(100));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, max_shrink_iters: 300, ..ProptestConfig::default() })]

    #[test]
    fn consumers_never_share_a_partition_and_always_converge(
        steps in proptest::collection::vec(step(vec![Protocol::Consumer, Protocol::Static]), 1..120),
    ) {
        run(steps, true);
    }

    #[test]
    fn a_migrating_group_never_shares_a_partition_and_always_converges(
        steps in proptest::collection::vec(
            step(vec![Protocol::Consumer, Protocol::Static, Protocol::Eager, Protocol::Cooperative, Protocol::Cooperative]),
            1..120,
        ),
        may_downgrade in proptest::bool::weighted(0.8),
    ) {
        run(steps, may_downgrade);
    }

    #[test]
    fn a_share_group_serves_every_partition_and_member(
        steps in proptest::collection::vec((0..8_usize, 0..4_usize, 0..=100_usize), 1..40),
    ) {
        let (mut harness, cluster) = setup(3, |_| {});
        cluster.put("payments", 2);
        for (member, choice, percent) in steps {
            let topics = SUBSCRIPTIONS.get(choice).map(|topics| topics.iter().copied().map(Arc::from).collect());
            let epoch = if topics.is_some() { 0 } else { -1 };
            let heartbeat = MemberHeartbeat { epoch, topics, rebalance_timeout_ms: None, ..joining(&member.to_string()) };
            if harness.beat_as(Kind::Share, &heartbeat).is_err() || epoch < 0 {
                continue;
            }
            let group = harness.described(Kind::Share).unwrap();
            let (mut wanted, mut served) = (BTreeSet::new(), BTreeSet::new());
            for member in &group.members {
                let topics = member.profile.subscription.topics.iter();
                let subscribed: BTreeSet<_> = topics.flat_map(|topic| cluster.partitions(topic)).collect();
                assert!(!member.target.is_empty() && member.target.iter().all(|one| subscribed.contains(one)));
                served.extend(member.target.iter().copied());
                wanted.extend(subscribed);
            }
            assert_eq!(served, wanted);
            if percent % 4 == 0 {
                harness.restart_compacted(percent);
                assert_eq!(harness.described(Kind::Share), Some(group));
            }
        }
    }
}
