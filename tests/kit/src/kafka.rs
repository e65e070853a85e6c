//! An installed Apache Kafka, as one KRaft node.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// Any cluster id will do.
const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qk";

const LOGGING: &str = "appender.console.type = Console
appender.console.name = console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = [%d] %p %m (%c)%n
rootLogger.level = WARN
rootLogger.appenderRef.console.ref = console
";

/// A Kafka installation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kafka {
    /// An unpacked download, with `bin/` and `libs/`.
    Home(PathBuf),
    /// Its jars, as a Java class path.
    Classpath(String),
}

impl Kafka {
    /// Returns the installation that `KAFKA_HOME` or `KAFKA_CLASSPATH` names, if either is set.
    pub fn from_environment() -> Result<Option<Self>> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let Some(home) = variable("KAFKA_HOME") else { return Ok(variable("KAFKA_CLASSPATH").map(Self::Classpath)) };
        let home = std::path::absolute(home)?;
        let script = home.join("bin/kafka-server-start.sh");
        ensure!(script.is_file(), "KAFKA_HOME: {} does not exist", script.display());
        Ok(Some(Self::Home(home)))
    }

    /// Formats `directory/data` on first use, and returns the command whose process becomes the broker.
    ///
    /// `settings` are lines of `server.properties`, which take precedence over those for a single node. `java_flags`
    /// apply only to a class path, because Kafka's scripts choose their own.
    pub fn command(
        &self,
        directory: &Path,
        [broker, controller]: [SocketAddr; 2],
        settings: &str,
        java_flags: &[&str],
    ) -> Result<Command> {
        let (properties, data) = (directory.join("server.properties"), directory.join("data"));
        let text = format!(
            "process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{controller}
listeners=PLAINTEXT://{broker},CONTROLLER://{controller}
advertised.listeners=PLAINTEXT://{broker}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
inter.broker.listener.name=PLAINTEXT
log.dirs={}
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
{settings}",
            data.display()
        );
        fs::write(&properties, text)?;
        fs::write(directory.join("log4j2.properties"), LOGGING)?;
        if !data.join("meta.properties").is_file() {
            let mut format = self.program(directory, "kafka-storage.sh", "kafka.tools.StorageTool", &[]);
            format.args(["format", "-t", CLUSTER_ID, "-c"]).arg(&properties);
            let output = format.output().context("cannot run Kafka's storage tool")?;
            ensure!(output.status.success(), "Kafka's storage tool: {}", String::from_utf8_lossy(&output.stderr));
        }
        let mut command = self.program(directory, "kafka-server-start.sh", "kafka.Kafka", java_flags);
        command.arg(properties);
        Ok(command)
    }

    fn program(&self, directory: &Path, script: &str, class: &str, java_flags: &[&str]) -> Command {
        let mut command = match self {
            Self::Home(home) => Command::new(home.join("bin").join(script)),
            Self::Classpath(classpath) => {
                let java =
                    std::env::var_os("JAVA_HOME").map_or("java".into(), |home| Path::new(&home).join("bin/java"));
                let logging = format!("-Dlog4j2.configurationFile={}/log4j2.properties", directory.display());
                let mut command = Command::new(java);
                command.args(java_flags).args([logging.as_str(), "-cp", classpath, class]);
                command
            }
        };
        command.env("LOG_DIR", directory).stdin(Stdio::null());
        command
    }
}
