//! Copying from a leader to a follower, each on a simulated disk.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use parking_lot::Mutex;
use pillion_wire::records::{BatchBuilder, BatchHeader, Compression, Record};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::config::topic::TopicConfig;
use crate::config::{BrokerConfig, SettingsInForce};
use crate::membership::{Follower, FollowerProgress};
use crate::metadata::catalogue::{Catalogue, CatalogueRole, Topic};
use crate::partition::sync::{DirtyBytes, SyncScheduler};
use crate::partition::{
    DeferredSyncs, FetchPosition, LeaderPhase, LogMemory, Partition, PartitionShared, ReplicationHub, SpaceGuard,
};
use crate::replication::messages::{self, CATALOGUE, FETCH, Report, Update};
use crate::state::{BrokerState, TopicSpec};
use crate::storage::disk::{Disk, OpenFiles, SimulatedDisk};

const EPOCH: i32 = 3;

struct Node {
    disk: SimulatedDisk,
    broker: Arc<BrokerState>,
}

impl Node {
    fn new(disk: SimulatedDisk, hub: &Arc<ReplicationHub>, role: CatalogueRole) -> Self {
        let root = Path::new("/data");
        disk.create_directory(root).unwrap();
        let (config, files) = (BrokerConfig::new(root, ""), Arc::new(OpenFiles::new(Arc::new(disk.clone()), 64)));
        let catalogue = Catalogue::open_replica(&files, root, false, Arc::clone(hub), role).unwrap();
        let shared = Arc::new(PartitionShared {
            files,
            scheduler: SyncScheduler::default(),
            journal: None,
            dirty: DirtyBytes::default(),
            deferred: DeferredSyncs::default(),
            cuts: Default::default(),
            space: SpaceGuard::new(root.into(), None),
            memory: LogMemory::default(),
            decompression: Default::default(),
            durability: config.durability,
            metrics: Arc::default(),
            maintenance: Arc::default(),
            leader_epoch: EPOCH,
            replication: Some(Arc::clone(hub)),
        });
        let settings = SettingsInForce::new(config.clone(), [], []);
        let identity = (CLUSTER.to_owned(), Uuid::new_v4());
        Self { disk, broker: Arc::new(BrokerState::new(config, settings, identity, catalogue, shared)) }
    }

    fn partition(&self, topic: &str, index: i32) -> Option<Arc<Partition>> {
        self.broker.topics.by_name(topic)?.partition(index).cloned()
    }

    /// A partition's only segment, without the preallocated zeroes. A follower serves no reads.
    fn content(&self, topic: &str, index: i32) -> Vec<u8> {
        let path = self.broker.partition_directory(topic, index).join("00000000000000000000.log");
        let mut content = self.disk.read_small(&path, 1 << 30).unwrap().unwrap();
        let mut end = 0;
        while let Ok(header) = BatchHeader::parse(&content[end..]) {
            end += header.size();
        }
        assert!(end > 0, "{topic}-{index} is empty");
        content.truncate(end);
        content
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.broker.partitions.scheduler.stop();
    }
}

/// A serving leader that admits node 2, and that node's storage.
struct Pair {
    hub: Arc<ReplicationHub>,
    service: Arc<Leader>,
    endpoint: Endpoint,
    listener: AbortOnDropHandle<()>,
    events: Arc<Mutex<Vec<FetchEvent>>>,
    leader: Node,
    follower: Node,
}

impl Pair {
    async fn start() -> Self {
        Self::gated(SimulatedDisk::new(), EPOCH).await.serving()
    }

    fn serving(self) -> Self {
        self.hub.set_phase(LeaderPhase::Serving);
        self.leader.broker.refresh_replicas();
        self.leader.broker.apply_committed_catalogue().unwrap();
        self
    }

