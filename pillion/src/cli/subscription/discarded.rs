//! `pillion subscription discarded`.

use std::io::Write;

use anyhow::Result;
use clap::Args;
use pillion_cdc::subscription::discards;
use pillion_console::problems::commands;
use serde_json::json;

use super::CommonFlags;
use crate::cli::text::{Table, counted, instant, or_dash, write_json};

/// List the events that a handler or an operator has discarded, the newest first
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion subscription discarded billing

An event is listed until it is redelivered, or for `deduplicate.retention.ms`.")]
pub(super) struct Discarded {
    /// Subscription name
    name: String,
    /// List at most this many events
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
    #[command(flatten)]
    common: CommonFlags,
}

impl Discarded {
    pub(super) async fn execute(self) -> Result<()> {
        let Self { name, limit, common } = self;
        let discards = discards(&common.one(&name)?, limit).await?;
        let mut stdout = std::io::stdout().lock();
        if common.json {
            return Ok(write_json(&mut stdout, &json!(discards))?);
        }
        if discards.discarded == 0 {
            let omitted = "the list omits expired discards, and those made with pillion 0.5.0 or earlier";
            return Ok(writeln!(stdout, "no discarded event is listed; {omitted}")?);
        }
        let mut table = Table::new(["DISCARDED", "TOPIC", "KEY", "TYPE", "ID", "REASON"]);
        for event in discards.discarded_events {
            let [key, id, reason] = [event.key, event.id, event.reason].map(or_dash);
            table.push([instant(event.discarded_at_ms), event.topic, key, event.event_type, id, reason]);
        }
        table.write(&mut stdout)?;
        writeln!(stdout, "\n{}", counted(discards.discarded, "discarded event"))?;
        let advice = format!(
            "Get them back with `pillion subscription redeliver {name} --discarded`. Add --id or --type to choose some."
        );
        Ok(writeln!(std::io::stderr(), "{}", commands::with_files(&advice))?)
    }
}
