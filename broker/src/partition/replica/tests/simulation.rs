//! Three replicas of one partition under random writes, fetches, compaction, deletions, elections and power cuts.
//!
//! `PILLION_REPLICA_SEEDS=FIRST..END` runs other seeds.

use bytes::Bytes;
use pillion_wire::records::{BatchHeader, read_marker};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::node::{Link, Node, Role, batch, batches_of, config, values};
use crate::partition::{FollowerSession, LeaderPhase, ReplicaError, ReplicaLog};

const STEPS: usize = 250;

struct Set {
    random: StdRng,
    compact: bool,
    nodes: [Node; 3],
    sessions: [Option<FollowerSession>; 3],
    leader: usize,
    epoch: i32,
    /// The in-sync members, with the leader.
    in_sync: Vec<usize>,
    /// The members that have not been in sync since an unclean election.
    may_lose: Vec<usize>,
    /// Every committed batch as it was written.
    history: Vec<(BatchHeader, Bytes)>,
    committed: i64,
}

impl Set {
    fn new(seed: u64) -> Self {
        let (compact, follower) = (seed.is_multiple_of(2), |compact| Node::new(config(compact), Role::Follower));
        Self {
            random: StdRng::seed_from_u64(seed),
            compact,
            nodes: [Node::leader(config(compact), &[1, 2]), follower(compact), follower(compact)],
            sessions: Default::default(),
            leader: 0,
            epoch: 1,
            in_sync: vec![0, 1, 2],
            may_lose: Vec::new(),
            history: Vec::new(),
            committed: 0,
        }
    }

    fn step(&mut self) {
        let (follower, any) = ((self.leader + self.random.random_range(1..3)) % 3, self.random.random_range(0..3));
        let is_serving = self.nodes[self.leader].hub.phase() == LeaderPhase::Serving;
        match self.random.random_range(0..100) {
            0..40 if is_serving => self.produce(),
            40..42 if is_serving => self.delete(),
            42..52 if is_serving || any != self.leader => self.nodes[any].maintain(),
            52..55 => self.elect(),
            55..57 => self.restart(follower, Role::Follower),
            57..60 => self.sessions[follower] = None,
            60..63 => self.set_in_sync(follower, false),
            63..70 => self.catch_up(follower),
            70..76 => self.fetch_until_power_cut(follower),
            _ => _ = self.fetch(follower).expect("fetches"),
        }
        self.observe();
    }

    fn produce(&mut self) {
        let (leader, random) = (&self.nodes[self.leader], &mut self.random);
        let count = random.random_range(1..4);
        let record = |_| (random.random_range(0..12), random.random_bool(0.8).then(|| random.random()));
        let records = Vec::from_iter((0..count).map(record));
        let producer = random.random_range(1..3);
        match random.random_range(0..10) {
            0..3 => leader.produce_in_transaction(producer, &records),
            3..6 if leader.partition.open_transaction_epoch(producer).is_some() => {
                leader.end_transaction(producer, random.random());
            }
            6 => {
                let (bytes, header) = batch(&records, None);
                leader.partition.append_unhurried(&bytes, header).expect("appends");
            }
            _ => _ = leader.produce(&records),
        }
    }

    /// Deletes no part of an open transaction, which a follower that restarts would not know of.
    fn delete(&mut self) {
        let offsets = self.nodes[self.leader].partition.offsets();
        let offset = self.random.random_range(offsets.log_start_offset..=offsets.last_stable_offset);
        self.nodes[self.leader].delete_records(offset);
    }

    fn fetch(&mut self, follower: usize) -> Result<bool, ReplicaError> {
        let leader = &self.nodes[self.leader];
        let session = self.sessions[follower].get_or_insert_with(|| leader.hub.connect(follower as i32));
        let link = Link { leader, session, is_unclean: self.may_lose.contains(&follower) };
        self.nodes[follower].fetch(&link, self.random.random_range(1..1500))
    }

    fn fetch_until_power_cut(&mut self, follower: usize) {
        let disk = self.nodes[follower].disk.clone();
        disk.cut_power_at(disk.operations() + self.random.random_range(1..25));
        for _ in 0..4 {
            if let Err(error) = self.fetch(follower) {
                assert!(disk.is_cut(), "{error:?}");
                break;
            }
        }
        self.sessions[follower] = None;
        self.nodes[follower].crash(self.random.random(), Role::Follower);
    }

    /// Lets a follower copy everything, compares it with the history, and adds it to the in-sync set.
    fn catch_up(&mut self, follower: usize) {
        assert!((0..1_000).any(|_| !self.fetch(follower).expect("fetches")), "node {follower} does not catch up");
        self.set_in_sync(follower, true);
        self.may_lose.retain(|node| *node != follower);
        self.observe();
        let (leader, node) = (&self.nodes[self.leader], &self.nodes[follower]);
        let (theirs, own) = (leader.positions(), node.positions());
        assert_eq!(own.log_end_offset, theirs.log_end_offset);
        let whole =
            [theirs, own].map(|one| one.log_start_offset.max(one.cleaned_offset)).into_iter().max().unwrap_or(0);
        assert_eq!(node.with_log(|log| batches_of(log, whole)), leader.with_log(|log| batches_of(log, whole)));
        for producer in 1..3 {
            let [own, theirs] = [node, leader].map(|one| one.partition.open_transaction_epoch(producer));
            assert_eq!(own, theirs, "the transaction of producer {producer} on node {follower}");
        }
        self.check_values(follower);
    }