    async fn gated(disk: SimulatedDisk, epoch: i32) -> Self {
        let hub = ReplicationHub::leader(Vec::new());
        let role = CatalogueRole::Leader { epoch, commit_timeout: LONG, end_term: CancellationToken::new() };
        let leader = Node::new(disk, &hub, role);
        let follower = Node::new(SimulatedDisk::new(), &ReplicationHub::follower(), CatalogueRole::Follower);
        let service = Leader::new(Arc::clone(&leader.broker), Arc::clone(&hub), EPOCH, LONG);
        service.set_followers(&[Follower { node_id: 2, directory_id: peer(2).directory_id, failure: None }]);
        let (endpoint, listener) = Service { tls: None, leader: Some(Arc::clone(&service)) }.start().await;
        Self { hub, service, endpoint, listener, events: Arc::default(), leader, follower }
    }

    /// Starts the follower, which commits wait for from now on.
    fn follow(&self) -> Fetcher {
        self.hub.set_awaited(vec![2]);
        self.fetch(self.endpoint.clone(), LONG)
    }

    fn fetch(&self, leader: Endpoint, session_timeout: Duration) -> Fetcher {
        let options =
            FetcherOptions { leader, epoch: EPOCH, unclean_epoch: None, keeps_discarded: false, session_timeout };
        let events = Arc::clone(&self.events);
        Fetcher::start(Arc::clone(&self.follower.broker), options, Arc::new(move |event| events.lock().push(event)))
    }

    async fn create(&self, name: &str, partitions: i32) -> Arc<Topic> {
        let broker = Arc::clone(&self.leader.broker);
        let spec =
            TopicSpec { name: name.to_owned(), partitions, config: TopicConfig::inherited(&broker.topic_defaults()) };
        tokio::task::spawn_blocking(move || broker.create_topics(vec![spec]).remove(0).ok()).await.unwrap().unwrap()
    }

