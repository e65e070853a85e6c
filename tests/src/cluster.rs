//! A broker behind a proxy: ours, or Apache Kafka where `KAFKA_HOME` or `KAFKA_CLASSPATH` say where it is.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use pillion_test_kit::{Kafka, Program, program, wait_for};
use pillion_test_postgres::HeldPort;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::process::Command;

use crate::proxy::Proxy;

/// Which broker.
#[derive(Debug, Clone)]
pub enum Kind {
    /// `pillion broker`.
    Pillion,
    /// An unpacked download.
    KafkaHome(PathBuf),
    /// Kafka's jars.
    KafkaClasspath(String),
}

impl Kind {
    /// Ours, and Kafka where it is named; `ONLY=kafka` leaves ours out.
    ///
    /// # Errors
    /// When none is left.
    pub fn from_environment() -> Result<Vec<Self>> {
        let kafka = Kafka::from_environment()?.map(|kafka| match kafka {
            Kafka::Home(home) => Self::KafkaHome(home),
            Kafka::Classpath(classpath) => Self::KafkaClasspath(classpath),
        });
        let only = std::env::var("ONLY").unwrap_or_default();
        let kinds: Vec<_> = [Some(Self::Pillion), kafka].into_iter().flatten().collect();
        let wanted: Vec<_> = kinds.into_iter().filter(|kind| kind.name().contains(&only)).collect();
        ensure!(!wanted.is_empty(), "no broker is left: ONLY={only}");
        Ok(wanted)
    }

    /// The first of those.
    ///
    /// # Errors
    /// As [`Kind::from_environment`].
    pub fn first() -> Result<Self> {
        Ok(Self::from_environment()?.swap_remove(0))
    }

    /// `pillion` or `kafka`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Pillion => "pillion",
            Self::KafkaHome(_) | Self::KafkaClasspath(_) => "kafka",
        }
    }
}

/// A broker: readers reach it as it is, connectors through a proxy.
pub struct Cluster {
    kind: Kind,
    folder: TempDir,
    /// The readers' listener, the listener that the proxy forwards to, and Kafka's controller.
    ports: [HeldPort; 3],
    /// What connectors are told to come through.
    pub proxy: Proxy,
    program: Program,
}

impl Cluster {
    /// Starts one and waits until it answers.
    ///
    /// # Errors
    /// When it does not, with what it said.
    pub async fn start(kind: &Kind) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let ports = [HeldPort::any()?, HeldPort::any()?, HeldPort::any()?];
        let proxy = Proxy::kafka(ports[1].address()).await?;
        let program = launch(kind, folder.path(), &ports, &proxy)?;
        let cluster = Self { kind: kind.clone(), folder, ports, proxy, program };
        cluster.wait().await?;
        Ok(cluster)
    }

    /// Where readers reach it.
    #[must_use]
    pub fn address(&self) -> String {
        self.ports[0].address().to_string()
    }

    /// SIGKILL.
    ///
    /// # Errors
    /// When the operating system refuses.
    pub async fn kill(&mut self) -> Result<()> {
        self.program.kill().await
    }

    /// Starts it again on the same ports and data.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn restart(&mut self) -> Result<()> {
        self.program = launch(&self.kind, self.folder.path(), &self.ports, &self.proxy)?;
        self.wait().await
    }

    /// Sends it a signal.
    ///
    /// # Errors
    /// When it has ended.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.program.signal(signal)
    }

    /// The end of what it said.
    #[must_use]
    pub fn log(&self) -> String {
        self.program.log()
    }

    async fn wait(&self) -> Result<()> {
        let answers = wait_for("the broker to answer", || async {
            Ok(tokio::net::TcpStream::connect(self.ports[1].address()).await.ok().map(drop))
        });
        answers.await.with_context(|| self.log())
    }
}

fn launch(kind: &Kind, folder: &Path, ports: &[HeldPort; 3], proxy: &Proxy) -> Result<Program> {
    let [address, behind, controller] = ports.each_ref().map(HeldPort::address);
    let kafka = match kind {
        Kind::Pillion => {
            let command = pillion_command(
                program::command("pillion")?,
                &folder.join("data"),
                &address.to_string(),
                behind,
                proxy,
            );
            return Program::start_silent("the broker", command);
        }
        Kind::KafkaHome(home) => Kafka::Home(home.clone()),
        Kind::KafkaClasspath(classpath) => Kafka::Classpath(classpath.clone()),
    };
    let settings = format!(
        "listeners=PLAINTEXT://{address},PROXIED://{behind},CONTROLLER://{controller}
advertised.listeners=PLAINTEXT://{address},PROXIED://{}
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT
num.partitions=2
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=3",
        proxy.address()
    );
    let mut command =
        Command::from(kafka.command(folder, [address, controller], &settings, &["-Xmx512m", "-XX:+UseSerialGC"])?);
    command.env("KAFKA_HEAP_OPTS", "-Xmx512m").kill_on_drop(true);
    Program::start_silent("the broker", command)
}

/// Completes the command of our broker with a second listener, whose clients are told to come through the proxy.
#[must_use]
pub fn pillion_command(mut command: Command, data: &Path, listen: &str, behind: SocketAddr, proxy: &Proxy) -> Command {
    command.arg("broker").arg("--data-dir").arg(data).args(["--listen", listen]);
    command.arg("--listener").arg(format!("PROXIED://{behind}={}", proxy.address()));
    // What else is on the machine's disk is no part of a test.
    command.args(["--set=log.min.free.bytes=0", "--set=ui.listen=127.0.0.1:0"]);
    command
}