    fn set_in_sync(&mut self, follower: usize, is_in_sync: bool) {
        self.in_sync.retain(|node| *node != follower);
        self.in_sync.extend(is_in_sync.then_some(follower));
        self.nodes[self.leader].hub.set_awaited(self.awaited());
        self.nodes[self.leader].partition.refresh();
    }

    fn awaited(&self) -> Vec<i32> {
        self.in_sync.iter().filter(|node| **node != self.leader).map(|node| *node as i32).collect()
    }

    fn restart(&mut self, node: usize, role: Role) {
        self.sessions[node] = None;
        if self.random.random() {
            self.nodes[node].restart(role)
        } else {
            self.nodes[node].crash(self.random.random(), role)
        }
    }

    fn elect(&mut self) {
        let old = self.leader;
        // After an unclean election, a replica may have compacted records away because of ones that are lost.
        let is_any_electable = !self.compact && self.random.random_bool(0.3);
        self.leader =
            *(if is_any_electable { &[0, 1, 2][..] } else { &self.in_sync }).choose(&mut self.random).expect("one");
        let is_unclean = !self.in_sync.contains(&self.leader);
        if is_unclean {
            (self.in_sync, self.may_lose) =
                (vec![self.leader], Vec::from_iter((0..3).filter(|one| *one != self.leader)));
        }
        (self.epoch, self.sessions) = (self.epoch + 1, Default::default());
        self.restart(old, Role::Follower);
        self.restart(self.leader, Role::Leader(self.epoch, self.awaited()));
        if is_unclean {
            (self.history, self.committed) = (Vec::new(), self.nodes[self.leader].positions().log_start_offset);
        }
    }

    /// Opens the gate when it may, extends the history, and checks that no in-sync member lacks a part of it.
    fn observe(&mut self) {
        let leader = &self.nodes[self.leader];
        let end = leader.positions().log_end_offset;
        let replicated =
            leader.partition.state.lock().replica.as_ref().map(|one| one.followers.replicated(&leader.hub));
        if replicated >= Some(end) {
            leader.set_phase(LeaderPhase::Serving);
        }
        let high_watermark = leader.positions().high_watermark;
        if high_watermark > self.committed {
            let new = leader.with_log(|log| batches_of(log, self.committed.max(log.log_start_offset())));
            self.history.extend(new.into_iter().filter(|(header, _)| header.next_offset() <= high_watermark));
            self.committed = high_watermark;
        }
        for node in &self.in_sync {
            let node = &self.nodes[*node];
            assert!(node.partition.synced_end() >= self.committed, "{:?}, {}", node.positions(), self.committed);
            assert!(node.positions().high_watermark <= self.committed && !*node.hub.failed_log().borrow());
        }
    }

    /// Compares what a `read_committed` consumer would get from a member with what the history's markers say.
    fn check_values(&self, node: usize) {
        let outcome_of = |place: usize| {
            let producer = self.history[place].0.producer_id;
            let mut later = self.history[place..].iter();
            let marker = later.find(|(header, _)| header.is_control() && header.producer_id == producer)?;
            read_marker(&marker.1).expect("reads").map(|marker| marker.commit)
        };
        let outcomes = self.history.iter().enumerate().map(|(place, batch)| match batch.0.is_transactional() {
            true => (batch, outcome_of(place)),
            false => (batch, Some(true)),
        });
        let decided = Vec::from_iter(outcomes.map_while(|(batch, commit)| Some((batch, commit?))));
        let start = self.nodes[node].positions().log_start_offset;
        let start = start.max(self.history.first().map_or(0, |(header, _)| header.last_offset()));
        let end = decided.last().map_or(0, |((header, _), _)| header.next_offset());
        let expected = values(decided.iter().filter(|(_, commit)| *commit).map(|(batch, _)| *batch), start);
        assert_eq!(self.nodes[node].committed_values(start, end), expected, "node {node}, offsets {start} to {end}");
    }
}

#[test]
fn replicas_agree_and_keep_every_committed_record() {
    let seeds = std::env::var("PILLION_REPLICA_SEEDS").unwrap_or_else(|_| "0..16".to_owned());
    let (first, end) = seeds.split_once("..").expect("is FIRST..END");
    for seed in first.parse().expect("is a number")..end.parse().expect("is a number") {
        println!("seed {seed}");
        let mut set = Set::new(seed);
        (0..STEPS).for_each(|_| set.step());
        (1..3).for_each(|other| set.catch_up((set.leader + other) % 3));
        (0..3).for_each(|node| set.check_values(node));
    }
}