    /// Appends a record. The result completes when it is committed.
    fn append(&self, topic: &str, index: i32, bytes: usize) -> impl Future<Output = ()> + use<> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record { value: Some(vec![rand::random(); bytes].into()), ..Record::default() });
        let (batch, partition) = (builder.build(None).unwrap(), self.leader.partition(topic, index).unwrap());
        let appended = partition.append(&batch, BatchHeader::parse(&batch).unwrap()).unwrap();
        let (sender, committed) = oneshot::channel();
        partition.when_durable(appended.next_offset, Box::new(move |outcome| drop(sender.send(outcome))));
        async { tokio::time::timeout(LONG, committed).await.unwrap().unwrap().unwrap() }
    }

    fn high_watermark(&self, topic: &str) -> i64 {
        self.leader.partition(topic, 0).unwrap().offsets().high_watermark
    }

    fn progress(&self) -> Option<FollowerProgress> {
        self.service.progress(&BTreeSet::new()).pop()
    }

    fn assert_copied(&self, topic: &str, index: i32) {
        assert!(self.follower.content(topic, index) == self.leader.content(topic, index), "{topic}-{index} differs");
    }
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < LONG, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_copies_a_backlog_from_the_disk_and_then_keeps_up() {
    let pair = Pair::start().await;
    pair.create("wide", 600).await;
    for (index, bytes) in (0..600).map(|index| (index, 10)).chain([(0, 700_000), (0, 3 << 20), (0, 700_000), (1, 9)]) {
        pair.append("wide", index, bytes).await;
    }
    pair.leader.disk.cool(true);
    let fetcher = pair.follow();
    until("it has caught up", || pair.progress().is_some_and(|progress| progress.is_caught_up)).await;
    (0..600).for_each(|index| pair.assert_copied("wide", index));
    assert!(fetcher.progress().copied_bytes > 4 << 20);

    pair.leader.disk.cool(false);
    pair.append("wide", 599, 10).await;
    pair.assert_copied("wide", 599);
    let copy = pair.follower.partition("wide", 599).unwrap();
    until("it knows the high watermark", || copy.offsets().high_watermark == 2).await;
    fetcher.stop().await;
    until("it has disconnected", || pair.progress().is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_synced_batches_are_acknowledged_and_other_logs_do_not_wait_for_them() {
    let pair = Pair::start().await;
    let _fetcher = pair.follow();
    for topic in ["slow", "quick"] {
        pair.create(topic, 1).await;
        pair.append(topic, 0, 10).await;
    }
    let held = pair.follower.disk.hold_syncs_of("/data/slow-0");
    let (first, second) = (pair.append("slow", 0, 10), pair.append("slow", 0, 10));
    let copy = pair.follower.partition("slow", 0).unwrap();
    until("both are copied", || copy.offsets().log_end_offset == 3).await;
    pair.append("quick", 0, 10).await;
    assert_eq!((pair.high_watermark("slow"), pair.service.lag_records(2)), (1, Some(2)));
    held.release();
    tokio::join!(first, second);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_tracks_deleted_recreated_and_grown_topics() {
    let pair = Pair::start().await;
    let _fetcher = pair.follow();
    for name in ["a", "b", "c"] {
        pair.create(name, 1).await;
        pair.append(name, 0, 10).await;
    }
    let broker = Arc::clone(&pair.leader.broker);
    let changes = tokio::task::spawn_blocking(move || {
        ["a", "b"].into_iter().for_each(|name| broker.delete_topic(name).unwrap());
        assert!(broker.add_partitions("c", 2).is_ok());
    });
    changes.await.unwrap();
    let again = pair.create("b", 1).await;
    for (name, index) in [("b", 0), ("c", 0), ("c", 1)] {
        pair.append(name, index, 20).await;
        pair.assert_copied(name, index);
    }
    let topics = &pair.follower.broker.topics;
    assert_eq!((topics.by_name("a").is_none(), topics.by_name("b").unwrap().id), (true, again.id));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_cannot_be_written_or_synced_is_reported_and_not_acknowledged() {
    let pair = Pair::start().await;
    let _fetcher = pair.follow();
    for topic in ["full", "broken", "healthy"] {
        pair.create(topic, 1).await;
        pair.append(topic, 0, 10).await;
    }
    pair.follower.disk.fail_writes_of("/data/full-0", true);
    pair.follower.disk.fail_syncs_of("/data/broken-0", true);
    let (retried, _never) = (pair.append("full", 0, 10), pair.append("broken", 0, 10));
    for name in ["full-0: ", "broken-0: "] {
        let names_log = |event: &FetchEvent| matches!(event, FetchEvent::LogFailed(text) if text.starts_with(name));
        until("the failure is reported", || pair.events.lock().iter().any(names_log)).await;
    }
    pair.append("healthy", 0, 10).await;
    assert_eq!([pair.high_watermark("full"), pair.high_watermark("broken")], [1, 1]);
    pair.follower.disk.fail_writes_of("/data/full-0", false);
    retried.await;
    pair.assert_copied("full", 0);
    assert_eq!(pair.high_watermark("broken"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_counts_only_from_a_listed_member_in_this_epoch_with_a_matching_log() {
    let pair = Pair::start().await;
    let key = (pair.create("orders", 1).await.id, 0);
    pair.hub.set_awaited(vec![2]);
    let committed = pair.append("orders", 0, 10);
    let partition = pair.leader.partition("orders", 0).unwrap();
    until("the leader has synced", || partition.synced_end() == 1).await;
    let end = |last_epoch| FetchPosition { offset: 1, last_epoch, log_start_offset: 0 };
    // Returns the first update, or `None` if the leader closes the connection.
    let send = async |member, epoch: i32, reports: &[_]| {
        let endpoint = Endpoint { credentials: Credentials::new(CLUSTER, SECRET, member), ..pair.endpoint.clone() };
        let mut connection = endpoint.connect().await.unwrap();
        connection.writer.write(&[&[FETCH], &epoch.to_be_bytes()]).await.unwrap();
        messages::write_reports(&mut connection.writer, reports).await.ok()?;
        loop {
            let frame = connection.reader.read(usize::MAX, LONG).await.ok()?;
            if let Some(update) = messages::decode_updates(&frame).unwrap().0.pop() {
                return Some(update);
            }
        }
    };
    let (member, wiped) = (Some(peer(2)), Some(PeerId { directory_id: Uuid::max(), ..peer(2) }));
    for (member, epoch) in
        [(member, EPOCH - 1), (member, EPOCH + 1), (wiped, EPOCH), (Some(peer(3)), EPOCH), (None, EPOCH)]
    {
        assert_eq!(send(member, epoch, &[(key, Report::Open(end(EPOCH)))]).await, None);
    }
    let diverged = send(member, EPOCH, &[(key, Report::Open(end(EPOCH - 1))), (key, Report::Synced(end(EPOCH)))]).await;
    assert!(matches!(diverged, Some((_, Update::Truncate { end_offset: 0, .. }))), "{diverged:?}");
    let start = FetchPosition { offset: 0, last_epoch: -1, log_start_offset: 0 };
    let unopened = send(member, EPOCH, &[(key, Report::Synced(end(EPOCH))), (CATALOGUE, Report::Open(start))]).await;
    assert_eq!((unopened.unwrap().0, pair.high_watermark("orders")), (CATALOGUE, 0));
    send(member, EPOCH, &[(key, Report::Open(end(EPOCH)))]).await.unwrap();
    committed.await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetcher_tells_a_silent_leader_from_a_dead_one() {
    let pair = Pair::start().await;
    let has = |event| pair.events.lock().contains(&event);
    let mute = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let frozen = Endpoint { address: mute.local_addr().unwrap().to_string(), ..pair.endpoint.clone() };
    let fetcher = pair.fetch(frozen, Duration::from_millis(20));
    until("silence is reported", || has(FetchEvent::Silent)).await;
    fetcher.stop().await;
    assert!(!has(FetchEvent::Contact) && !has(FetchEvent::Refused));

    let _fetcher = pair.follow();
    until("the leader has responded", || has(FetchEvent::Contact)).await;
    pair.listener.abort();
    until("the refusal is reported", || has(FetchEvent::Refused)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gated_leader_does_not_wait_for_a_topic_that_its_log_deletes() {
    let old = Pair::gated(SimulatedDisk::new(), EPOCH - 1).await.serving();
    let topic = old.create("orders", 1).await;
    old.append("orders", 0, 10).await;
    old.hub.set_awaited(vec![2]);
    let (broker, end) = (Arc::clone(&old.leader.broker), old.leader.broker.catalogue.end_offset());
    let deletion = tokio::task::spawn_blocking(move || broker.delete_topic("orders").is_ok());
    until("the deletion is appended", || old.leader.broker.catalogue.end_offset() > end).await;
    old.hub.set_phase(LeaderPhase::Ended);
    old.leader.broker.refresh_replicas();
    assert!(!deletion.await.unwrap());

    let pair = Pair::gated(old.leader.disk.clone(), EPOCH).await;
    pair.leader.broker.topics.add([topic]);
    let _held = pair.follower.disk.hold_syncs_of("/data/orders-0");
    let _fetcher = pair.follow();
    until("the follower has the topic", || pair.follower.partition("orders", 0).is_some()).await;
    pair.service.row_settled();
    until("it has deleted the topic", || pair.follower.partition("orders", 0).is_none()).await;
    until("the gate may open", || pair.progress().is_some_and(|progress| progress.is_at_log_end)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_a_follower_refuses_counts_as_a_failed_log_of_the_leader() {
    let pair = Pair::start().await;
    pair.create("orders", 1).await;
    for _ in 0..2 {
        pair.append("orders", 0, 100).await;
    }
    let last_byte = pair.leader.content("orders", 0).len() as u64 - 1;
    pair.leader.disk.flip_bit("/data/orders-0/00000000000000000000.log", last_byte, 0).unwrap();
    let _fetcher = pair.follow();
    until("the leader has noticed", || *pair.hub.failed_log().borrow()).await;
    assert!(pair.leader.partition("orders", 0).unwrap().is_damaged());
    assert_eq!(pair.follower.partition("orders", 0).unwrap().offsets().log_end_offset, 1);
}
