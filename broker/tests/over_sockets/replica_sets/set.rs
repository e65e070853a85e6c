//! A replica set whose members each have their own runtime and simulated disk.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use bytes::Bytes;
use pillion_broker::{
    Broker, BrokerConfig, BrokerObserver, Disk, Entry, MemberError, ReplicaSet, ReplicaSetAdmin, ReplicaSetCommand,
    ReplicaSetError, ReplicaSetStatus, RunningBroker, SimulatedDisk,
};
use pillion_wire::messages::ProduceRequest;
use tokio::runtime::Runtime;

use crate::crash::machine::Machine;
use crate::replica_sets::arbiter::MemoryArbiter;
use crate::support::{Client, PATIENCE, batch, config, create_topic, eventually, produce_request, read_all, split};
use crate::transactions::producer::SETTINGS;

pub(crate) const DATA: &str = "/data";
pub(crate) const TOPIC: &str = "orders";
/// Longer than the defaults, so that a busy machine causes no election.
const TIMEOUTS: [(&str, &str); 2] = [("cluster.session.timeout.ms", "8000"), ("replica.lag.time.max.ms", "20000")];

/// The threads' name marks their log lines, which a failed test shows.
fn runtime(name: &str) -> Runtime {
    let logs = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).with_thread_names(true);
    let _ = logs.with_ansi(false).with_target(false).with_test_writer().try_init();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(2).thread_name(name).enable_all().build().expect("a runtime can be made")
}

/// A running member. Dropping it kills it.
pub(crate) struct Process {
    /// First, so that the tasks are gone before the broker.
    runtime: Runtime,
    pub(crate) broker: RunningBroker,
    disk: Arc<dyn Disk>,
}

impl Process {
    pub(crate) fn start(
        disk: Arc<dyn Disk>,
        config: BrokerConfig,
        arbiter: &Arc<MemoryArbiter>,
    ) -> Result<Self, MemberError> {
        let runtime = runtime(&format!("node-{}", config.node_id));
        let broker = runtime.block_on(Broker::start_member_on(Arc::clone(&disk), config, Arc::clone(arbiter) as _))?;
        Ok(Self { runtime, broker, disk })
    }

    pub(crate) fn replica_set(&self) -> ReplicaSet {
        self.broker.replica_set().expect("it is a member")
    }

    /// Waits until the member halts, and returns the reason.
    pub(crate) fn halted(&self) -> String {
        let set = self.replica_set();
        let halted = self.runtime.block_on(async { tokio::time::timeout(PATIENCE, set.halted()).await });
        halted.expect("the member halts").to_string()
    }

    /// Stops cleanly, and checks that no log of any term is left in memory: each of them holds the disk.
    pub(crate) fn stop(self) {
        self.runtime.block_on(self.broker.shutdown()).expect("the stop is clean");
        eventually("releasing every term", || Arc::strong_count(&self.disk) == 1);
    }
}

struct Host {
    machine: Machine,
    /// The client listener and the peer listener. Their ports are 0 until the first start.
    addresses: [SocketAddr; 2],
    process: Option<Process>,
}

pub(crate) struct Set {
    pub(crate) arbiter: Arc<MemoryArbiter>,
    settings: Vec<(String, String)>,
    hosts: BTreeMap<i32, Host>,
}

impl Set {
    /// The hosts of nodes 1 to 4, none of which runs yet.
    pub(crate) fn new(settings: &[(&str, &str)]) -> Self {
        static SETS: AtomicU8 = AtomicU8::new(0);
        let number = SETS.fetch_add(1, Ordering::Relaxed);
        let host = |node: u8| {
            // With an address of its own, a stopped member cannot lose its ports to another test.
            let own = Ipv4Addr::new(127, 1 + (std::process::id() % 250) as u8, number, node);
            let address = SocketAddr::from((if cfg!(target_os = "linux") { own } else { Ipv4Addr::LOCALHOST }, 0));
            (i32::from(node), Host { machine: Machine::new(), addresses: [address; 2], process: None })
        };
        let settings = SETTINGS
            .iter()
            .chain(&TIMEOUTS)
            .chain(settings)
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let arbiter = Arc::new(MemoryArbiter::new());
        Self { arbiter, settings: settings.collect(), hosts: (1..=4).map(host).collect() }
    }

