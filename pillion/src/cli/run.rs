//! `pillion run`: broker and connector in one process.

use anyhow::Result;
use clap::Args;

use super::flags::{BrokerFlags, ConfigurationFlags, ConnectorFlags, ReplicaSetFlags};
use super::process::{self, Kind};
use crate::config::Parts;
use crate::{sidecar, signals};

/// Run the broker and the connector together, publishing an outbox or table changes
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion run --postgres postgresql://shop:secret@localhost/shop --auto-init
  pillion run --postgres URL --capture tables --table public.customers --auto-init
  pillion run --config pillion.toml --data-dir /var/lib/pillion --listen 0.0.0.0:9092
  pillion run --postgres URL --listener DOCKER://0.0.0.0:9094=pillion:9094
  pillion run --postgres URL --cluster URL --set node.id=2   see `pillion cluster --help`

Once the broker is ready, its address is the first line on standard output. Ctrl-C and SIGTERM
stop the connector, then the broker. For the database setup, see `pillion outbox init --help`, or
`pillion cdc init --help` for captured tables. For listeners, see `pillion broker --help`.

A connector's fatal error ends the process. With --set on.failure=pause the connector is retried
instead, and the broker and the other connectors keep running. That is the default with --cluster.")]
pub(super) struct Arguments {
    #[command(flatten)]
    broker: BrokerFlags,
    #[command(flatten)]
    replica_set: ReplicaSetFlags,
    #[command(flatten)]
    connector: ConnectorFlags,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let read = move || {
            self.configuration.read(Parts { broker: true, connector: true }, |layers| {
                self.broker.add_to(layers);
                self.replica_set.add_to(layers);
                self.connector.add_to(layers);
            })
        };
        let configuration = read()?;
        let level = configuration.log_level.clone();
        process::run_at(Kind::Service, level.as_deref(), async {
            let stop = signals::stop_on_signal()?;
            sidecar::run(configuration, Box::new(read), stop).await
        })
    }
}
