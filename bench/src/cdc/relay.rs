//! A broker and a connector in front of it, as each side has them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use pillion_test_kit::{Pillion, tool};

use super::Delivery;
use super::backlog::TOPIC;
use super::consumer::Consumer;
use super::database::{Database, PUBLICATION};
use crate::children::{Child, OwnFolder};
use crate::process::Process;
use crate::runner::results::Side;
use crate::server::{Durability, Program, Server};
use crate::tracing::Telemetry;

/// How each side is started.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ways {
    /// The parent directory of the brokers' data.
    pub(crate) directory: PathBuf,
    pub(crate) pillion: PathBuf,
    pub(crate) kafka: Option<Program>,
    pub(crate) debezium: Option<PathBuf>,
    /// Debezium's properties that differ from its defaults, as `KEY=VALUE`.
    pub(crate) debezium_settings: &'static [&'static str],
    /// Settings of the broker that differ from its defaults.
    pub(crate) broker_settings: Vec<(String, String)>,
    /// The same for pillion's connector.
    pub(crate) connector_settings: Vec<(String, String)>,
    pub(crate) delivery: Delivery,
    pub(crate) telemetry: Telemetry,
}

impl Ways {
    /// The sides with a connector that can be started.
    pub(super) fn connectors(&self) -> Vec<Side> {
        let kafka = self.kafka.is_some();
        let sides = [(Side::Pillion, true), (Side::Kafka, kafka), (Side::Debezium, kafka && self.debezium.is_some())];
        sides.into_iter().filter_map(|(side, there)| there.then_some(side)).collect()
    }

    /// The command of a side's connector, which keeps its files in `folder`.
    pub(super) fn connector(
        &self,
        side: Side,
        url: &str,
        slot: &str,
        bootstrap: &str,
        folder: &Path,
    ) -> Result<Command> {
        let mut command = if let (Side::Debezium, Some(program)) = (side, &self.debezium) {
            let mut command = tool(program).into_std();
            command.args(["run", "--pg", url, "--bootstrap", bootstrap, "--slot", slot]);
            command.args(["--publication", PUBLICATION, "--offsets"]).arg(folder.join("offsets.dat"));
            command.args(self.debezium_settings.iter().flat_map(|setting| ["--set", setting]));
            command
        } else {
            let settings = [format!("slot.name={slot}"), format!("delivery={}", self.delivery.name())];
            // The slots are copies, or created without `outbox init`.
            let adopt = (self.delivery == Delivery::ExactlyOnce).then_some("adopt.slot=true");
            let pillion = Pillion::connector(url, bootstrap).binary(&self.pillion);
            pillion.set(settings).set(adopt).set(assignments(&self.connector_settings)).command()?.into_std()
        };
        command.current_dir(folder);
        Ok(command)
    }

    fn broker(&self, side: Side) -> Result<Program> {
        match side {
            Side::Pillion => Ok(Program::Pillion(self.pillion.clone())),
            _ => self.kafka.clone().context("Apache Kafka is not configured"),
        }
    }
}

/// Settings as `KEY=VALUE`.
pub(super) fn assignments(settings: &[(String, String)]) -> impl Iterator<Item = String> {
    settings.iter().map(|(name, value)| format!("{name}={value}"))
}

/// A running broker with an empty topic and, once it is started, a connector.
pub(super) struct Relay {
    ways: Ways,
    side: Side,
    slot: String,
    url: String,
    /// Further arguments of the connector, which take precedence.
    pub(super) arguments: Vec<String>,
    broker: Server,
    connector: Option<Child>,
    standby: Option<Child>,
    folder: OwnFolder,
}

impl Relay {
    /// Starts the side's broker; its connector will stream from `slot`.
    pub(super) fn start(ways: &Ways, side: Side, database: &Database, slot: &str) -> Result<Self> {
        let folder = OwnFolder::data(&ways.directory, &format!("cdc-{}", side.name()))?;
        // Each as it is by default: ours syncs, Kafka does not.
        let durability = if side == Side::Pillion { Durability::Synced } else { Durability::Written };
        let mut settings = ways.telemetry.broker_settings().to_vec();
        settings.extend(ways.broker_settings.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let broker = ways
            .broker(side)?
            .start_with(folder.path(), durability, &settings, |command| ways.telemetry.told_to(command))?;
        Ok(Self {
            ways: ways.clone(),
            side,
            slot: slot.to_owned(),
            url: database.url(),
            arguments: Vec::new(),
            broker,
            connector: None,
            standby: None,
            folder,
        })
    }

    /// The broker's address.
    pub(super) fn address(&self) -> &str {
        self.broker.address()
    }

    /// The path of a program's log.
    pub(super) fn log(&self, program: &str) -> PathBuf {
        self.folder.path().join(format!("{program}.log"))
    }

    /// A consumer of the new topic.
    pub(super) fn consumer(&self) -> Result<Consumer> {
        Consumer::of_new_topic(self.broker.address(), TOPIC)
    }

    /// Starts the connector, or starts it again.
    pub(super) fn start_connector(&mut self) -> Result<()> {
        self.connector = Some(Child::start("the connector", self.command()?, &self.log("connector"))?);
        Ok(())
    }

    /// Starts a second connector on the same slot, which waits for the first one's end.
    pub(super) fn start_standby(&mut self) -> Result<()> {
        self.standby = Some(Child::start("the standby", self.command()?, &self.log("standby"))?);
        Ok(())
    }

    /// Kills the connector and takes the standby, which is left to notice, in its place.
    pub(super) fn kill_connector_for_standby(&mut self) -> Result<()> {
        self.kill_connector()?;
        self.connector = self.standby.take();
        Ok(())
    }

    fn command(&self) -> Result<Command> {
        let (folder, bootstrap) = (self.folder.path(), self.broker.address());
        let mut command = self.ways.connector(self.side, &self.url, &self.slot, bootstrap, folder)?;
        command.args(&self.arguments);
        Ok(self.ways.telemetry.told_to(command))
    }

    /// Fails if broker or connector have ended.
    pub(super) fn check_running(&mut self) -> Result<()> {
        self.broker.check_running()?;
        self.connector.as_mut().map_or(Ok(()), Child::check_running)
    }

    /// The connector's process.
    pub(super) fn connector(&self) -> Result<Process> {
        Ok(Process::new(self.connector.as_ref().context("the connector has not been started")?.id()))
    }

    /// The broker's process.
    pub(super) fn broker(&self) -> Process {
        self.broker.process()
    }

    /// Both processes, with their names in figures.
    pub(super) fn processes(&self) -> Result<[(&'static str, Process); 2]> {
        Ok([("connector", self.connector()?), ("broker", self.broker())])
    }

    /// Processor time of connector and broker.
    pub(super) fn cpu_time(&self) -> Result<Duration> {
        Ok(self.connector()?.cpu_time()? + self.broker().cpu_time()?)
    }

    /// Kills the connector.
    pub(super) fn kill_connector(&mut self) -> Result<()> {
        self.connector.take().map_or(Ok(()), |connector| connector.kill().map(drop))
    }

    /// Stops both; what the connector leaves in the database goes too.
    pub(super) fn stop(mut self, database: &Database) -> Result<()> {
        if let Some(connector) = self.connector.take() {
            connector.stop()?;
        }
        self.broker.stop()?;
        database.drop_slot(&self.slot)
    }
}