    /// Nodes 1 to `size` in sync, with [`TOPIC`] and its two partitions. Node 1 is the first leader.
    pub(crate) fn formed(size: i32, settings: &[(&str, &str)]) -> Self {
        let mut set = Self::new(&[&[("cluster.size", &*size.to_string())], settings].concat());
        set.start(1);
        create_topic(&mut set.leader_client(), TOPIC, 2, &[]);
        (2..=size).for_each(|node| set.start(node));
        set.await_in_sync(&Vec::from_iter(1..=size));
        set
    }

    pub(crate) fn config(&self, node: i32) -> BrokerConfig {
        let [client, peer] = self.hosts[&node].addresses.map(|address| address.to_string());
        let mut config = config(Path::new(DATA), &[("node.id", &node.to_string()), ("cluster.listener", &peer)]);
        config.listeners[0].bind = client;
        self.settings.iter().for_each(|(key, value)| config.set(key, value).expect("the setting is valid"));
        config
    }

    pub(crate) fn machine(&self, node: i32) -> &Machine {
        &self.hosts[&node].machine
    }

    pub(crate) fn disk(&self, node: i32) -> &SimulatedDisk {
        &self.machine(node).disk
    }

    /// Starts a member on a node's disk, without counting it as running.
    pub(crate) fn try_start(&self, node: i32, config: BrokerConfig) -> Result<Process, MemberError> {
        Process::start(Arc::new(self.machine(node).clone()), config, &self.arbiter)
    }

    pub(crate) fn start(&mut self, node: i32) {
        let process = self.try_start(node, self.config(node)).expect("the member starts");
        let host = self.host(node);
        host.addresses = [process.broker.address(), process.replica_set().peer_address()];
        host.process = Some(process);
    }

    pub(crate) fn stop(&mut self, node: i32) {
        self.host(node).process.take().expect("it runs").stop();
    }

    /// Ends the process, and then loses what it has not synced.
    pub(crate) fn kill(&mut self, node: i32) {
        self.host(node).process = None;
        self.cut_power(node, 0);
    }

    /// Cuts the power in the middle of whatever the member does.
    pub(crate) fn cut_power(&mut self, node: i32, seed: u64) {
        let host = self.host(node);
        host.machine.crash(seed);
        host.process = None;
        host.machine = host.machine.clone().rebooted();
    }

    /// Changes a setting of the members that start from now on.
    pub(crate) fn configure(&mut self, key: &str, value: &str) {
        self.settings.push((key.to_owned(), value.to_owned()));
    }

    pub(crate) fn reload(&self, node: i32) {
        let Process { runtime, broker, .. } = self.process(node);
        runtime.block_on(broker.reload(self.config(node))).expect("it runs");
    }

    /// Gives a stopped node an empty disk.
    pub(crate) fn wipe(&mut self, node: i32) {
        self.host(node).machine = Machine::new();
    }

    fn host(&mut self, node: i32) -> &mut Host {
        self.hosts.get_mut(&node).expect("the node has a host")
    }

    pub(crate) fn process(&self, node: i32) -> &Process {
        self.hosts[&node].process.as_ref().expect("it runs")
    }

    pub(crate) fn running(&self) -> Vec<i32> {
        self.hosts.iter().filter(|(_, host)| host.process.is_some()).map(|(node, _)| *node).collect()
    }

    pub(crate) fn status(&self, node: i32) -> ReplicaSetStatus {
        self.process(node).replica_set().status()
    }

    pub(crate) fn observer(&self, node: i32) -> BrokerObserver {
        self.process(node).broker.observer()
    }

