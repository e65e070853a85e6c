//! `pillion run`: broker and connector in one process.

use anyhow::Result;
use clap::Args;

use super::flags::{BrokerFlags, ConfigurationFlags, ConnectorFlags, ReplicaSetFlags};
use super::process::{self, Kind};
use crate::config::Parts;
use crate::{sidecar, signals};

/// Run the broker, the connectors and the subscriptions
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion run                                  the project in this folder
  pillion run --data-dir /var/lib/pillion
  pillion run --listen PLAINTEXT://127.0.0.1:9092   without a login
  pillion run --cluster URL --set node.id=2    see `pillion cluster --help`
  pillion run --postgres URL --auto-init       without a project

Once the broker is ready, its address is the first line on standard output. Ctrl-C and SIGTERM
stop the connector, then the broker. Set up the databases with `pillion setup` first. For listeners,
see `pillion broker --help`.

Kafka clients and the web console need a login; see `pillion add client` and `pillion console`.
Commands in the same folder log in by themselves.

A connector that fails is retried while everything else keeps running. With on.failure=stop, its
error ends the process.")]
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
        let Self { broker, replica_set, connector, configuration: flags } = self;
        let read = move || {
            flags.read(Parts { broker: true, connector: true }, |layers| {
                layers.close_by_default();
                broker.add_to(layers);
                replica_set.add_to(layers);
                connector.add_to(layers);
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
