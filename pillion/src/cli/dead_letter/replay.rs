//! `pillion dead-letter replay`: writes rows to their outbox again, and share groups' records to a topic.

use std::io::Write;

use anyhow::{Result, bail};
use clap::Args;
use pillion_cdc::ConnectorConfig;
use pillion_cdc::admin::letters::{
    Correction, Letter, LetterError, LetterId, LetterState, Outcome, ReplayResult, Resolver,
};
use pillion_trace_context::causes;
use serde_json::json;

use super::found::{Found, Place, held_bytes_max, read};
use super::selection::SelectionFlags;
use crate::cli::process::{self, Kind};
use crate::cli::report::Report;

const TABLE_CHANGE: &str = "a change of a captured table (capture=tables) cannot be replayed, because it could overwrite a \
    newer one. Fix the cause, then publish the row's current state with `pillion cdc snapshot TABLE --from KEY --to KEY`; \
    `pillion dead-letter show PARTITION:OFFSET` prints the key. A snapshot does not repeat a delete";

/// Publish dead letters again, once each and optionally corrected
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dead-letter replay 0:17
  pillion dead-letter replay 0:17 --column 'payload={\"total\": 100}'
  pillion dead-letter replay --all --dry-run
  pillion dead-letter replay 0:3 --topic dlq.jobs --to jobs.retry

Repeating the command is safe, and completes an interrupted replay. An event arrives after newer
ones with its key. The command waits up to five seconds for the connector to publish a row. It
fails if the row becomes a dead letter again. It refuses a row that it knows would fail again, and
judges that by the connector's settings, so give it those.

A connector's row is inserted into its outbox again, and replaces the row with its id, from which
truncated columns are taken. The role needs SELECT, INSERT and DELETE.
A share group's record is produced to its topic again. If other groups read that, --to is required.")]
pub(super) struct Replay {
    /// Replace the key
    #[arg(long, value_name = "TEXT")]
    key: Option<String>,
    /// Replace a row's payload or a record's value
    #[arg(long, value_name = "TEXT")]
    payload: Option<String>,
    /// Produce a share group's record to this topic
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Set a column before the insert, or set it to null if = is omitted; can be repeated
    #[arg(short = 'c', long = "column", value_name = "COLUMN[=VALUE]")]
    columns: Vec<String>,
    /// Replay a letter that was, or may have been, replayed before, or whose event is undone or would fail again
    #[arg(long, conflicts_with = "all")]
    force: bool,
    /// Only report what would be written
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    letters: SelectionFlags,
}

impl Replay {
    pub(super) fn execute(self) -> Result<()> {
        let connectors = self.letters.connectors()?;
        match (&self.letters.topic, connectors.first()) {
            (None, None) => {
                bail!("name the connector with --config or --postgres, or a share group's letters with --topic")
            }
            (None, Some(config)) if config.capture.is_enabled() => bail!(TABLE_CHANGE),
            _ => process::run(Kind::Tool, self.replay_selected(&connectors)),
        }
    }

    async fn replay_selected(&self, connectors: &[ConnectorConfig]) -> Result<()> {
        let selection = self.letters.select(connectors).await?;
        let (client, topic) = (&selection.client, &selection.topic);
        let mut resolver = match self.dry_run {
            true => Resolver::dry_run(client, topic, held_bytes_max()),
            false => Resolver::open(client, topic, held_bytes_max()).await?,
        };
        if let Some(warning) = resolver.warning().filter(|_| !connectors.is_empty()) {
            writeln!(std::io::stderr(), "warning: {warning}")?;
        }
        let mut report = Report::new(self.json);
        for group in &selection.groups {
            let found = read(client, topic, group).await?;
            resolver.load(&Vec::from_iter(found.iter().map(|one| &one.record))).await?;
            let letters = Vec::from_iter(found.iter().map(|one| (one.letter_id(), one.place())));
            for one in found {
                if self.letters.all && (resolver.state(&one.record) != LetterState::Open || selection.is_foreign(&one))
                {
                    continue;
                }
                let place = one.place().to_string();
                match self.replay(&mut resolver, selection.writer(connectors, &one), &one).await {
                    Ok(done) => {
                        let letter = Letter(&one.record);
                        let what = letter.event_id().unwrap_or(letter.group().map_or("a row", |_| "a record"));
                        // After a topic's name, a bare position would read as the new record's.
                        let source = if letter.group().is_some() { "from dead letter" } else { "at" };
                        let line = format!("{done} {what} of {} {source} {place}", letter.origin().unwrap_or(topic));
                        report.done(&line, json!({ "place": place, "id": one.id(), "done": done }))?;
                    }
                    Err(error) => {
                        report.failed(json!({ "place": place }), format!("{place}: {}", causes::text(&error)));
                        if !matches!(error, LetterError::Refused(_) | LetterError::Row(_)) {
                            report_results(&mut resolver, &letters, &mut report).await?;
                            return report.finish();
                        }
                    }
                }
            }
            report_results(&mut resolver, &letters, &mut report).await?;
        }
        report.finish()
    }

    async fn replay(
        &self,
        resolver: &mut Resolver<'_>,
        connector: Option<&ConnectorConfig>,
        one: &Found,
    ) -> Result<&'static str, LetterError> {
        let column = |column: &String| match column.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (column.clone(), None),
        };
        let columns = self.columns.iter().map(column).collect();
        let fix = Correction {
            topic: self.to.clone(),
            key: self.key.clone(),
            payload: self.payload.clone(),
            columns,
            version: None,
        };
        if self.force {
            resolver.ignore_replays(&one.record);
        }
        let outcome = match connector.filter(|_| Letter(&one.record).group().is_none()) {
            Some(_) if one.letter().is_some_and(|letter| letter.row.is_none() && letter.message.is_none()) => {
                return Err(LetterError::Refused(TABLE_CHANGE.into()));
            }
            Some(config) => resolver.replay_row(config, &one.record, &fix).await?,
            None => resolver.replay_record(&one.record, &fix).await?,
        };
        Ok(match outcome {
            Outcome::Wrote => "wrote",
            Outcome::Replaced => "replaced",
            Outcome::WouldWrite => "would write",
            Outcome::AlreadyReplayed => "already replayed",
        })
    }
}

/// Reports the rows that were written, but have not been seen in their topics.
async fn report_results(resolver: &mut Resolver<'_>, letters: &[(LetterId, Place)], report: &mut Report) -> Result<()> {
    let mut results = resolver.results().await;
    let mut unconfirmed = 0;
    for (id, place) in letters {
        match results.remove(id) {
            Some(ReplayResult::FailedAgain { partition, offset, reason }) => {
                let letter = format!("{partition}:{offset}");
                let error = format!("{place}: the event failed again, and is now dead letter {letter}: {reason}");
                report.failed(json!({ "place": place.to_string(), "newPlace": letter }), error);
            }
            Some(ReplayResult::Unconfirmed) => unconfirmed += 1,
            Some(ReplayResult::Published { .. }) | None => {}
        }
    }
    if unconfirmed > 0 {
        writeln!(
            std::io::stderr(),
            "warning: {unconfirmed} of the written events could not be seen in their topics yet. `pillion status` shows \
             whether the connector is running, and whether it waits at one of them"
        )?;
    }
    Ok(())
}
