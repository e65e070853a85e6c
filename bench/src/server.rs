//! Brokers under test: started in fresh folders on free ports, measured until they answer, always ended.

mod cluster;
mod kafka;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
pub(crate) use pillion_test_kit::Kafka;
use pillion_test_kit::polling::poll;
use pillion_test_kit::{Pillion, Process};
use pillion_test_postgres::HeldPort;

pub(crate) use self::cluster::Cluster;
pub(crate) use self::kafka::KAFKA_PAUSE_SETTING;
use crate::children::Child;
use crate::connection::Connection;
use crate::load::Target;

/// Between two looks whether a broker answers.
const LOOK: Duration = Duration::from_micros(200);
/// How long a broker may take until it answers.
const START_WAIT_MAX: Duration = Duration::from_secs(120);

/// When a broker may acknowledge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Durability {
    /// Once the batch is in the page cache: Kafka's default.
    Written,
    /// Once the batch is synced to disk: ours.
    Synced,
}

impl Durability {
    pub(crate) fn name(self) -> &'static str {
        if self == Self::Written { "written" } else { "synced" }
    }
}

/// A program that can be started as a broker.
#[derive(Debug, Clone)]
pub(crate) enum Program {
    /// Our broker's binary.
    Pillion(PathBuf),
    /// An Apache Kafka installation.
    Kafka(Kafka),
    /// This very program as a broker that stores nothing.
    Null(PathBuf),
}

/// A running broker; killed when dropped.
#[derive(Debug)]
pub(crate) struct Server {
    child: Child,
    address: String,
    /// From the start of the program to the first answer to ApiVersions.
    pub(crate) started_in: Duration,
    /// Processor time until then.
    pub(crate) started_cpu: Duration,
}

/// The path of pillion's binary: the one given, or the one next to this program.
pub(crate) fn pillion_binary(given: Option<&Path>) -> Result<PathBuf> {
    let beside = std::env::current_exe()?.with_file_name("pillion");
    let binary = given.unwrap_or(&beside);
    ensure!(binary.is_file(), "{} is missing. Build it with `cargo build --release -p pillion`", binary.display());
    // It is started in another directory.
    Ok(std::path::absolute(binary)?)
}

/// The Apache Kafka that the environment names. Prints a hint if there is none.
pub(crate) fn kafka_if_configured() -> Result<Option<Program>> {
    let kafka = Kafka::from_environment()?.map(Program::Kafka);
    if kafka.is_none() {
        eprintln!("Apache Kafka is not measured: run make with PEERS=1, or set KAFKA_HOME.");
    }
    Ok(kafka)
}

impl Program {
    /// Its name in tables.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Pillion(_) => "pillion",
            Self::Kafka(_) => "kafka",
            Self::Null(_) => "null",
        }
    }

    /// Starts it in `folder`, which keeps its data and its log, and waits for its first response. The `settings` have
    /// the same names for every broker.
    pub(crate) fn start(&self, folder: &Path, durability: Durability, settings: &[(&str, &str)]) -> Result<Server> {
        self.start_with(folder, durability, settings, |command| command)
    }

    /// Like [`Program::start`], but `wrap` may change how the process is started.
    pub(crate) fn start_with(
        &self,
        folder: &Path,
        durability: Durability,
        settings: &[(&str, &str)],
        wrap: impl FnOnce(Command) -> Command,
    ) -> Result<Server> {
        fs::create_dir_all(folder)?;
        let ports = [HeldPort::any()?, HeldPort::any()?];
        let [broker, controller] = ports.each_ref().map(HeldPort::address);
        let address = broker.to_string();
        let command = match self {
            Self::Pillion(binary) => {
                let durability = if durability == Durability::Synced { "sync" } else { "async" };
                let pillion = Pillion::new("broker --data-dir").arg(folder.join("data")).args(["--listen", &address]);
                // The loads check the offsets of markers, as they do on Kafka.
                let pillion = pillion.set(["transaction.visibility=all"]);
                let settings = [&[("ui.listen", "127.0.0.1:0"), ("log.durability", durability)], settings].concat();
                let pillion = pillion.set(settings.iter().map(|(name, value)| format!("{name}={value}")));
                pillion.binary(binary).current_dir(folder).command()?.into_std()
            }
            Self::Kafka(installation) => {
                kafka::command(installation, folder, [broker, controller], durability, settings)?
            }
            Self::Null(binary) => {
                let mut command = Command::new(binary);
                command.args(["null", "--listen", &address]);
                command
            }
        };
        Server::start(self.name(), wrap(command), broker, &folder.join(format!("{}.log", self.name())))
    }
}

impl Server {
    /// Runs `command`, and waits for the first response at `address`.
    fn start(name: &str, command: Command, address: SocketAddr, log: &Path) -> Result<Self> {
        let (begun, address) = (Instant::now(), address.to_string());
        let mut child = Child::start(name, command, log)?;
        let responded = poll(&address, LOOK, START_WAIT_MAX, || {
            let response = Connection::open(&address).and_then(|mut connection| connection.greet());
            if response.is_ok() { Ok(Some(())) } else { child.check_running().map(|()| None) }
        });
        let started_in = begun.elapsed();
        child.check_running()?;
        responded.with_context(|| child.end_of_log())?;
        let started_cpu = Process::new(child.id()).cpu_time()?;
        Ok(Server { child, address, started_in, started_cpu })
    }

    /// Its address.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Its process.
    pub(crate) fn process(&self) -> Process {
        Process::new(self.child.id())
    }

    /// It as a load's target.
    pub(crate) fn target(&self) -> Target {
        Target { bootstrap: self.address.clone(), server_pid: Some(self.child.id()) }
    }

    /// Fails with the end of its log if it has ended.
    pub(crate) fn check_running(&mut self) -> Result<()> {
        self.child.check_running()
    }

    /// Asks it to end, and waits.
    pub(crate) fn stop(self) -> Result<()> {
        self.child.stop().map(drop)
    }

    /// Ends it as a power cut would.
    pub(crate) fn kill(self) -> Result<()> {
        self.child.kill().map(drop)
    }
}
