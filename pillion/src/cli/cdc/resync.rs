//! `pillion cdc resync`: asks a table connector to make topics equal to their tables again.

use std::io::Write;

use anyhow::Result;
use clap::Args;
use pillion_cdc::TableName;
use pillion_cdc::admin::snapshot::request_resync;
use serde_json::json;

use super::snapshot::table_connector;
use crate::cli::flags::{ConfigurationFlags, SourceFlags, with_table_help};
use crate::cli::process::{self, Kind};

/// Publish the rows of captured tables again, and delete the keys of rows that no longer exist
#[derive(Debug, Args)]
#[command(mut_args = with_table_help, after_help = "\
Examples:
  pillion cdc resync   every table that is reported as stale
  pillion cdc resync public.customers
  pillion cdc resync public.customers --dismiss

The request is written to the WAL, and the connector starts on it when it gets there, whatever
resync.mode is. `pillion status` shows the progress, and `pillion cdc snapshot --stop` cancels it.")]
pub(super) struct Resync {
    /// The captured tables; by default all that are reported as stale
    #[arg(value_name = "[SCHEMA.]TABLE")]
    names: Vec<TableName>,
    /// Publish nothing, and stop reporting the tables as stale
    #[arg(long)]
    dismiss: bool,
    /// Print the request as a JSON object
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Resync {
    pub(super) fn execute(self) -> Result<()> {
        let config = table_connector(&self.source, &self.configuration, &self.names)?;
        let (slot, names) = (&config.slot, Vec::from_iter(self.names.iter().map(ToString::to_string)));
        let action = if self.dismiss { "stop reporting" } else { "resynchronize" };
        let report = match (self.json, names.is_empty()) {
            (true, _) => json!({ "tables": names, "slot": slot, "dismiss": self.dismiss }).to_string(),
            (false, true) => format!("asked the connector of slot {slot} to {action} its stale tables"),
            (false, false) => format!("asked the connector of slot {slot} to {action} {}", names.join(", ")),
        };
        process::run(Kind::Tool, async {
            request_resync(&config, &self.names, self.dismiss).await?;
            Ok(writeln!(std::io::stdout(), "{report}")?)
        })
    }
}
