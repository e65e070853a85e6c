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

/// Run only the connector, publishing an outbox or table changes to pillion or any Kafka cluster
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  pillion cdc --postgres postgresql://shop:secret@localhost/shop --bootstrap 127.0.0.1:9092
  pillion cdc --postgres URL --bootstrap kafka-1:9092,kafka-2:9092 --table orders.outbox
  pillion cdc --postgres URL --set 'route.topic.replacement=events.${routedByValue}'
  pillion cdc --postgres URL --capture tables --table public.customers --auto-init

To run several connectors in one process, give each a table in the --config file:
  [connector.orders]
  postgres.url = \"postgresql://…/orders\"
Each inherits the top-level settings and gets its own slot, here pillion_orders.

The database needs wal_level=logical, a publication and a replication slot. --auto-init creates the
last two at startup. To create them beforehand, run `pillion outbox init --apply` for an outbox, or
`pillion cdc init --apply` for captured tables.

A connector's fatal error ends the process. With --set on.failure=pause the connector is retried
instead, and the other connectors keep running."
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
