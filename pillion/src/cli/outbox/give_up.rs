//! `pillion outbox give-up`: lets a connector continue after a row that it cannot publish.

use anyhow::{Result, bail};
use clap::Args;
use pillion_cdc::OnError;
use pillion_cdc::admin::give_up::{give_up, has_row};
use serde_json::json;

use crate::cli::connectors::ConnectorsFlags;
use crate::cli::dead_letter::held_bytes_max;
use crate::cli::process::{self, Kind};
use crate::cli::report::Report;

/// Give up the event at which a connector waits, so that the later events continue
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion outbox give-up 0b9f6c52-7d3e-4c1a-9a55-3f1e8d2c7b10

`pillion status` shows the id. The event becomes a dismissed dead letter, and its row stays in the outbox. To publish the
event in its place instead, correct the row with UPDATE.")]
pub(super) struct GiveUp {
    /// The event's id
    id: String,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    connectors: ConnectorsFlags,
}

impl GiveUp {
    pub(super) fn execute(self) -> Result<()> {
        let mut candidates = self.connectors.all()?;
        candidates.retain(|one| !one.config.capture.is_enabled());
        process::run(Kind::Tool, async {
            let mut owners = Vec::new();
            for one in &candidates {
                // With on.error=stop, a connector also waits at a row that has been deleted.
                let may_lack_row = candidates.len() == 1 && one.config.on_error == OnError::Stop;
                if may_lack_row || has_row(&one.config, &self.id).await? {
                    owners.push(one);
                }
            }
            let config = match owners[..] {
                [one] => &one.config,
                [] => bail!("no outbox has a row with the id {:?}. `pillion status` shows the id", self.id),
                _ => bail!("several outboxes have a row with this id. Choose one with --connector"),
            };
            eprintln!("waiting for the connector's next attempt, which can take half a minute");
            let place = give_up(config, &self.id, held_bytes_max()).await?;
            let mut report = Report::new(self.json);
            let summary = format!("gave up the event; it is the dismissed dead letter {place}");
            report.done(&summary, json!({ "id": self.id, "place": place }))?;
            report.finish()
        })
    }
}
