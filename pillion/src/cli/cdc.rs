//! `pillion cdc`: the connector alone.

mod audit;
mod resync;
mod snapshot;

use anyhow::Result;
use clap::{Args, Subcommand};

use super::flags::{ConfigurationFlags, ConnectorFlags};
use super::outbox::capture_init::Init;
use super::process::{self, Kind};
use crate::config::Parts;
use crate::{sidecar, signals};

/// Run only the connectors and the subscriptions, against a pillion broker or any Kafka cluster
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  pillion cdc --bootstrap kafka-1:9092,kafka-2:9092           the project in this folder
  pillion cdc --bootstrap kafka-1:9092 --connector orders     one connector, and no subscription
  pillion cdc --bootstrap kafka-1:9092 --config outbox.json   a Debezium connector's file
  pillion cdc --bootstrap kafka-1:9092 --postgres URL --auto-init

Set up a project's databases with `pillion setup` first. Without a project, --auto-init creates the
publication and the replication slot at startup.

A connector that fails is retried while the others keep running. With on.failure=stop, its error
ends the process."
)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    connector: ConnectorFlags,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    Init(Init),
    Snapshot(snapshot::Snapshot),
    Resync(resync::Resync),
    Audit(audit::Audit),
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        if let Some(command) = self.command {
            return match command {
                Command::Init(init) => init.execute(),
                Command::Snapshot(snapshot) => snapshot.execute(),
                Command::Resync(resync) => resync.execute(),
                Command::Audit(audit) => audit.execute(),
            };
        }
        let read = move || {
            self.configuration.read(Parts { broker: false, connector: true }, |layers| {
                self.connector.add_to(layers);
            })
        };
        let configuration = read()?;
        let level = configuration.log_level.clone();
        process::run_at(Kind::Service, level.as_deref(), async {
            sidecar::run(configuration, Box::new(read), signals::stop_on_signal()?).await
        })
    }
}
