//! `pillion cdc snapshot`: asks a table connector to publish a table's rows again.

use std::io::Write;

use anyhow::{Result, bail};
use clap::Args;
use pillion_cdc::admin::snapshot::{SnapshotRequest, SnapshotRequested, request_snapshot};
use pillion_cdc::{ConnectorConfig, TableName};
use serde_json::json;

use crate::cli::connectors::{ConnectorsFlags, check_database, listed, print_warnings};
use crate::cli::flags::{ConfigurationFlags, SourceFlags, with_table_help};
use crate::cli::process::{self, Kind};
use crate::config::{self, Configuration, Parts};

/// Publish the current rows of a captured table again, or stop its snapshot
#[derive(Debug, Args)]
#[command(mut_args = with_table_help, after_help = "\
Examples:
  pillion cdc snapshot public.customers
  pillion cdc snapshot orders --from 1000 --to 1999
  pillion cdc snapshot order_lines --from 42 --to 42   all lines of order 42
  pillion cdc snapshot public.customers --stop

The request is written to the WAL, and the connector starts on it when it gets there. Changes are
still published during the snapshot. `pillion status` and the connector's log show its progress.

The key is the index of the table's replica identity, which is normally its primary key. For a key
of several columns, repeat --from or --to for each column in order; later columns can be left out.")]
pub(super) struct Snapshot {
    /// The captured table
    #[arg(value_name = "[SCHEMA.]TABLE")]
    table: TableName,
    /// First key to publish
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    from: Vec<String>,
    /// Last key to publish
    #[arg(long, value_name = "KEY", allow_negative_numbers = true)]
    to: Vec<String>,
    /// Cancel the table's running and waiting snapshots
    #[arg(long, conflicts_with_all = ["from", "to"])]
    stop: bool,
    /// Print the request as a JSON object
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Snapshot {
    pub(super) fn execute(self) -> Result<()> {
        let config = table_connector(&self.source, &self.configuration, std::slice::from_ref(&self.table))?;
        let Snapshot { table, from, to, stop, json, .. } = self;
        let slot = &config.slot;
        let report = match (json, stop) {
            (true, _) => {
                json!({ "table": table.to_string(), "slot": slot, "from": from, "to": to, "stop": stop }).to_string()
            }
            (false, true) => format!("asked the connector of slot {slot} to stop the snapshot of {table}"),
            (false, false) => format!("asked the connector of slot {slot} for a snapshot of {table}"),
        };
        let request = if stop { SnapshotRequest::Stop } else { SnapshotRequest::Start { from, to } };
        process::run(Kind::Tool, async {
            if request_snapshot(&config, &table, &request).await? == SnapshotRequested::NoRows {
                writeln!(std::io::stderr(), "warning: {table} has no rows in the requested range")?;
            }
            Ok(writeln!(std::io::stdout(), "{report}")?)
        })
    }
}

/// The configuration's table connector. Without a file, `--postgres` is enough to address the default one about `tables`.
pub(super) fn table_connector(
    source: &SourceFlags,
    configuration: &ConfigurationFlags,
    tables: &[TableName],
) -> Result<ConnectorConfig> {
    let parts = Parts { broker: false, connector: true };
    let layers = configuration.command_layers(|layers| {
        source.add_to(layers);
        if configuration.config.is_empty() {
            let list = tables.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            layers.add_default(config::CAPTURE, "tables");
            layers.add_default(config::TABLE_INCLUDE_LIST, if list.is_empty() { ".*" } else { &list });
        }
    });
    print_warnings(&layers)?;
    let (mut read, process) = (Configuration::read(layers, parts)?, configuration.process());
    read.direct_connectors(|servers, security| _ = process.direct(servers, security));
    let mut chosen = listed(read, None);
    chosen.retain(|one| one.config.capture.is_enabled());
    if chosen.is_empty() {
        bail!(
            "the configuration has no connector with capture=tables. To publish an outbox's rows again, run `pillion outbox republish --from TIME`"
        );
    }
    let one = ConnectorsFlags::only(chosen)?;
    check_database(source, &one).map(|()| one.config)
}
