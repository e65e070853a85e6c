//! A broker behind a proxy: ours, or Apache Kafka where `KAFKA_HOME` or `KAFKA_CLASSPATH` say where it is.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use pillion_test_postgres::HeldPort;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::process::Command;

use crate::program::{self, Program};
use crate::proxy::Proxy;
use crate::waiting::wait_for;

/// Any cluster id will do.
const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qk";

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
        let set = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let kafka = set("KAFKA_HOME")
            .map(|home| Self::KafkaHome(home.into()))
            .or_else(|| set("KAFKA_CLASSPATH").map(Self::KafkaClasspath));
        let only = set("ONLY").unwrap_or_default();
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
    address: SocketAddr,
    behind: SocketAddr,
    _ports: [HeldPort; 3],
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
        let [address, behind, controller] = ports.each_ref().map(HeldPort::address);
        let proxy = Proxy::kafka(behind).await?;
        if !matches!(kind, Kind::Pillion) {
            std::fs::write(
                folder.path().join("server.properties"),
                properties(&folder, [address, behind, controller], &proxy),
            )?;
            std::fs::write(folder.path().join("log4j2.properties"), LOGGING)?;
            let mut format = kafka(kind, folder.path(), "kafka-storage.sh", "kafka.tools.StorageTool")?;
            format.args(["format", "-t", CLUSTER_ID, "-c"]).arg(folder.path().join("server.properties"));
            let output = format.output().await?;
            ensure!(output.status.success(), "Kafka's storage tool: {}", String::from_utf8_lossy(&output.stderr));
        }
        let program = launch(kind, folder.path(), [address, behind], &proxy)?;
        let cluster = Self { kind: kind.clone(), folder, address, behind, _ports: ports, proxy, program };
        cluster.wait().await?;
        Ok(cluster)
    }

    /// Where readers reach it.
    #[must_use]
    pub fn address(&self) -> String {
        self.address.to_string()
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
        self.program = launch(&self.kind, self.folder.path(), [self.address, self.behind], &self.proxy)?;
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
            Ok(tokio::net::TcpStream::connect(self.behind).await.ok().map(drop))
        });
        answers.await.with_context(|| self.log())
    }
}

fn launch(kind: &Kind, folder: &Path, [address, behind]: [SocketAddr; 2], proxy: &Proxy) -> Result<Program> {
    let command = if let Kind::Pillion = kind {
        pillion_command(program::command("pillion")?, &folder.join("data"), &address.to_string(), behind, proxy)
    } else {
        let mut command = kafka(kind, folder, "kafka-server-start.sh", "kafka.Kafka")?;
        command.arg(folder.join("server.properties"));
        command
    };
    Program::start_silent("the broker", command)
}

/// Completes the command of our broker with a second listener, whose clients are told to come through the proxy.
#[must_use]
pub fn pillion_command(mut command: Command, data: &Path, listen: &str, behind: SocketAddr, proxy: &Proxy) -> Command {
    command.arg("broker").arg("--data-dir").arg(data).args(["--listen", listen]);
    command.arg("--listener").arg(format!("PROXIED://{behind}={}", proxy.address()));
    // What else is on the machine's disk is no part of a test.
    command.args(["--set", "log.min.free.bytes=0"]);
    command
}

/// One of Kafka's programs. The script ends in `exec`: its process becomes the broker.
fn kafka(kind: &Kind, folder: &Path, script: &str, class: &str) -> Result<Command> {
    let mut command = match kind {
        Kind::Pillion => anyhow::bail!("not Kafka"),
        Kind::KafkaHome(home) => Command::new(home.join("bin").join(script)),
        Kind::KafkaClasspath(classpath) => {
            let mut command = Command::new("java");
            let logging = folder.join("log4j2.properties");
            command.args(["-Xmx512m", "-XX:+UseSerialGC"]);
            command.arg(format!("-Dlog4j2.configurationFile={}", logging.display()));
            command.args(["-cp", classpath, class]);
            command
        }
    };
    command.env("LOG_DIR", folder).env("KAFKA_HEAP_OPTS", "-Xmx512m").stdin(Stdio::null()).kill_on_drop(true);
    Ok(command)
}

fn properties(folder: &TempDir, [address, behind, controller]: [SocketAddr; 3], proxy: &Proxy) -> String {
    let (data, proxied) = (folder.path().join("data"), proxy.address());
    format!(
        "process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{controller}
listeners=PLAINTEXT://{address},PROXIED://{behind},CONTROLLER://{controller}
advertised.listeners=PLAINTEXT://{address},PROXIED://{proxied}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT
inter.broker.listener.name=PLAINTEXT
log.dirs={}
num.partitions=2
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.num.partitions=3
transaction.state.log.min.isr=1
",
        data.display()
    )
}

const LOGGING: &str = "appender.console.type = Console
appender.console.name = console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = [%d] %p %m (%c)%n
rootLogger.level = WARN
rootLogger.appenderRef.console.ref = console
";
