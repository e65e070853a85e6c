//! `pillion broker`: the broker alone.

use anyhow::Result;
use clap::Args;

use super::flags::{BrokerFlags, ConfigurationFlags, ReplicaSetFlags};
use super::process::{self, Kind};
use crate::config::Parts;
use crate::{sidecar, signals};

/// Run only the broker
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion broker                          on 127.0.0.1:9092, data in ./pillion-data
  pillion broker --data-dir /var/lib/pillion --listen 127.0.0.1:0
  pillion broker --set num.partitions=3 --set log.durability=async
  pillion broker --listen PLAINTEXT://0.0.0.0:9092=pillion:9092   open to the network
  pillion broker --set kafka.environment=true   replace a Kafka image: reads KAFKA_* variables
  pillion broker --cluster URL --set node.id=2  join a replica set; see `pillion cluster --help`

Once the broker is ready, its address is the first line on standard output.
Each listener advertises its own address to clients. A listener on a wildcard address (0.0.0.0 or
::) without =ADVERTISED advertises this machine's host name, or 127.0.0.1 if that name does not
resolve, and logs a warning.")]
pub(super) struct Arguments {
    #[command(flatten)]
    broker: BrokerFlags,
    #[command(flatten)]
    replica_set: ReplicaSetFlags,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let read = move || {
            self.configuration.read(Parts { broker: true, connector: false }, |layers| {
                self.broker.add_to(layers);
                self.replica_set.add_to(layers);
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
