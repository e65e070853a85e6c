//! `pillion dead-letter replay`: writes rows to their outbox again.

use anyhow::{Context, Result, bail};
use clap::{ArgGroup, Args};
use pillion_cdc::ConnectorConfig;
use pillion_cdc::outbox::{self, DeadLetter};
use serde_json::json;

use super::found::{Found, Place, locate, read};
use crate::cli::cluster::Cluster;
use crate::cli::connectors::ConnectorsFlags;
use crate::cli::process::{self, Kind};
use crate::cli::report::Report;

const TABLE_CHANGE: &str = "a change of a captured table (capture=tables) cannot be replayed, because it could overwrite a \
    newer one. Fix the cause, then publish the row's current state with `pillion cdc snapshot TABLE --from KEY --to KEY`; \
    `pillion dead-letter show` prints the key. A snapshot does not repeat a delete";

/// Insert dead letters into their outbox table again, optionally corrected, so that they are published
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("which").required(true).args(["places", "all"])),
    after_help = "\
Examples:
  pillion dead-letter replay 0:17 --config pillion.toml
  pillion dead-letter replay 0:17 --config pillion.toml --column 'payload={\"total\": 100}'
  pillion dead-letter replay --all --postgres URL --bootstrap H:9092 --dry-run

Each row is inserted in its own transaction with its original id, and replaces a row with that id.
It is published after newer events with the same key. The dead letter stays in its topic, and a
row that is still invalid becomes a new dead letter. The role needs INSERT and DELETE."
)]
pub(super) struct Replay {
    /// Positions, as `pillion dead-letter list` shows them
    #[arg(value_name = "PARTITION:OFFSET")]
    places: Vec<Place>,
    /// Replay every dead letter of this connector
    #[arg(long)]
    all: bool,
    /// Set a column before the insert, or set it to null if = is omitted; can be repeated
    #[arg(short = 'c', long = "column", value_name = "COLUMN[=VALUE]")]
    columns: Vec<String>,
    /// Only report what would be inserted
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    connectors: ConnectorsFlags,
}

impl Replay {
    pub(super) fn execute(self) -> Result<()> {
        if self.connectors.all()?.iter().all(|one| one.config.capture.is_enabled()) {
            bail!(TABLE_CHANGE);
        }
        let one = self.connectors.one_outbox()?;
        process::run(Kind::Tool, async {
            let config = &one.config;
            let client = Cluster::of_connector(config).connect().await?;
            let topic = &config.dead_letter_topic;
            let groups = locate(&client, topic, &self.places).await?;
            if let Some(missing) = self.places.iter().find(|place| !groups.iter().any(|group| group.contains(place))) {
                bail!("there is no record at {missing} of {topic}");
            }
            let own = if self.all { Some(outbox::letters_source(config).await?) } else { None };
            let mut report = Report::new(self.json);
            for group in &groups {
                for one in read(&client, topic, group).await? {
                    let (place, letter) = (one.place().to_string(), one.letter());
                    if own.as_ref().zip(letter.as_ref()).is_some_and(|(own, letter)| letter.source != *own) {
                        continue;
                    }
                    match self.replay(config, &one, letter).await {
                        Ok((done, what)) => {
                            let document = json!({ "place": place, "id": one.id(), "done": done });
                            report.done(&format!("{done} {what}"), document)?;
                        }
                        Err(error) => report.failed(json!({ "place": place }), format!("{place}: {error:#}")),
                    }
                }
            }
            client.shutdown().await;
            report.finish()
        })
    }

    /// What was done, and to what.
    async fn replay(
        &self,
        config: &ConnectorConfig,
        one: &Found,
        letter: Option<DeadLetter>,
    ) -> Result<(&'static str, String)> {
        let mut letter = letter.context("the record is not a dead letter of the connector")?;
        if letter.row.is_none() && letter.message.is_none() {
            bail!(TABLE_CHANGE);
        }
        for column in &self.columns {
            let (name, value) = column.split_once('=').map_or((&**column, None), |(name, value)| (name, Some(value)));
            letter.mend(name, value)?;
        }
        let what = format!("{} of {} at {}", one.id().unwrap_or_else(|| "a row".to_owned()), letter.table, one.place());
        if self.dry_run {
            return Ok(("would write", what));
        }
        let replaced = outbox::write_back(config, &letter).await?;
        Ok((if replaced { "replaced" } else { "wrote" }, what))
    }
}