    pub(crate) fn address(&self, node: i32) -> SocketAddr {
        self.hosts[&node].addresses[0]
    }

    pub(crate) fn client(&self, node: i32) -> Client {
        Client::connect(self.address(node))
    }

    /// The node that accepts writes in the latest epoch, if any does.
    pub(crate) fn serving(&self) -> Option<i32> {
        let epoch = |node| Some((self.process(node).replica_set().leadership().borrow().as_ref().copied()?, node));
        self.running().into_iter().filter_map(epoch).max().map(|(_, node)| node)
    }

    /// Waits until `found` finds something, and shows every member's status if it does not.
    pub(crate) fn wait_for<T>(&self, what: &str, mut found: impl FnMut() -> Option<T>) -> T {
        let (mut result, _report) = (None, ReportOnPanic(self));
        eventually(what, || {
            result = found();
            result.is_some()
        });
        result.expect("it was found")
    }

    pub(crate) fn leader(&self) -> i32 {
        self.wait_for("an election", || self.serving())
    }

    pub(crate) fn leader_client(&self) -> Client {
        self.client(self.leader())
    }

    /// The running members other than the leader.
    pub(crate) fn followers(&self) -> Vec<i32> {
        let leader = self.leader();
        self.running().into_iter().filter(|node| *node != leader).collect()
    }

    /// Waits until exactly these nodes are in sync and ready, and agree on a leader that serves.
    pub(crate) fn await_in_sync(&self, nodes: &[i32]) {
        let agrees = |node: i32, leader: i32| {
            let status = self.status(node);
            let in_sync = status.members.iter().filter(|member| member.is_in_sync && !member.is_silent);
            // A silent member is still awaited. It leaves the in-sync set unless the floor needs it.
            let awaited = status.members.iter().filter(|member| member.is_in_sync).count();
            status.leader == Some(leader)
                && awaited <= nodes.len().max(status.min_in_sync_replicas)
                && in_sync.map(|member| member.node_id).eq(nodes.iter().copied())
                && status.arbiter_problem.is_none()
                && self.observer(node).unready().is_empty()
        };
        let what = format!("{nodes:?} being in sync");
        self.wait_for(&what, || self.serving().filter(|leader| nodes.iter().all(|node| agrees(*node, *leader))));
    }

    /// Runs a command as `pillion cluster` does.
    pub(crate) fn execute(&self, command: ReplicaSetCommand) -> Result<(), ReplicaSetError> {
        let attempt = || self.execute_on(&self.arbiter, command);
        attempt().or_else(|error| if error.is_unproven() { attempt() } else { Err(error) })
    }

    pub(crate) fn execute_on(
        &self,
        arbiter: &MemoryArbiter,
        command: ReplicaSetCommand,
    ) -> Result<(), ReplicaSetError> {
        let config = self.config(1);
        runtime("admin").block_on(async { ReplicaSetAdmin::connect(arbiter, &config).await?.execute(command).await })
    }

    /// What `pillion cluster` would show before it runs a command.
    pub(crate) fn possible_loss(&self, command: ReplicaSetCommand) -> Option<String> {
        let config = self.config(1);
        let admin =
            async { ReplicaSetAdmin::connect_read_only(&*self.arbiter, &config).await.expect("there is a row") };
        runtime("admin").block_on(async { admin.await.possible_loss(command).await })
    }

    /// One attempt to produce to partition 0 with `acks=all`: the error code and the offset, if there is a response.
    pub(crate) fn try_produce(&self, node: i32, batch: Bytes) -> Option<(i16, i64)> {
        let mut client = Client::try_connect(self.address(node)).ok()?;
        client.try_send(&ProduceRequest { timeout_ms: 5_000, ..produce_request(TOPIC, 0, batch) }, 12).ok()?;
        let response = client.try_receive::<ProduceRequest>(12).ok()?.responses.remove(0).partition_responses.remove(0);
        Some((response.error_code, response.base_offset))
    }

