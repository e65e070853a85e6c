//! One member's storage, opened term by term, with the copying between members done by the test.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::super::*;
use crate::metadata::catalogue::{CATALOGUE_ID, CatalogueRole};
use crate::partition::{Agreement, FetchPosition, FollowerSession, LeaderPhase, ReplicaError, ReplicationHub};
use crate::state::TopicSpec;
use crate::storage::disk::SimulatedDisk;
use crate::storage::log::ReadFrom;

pub(super) const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";
pub(super) const LONG: Duration = Duration::from_secs(60);

pub(super) fn config(node_id: i32) -> BrokerConfig {
    let mut config = BrokerConfig::new("/data", "127.0.0.1:0");
    config.node_id = node_id;
    config
}

pub(super) struct Node {
    pub(super) state: BrokerState,
    pub(super) hub: Arc<ReplicationHub>,
    pub(super) end_term: CancellationToken,
    storage: Storage,
}

impl Node {
    /// Opens a follower, or with an epoch a gated leader that awaits nobody.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        mut config: BrokerConfig,
        leads: Option<(i32, Duration)>,
    ) -> Result<Self, StartError> {
        let storage = Storage::lock(disk, &mut config, DataDirectory::open_as_member)?;
        storage.directory.lock().join(CLUSTER_ID, false)?;
        let end_term = CancellationToken::new();
        let (hub, role) = match leads {
            Some((epoch, commit_timeout)) => (
                ReplicationHub::leader(Vec::new()),
                CatalogueRole::Leader { epoch, commit_timeout, end_term: end_term.clone() },
            ),
            None => (ReplicationHub::follower(), CatalogueRole::Follower),
        };
        let security = LoadedSecurity::load(&config).expect("valid security settings");
        let state = storage.open(config, security, Some((Arc::clone(&hub), role)))?;
        Ok(Self { state, hub, end_term, storage })
    }

    pub(super) fn follower(disk: &SimulatedDisk, node_id: i32) -> Self {
        Self::open(Arc::new(disk.clone()), config(node_id), None).expect("opens")
    }

    pub(super) fn gated(disk: &SimulatedDisk, node_id: i32, epoch: i32) -> Self {
        Self::open(Arc::new(disk.clone()), config(node_id), Some((epoch, LONG))).expect("opens")
    }

    pub(super) fn leader(disk: &SimulatedDisk, node_id: i32, epoch: i32) -> Self {
        Self::gated(disk, node_id, epoch).serving()
    }

    pub(super) fn serving(self) -> Self {
        self.hub.set_phase(LeaderPhase::Serving);
        self.state.refresh_replicas();
        self.state.begin_leading().expect("begins to lead");
        self
    }

    pub(super) fn close(self) {
        self.storage.close(&self.state).expect("closes");
    }

    pub(super) fn crash(self, disk: &SimulatedDisk, seed: u64) {
        self.state.partitions.scheduler.stop();
        drop(self);
        disk.crash(seed);
    }

    /// Creates a topic with `records` committed records in its only partition.
    pub(super) fn create(&self, name: &str, records: usize) -> Uuid {
        let spec = TopicSpec { name: name.to_owned(), partitions: 1, config: self.topic_config() };
        let topic = self.state.create_topics(vec![spec]).remove(0).expect("creates");
        let (partition, (sender, committed)) = (&topic.partitions[0], mpsc::channel());
        for _ in 0..records {
            let (batch, header) = crate::partition::tests::batch(None);
            partition.append(&batch, header).expect("appends");
        }
        partition.when_durable(records as i64, Box::new(move |outcome| drop(sender.send(outcome))));
        committed.recv_timeout(LONG).expect("completes").expect("commits");
        topic.id
    }

    pub(super) fn topic_config(&self) -> TopicConfig {
        TopicConfig::inherited(&self.state.topic_defaults())
    }

    /// Each topic's name and id, and the end of its first partition.
    pub(super) fn topics(&self) -> Vec<(String, Uuid, i64)> {
        let topics = self.state.topics.snapshot();
        topics.all().map(|one| (one.name.to_string(), one.id, one.partitions[0].offsets().log_end_offset)).collect()
    }

    /// A connection of this follower to `leader`.
    pub(super) fn connect<'a>(&'a self, leader: &'a Self) -> Link<'a> {
        let session = leader.hub.connect(self.state.config.node_id);
        Link { leader, follower: self, session, tells_high_watermark: true, is_unclean: false }
    }
}

pub(super) struct Link<'a> {
    leader: &'a Node,
    follower: &'a Node,
    session: FollowerSession,
    pub(super) tells_high_watermark: bool,
    pub(super) is_unclean: bool,
}

impl Link<'_> {
    /// Fetches the first partition of a topic once. Returns whether the follower's log has changed.
    pub(super) fn fetch(&self, topic_id: Uuid) -> Result<bool, ReplicaError> {
        let [source, copy] =
            [self.leader, self.follower].map(|node| node.state.replica_log(topic_id, 0).expect("a log"));
        let write_checkpoints = || self.follower.state.write_checkpoints().map_err(std::io::Error::other);
        let own = copy.positions()?;
        let (offset, last_epoch, log_start_offset) = (own.log_end_offset, own.latest_epoch, own.log_start_offset);
        match source.follower_reached(&self.session, FetchPosition { offset, last_epoch, log_start_offset })? {
            Agreement::Diverges { epoch, end_offset } => {
                return copy.truncate(epoch, end_offset, self.is_unclean, &write_checkpoints).map(|()| true);
            }
            Agreement::Restart { log_start_offset } => {
                return copy.restart_at(log_start_offset, &write_checkpoints).map(|()| true);
            }
            Agreement::Matches => {}
        }
        let mut bytes = Vec::new();
        if let Some(slice) = source.read_for_follower(offset, 1 << 20, ReadFrom::Disk)? {
            bytes.resize(slice.length, 0);
            slice.file.read_at(slice.position, &mut bytes).expect("reads");
        }
        let (positions, (sender, synced)) = (source.positions()?, mpsc::channel());
        let end = Arc::clone(&copy).append_copies(&bytes, positions.cleaned_offset)?;
        copy.when_synced(end, Box::new(move |outcome| drop(sender.send(outcome))));
        synced.recv_timeout(LONG).expect("completes")?;
        if self.tells_high_watermark {
            copy.adopt(positions.high_watermark, positions.log_start_offset);
        }
        Ok(end > offset)
    }

    /// Fetches the catalogue once, and applies what is committed.
    pub(super) fn step(&self) -> bool {
        let has_changed = self.fetch(CATALOGUE_ID).expect("fetches");
        self.follower.state.apply_committed_catalogue().expect("applies");
        has_changed
    }

    /// Copies the catalogue, and then the topics that both members have.
    pub(super) fn copy_all(&self) {
        while self.step() {}
        for (_, id, _) in self.follower.topics() {
            while self.leader.state.replica_log(id, 0).is_some() && self.fetch(id).expect("fetches") {}
        }
    }
}