    /// Produces a value to partition 0 with retries, until a leader has acknowledged it.
    pub(crate) fn produce(&self, value: &str) {
        let attempt = || self.try_produce(self.serving()?, batch(&[value])).filter(|(code, _)| *code == 0);
        self.wait_for("an acknowledgement", attempt);
    }

    /// The leader's values in partition 0, without the repetitions that retries cause.
    pub(crate) fn values(&self) -> Vec<String> {
        let records = read_all(&mut self.leader_client(), TOPIC, 0).into_iter();
        let mut values: Vec<_> =
            records.map(|record| String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned()).collect();
        values.dedup();
        values
    }

    /// Whether a node keeps a discarded record with this value.
    pub(crate) fn has_discarded(&self, node: i32, value: &str) -> bool {
        let files = files(self.disk(node), &Path::new(DATA).join("pillion-discarded"));
        files.values().any(|content| content.windows(value.len()).any(|bytes| bytes == value.as_bytes()))
    }

    pub(crate) fn has_file(&self, node: i32, path: &str) -> bool {
        self.disk(node).length_of(&Path::new(DATA).join(path)).expect("the disk works").is_some()
    }

    /// The files of an idle or stopped node, as a volume snapshot has them.
    pub(crate) fn snapshot(&self, node: i32) -> BTreeMap<PathBuf, Vec<u8>> {
        files(self.disk(node), Path::new(DATA))
    }

    /// Gives a stopped node the files of a snapshot.
    pub(crate) fn restore(&mut self, node: i32, snapshot: &BTreeMap<PathBuf, Vec<u8>>) {
        self.wipe(node);
        let disk = self.disk(node);
        for (path, content) in snapshot {
            disk.create_directory(path.parent().expect("it is in a directory")).expect("there is room");
            disk.replace_small(path, content).expect("there is room");
        }
        disk.sync_all(Path::new(DATA)).expect("the disk works");
    }

    /// Waits until every running member has the same batches in every log, the catalogue included.
    pub(crate) fn await_equal_replicas(&self) {
        self.wait_for("equal replicas", || {
            let replicas: Vec<_> =
                self.running().into_iter().map(|node| logs(self.disk(node))).collect::<Option<_>>()?;
            (!replicas[0].is_empty() && replicas.iter().all(|replica| *replica == replicas[0])).then_some(())
        });
    }
}

fn files(disk: &SimulatedDisk, directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |entry: Entry| match entry.is_directory {
        true => files(disk, &entry.path),
        false => disk.read_small(&entry.path, 1 << 30).ok().flatten().map(|it| (entry.path, it)).into_iter().collect(),
    };
    disk.list(directory).expect("the disk works").into_iter().flat_map(read).collect()
}

/// The batches of each log that has any; `None` if a file went away meanwhile.
fn logs(disk: &SimulatedDisk) -> Option<BTreeMap<String, Vec<Bytes>>> {
    let mut logs: BTreeMap<String, Vec<Bytes>> = BTreeMap::new();
    for directory in disk.list(Path::new(DATA)).ok()?.into_iter().filter(|entry| entry.is_directory) {
        let mut segments = disk.list(&directory.path).ok()?;
        segments.retain(|entry| entry.name.ends_with(".log"));
        segments.sort_by(|one, other| one.name.cmp(&other.name));
        for segment in segments {
            let batches = split(&disk.read_small(&segment.path, 1 << 30).ok()??.into());
            logs.entry(directory.name.clone()).or_default().extend(batches);
        }
    }
    logs.retain(|_, batches| !batches.is_empty());
    Some(logs)
}

struct ReportOnPanic<'a>(&'a Set);

impl Drop for ReportOnPanic<'_> {
    fn drop(&mut self) {
        for node in self.0.running().into_iter().filter(|_| std::thread::panicking()) {
            eprintln!("{:?}, unready: {:?}", self.0.status(node), self.0.observer(node).unready());
        }
    }
}
