//! `pillion dead-letter dismiss`: closes letters without replaying them.

use anyhow::Result;
use clap::Args;
use pillion_cdc::admin::letters::{LetterState, Resolver};
use serde_json::json;

use super::found::{Found, held_bytes_max, read};
use super::selection::SelectionFlags;
use crate::cli::process::{self, Kind};
use crate::cli::report::Report;

/// Mark dead letters as needing no replay
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dead-letter dismiss 0:17
  pillion dead-letter dismiss --all --topic dlq.jobs

A dismissed letter stays in its topic, and can still be replayed by its position.")]
pub(super) struct Dismiss {
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    letters: SelectionFlags,
}

impl Dismiss {
    pub(super) fn execute(self) -> Result<()> {
        let connectors = self.letters.connectors()?;
        process::run(Kind::Tool, async {
            let selection = self.letters.select(&connectors).await?;
            let (client, topic) = (&selection.client, &selection.topic);
            let mut resolver = Resolver::open(client, topic, held_bytes_max()).await?;
            let mut report = Report::new(self.json);
            for group in &selection.groups {
                let mut found = read(client, topic, group).await?;
                resolver.load(&Vec::from_iter(found.iter().map(|one| &one.record))).await?;
                if self.letters.all {
                    found.retain(|one| resolver.state(&one.record) == LetterState::Open && !selection.is_foreign(one));
                }
                resolver.dismiss(&Vec::from_iter(found.iter().map(Found::letter_id))).await?;
                for one in found {
                    let is_replayed = resolver.state(&one.record) == LetterState::Replayed;
                    let done = if is_replayed { "already replayed" } else { "dismissed" };
                    let place = one.place().to_string();
                    report.done(&format!("{done} {place}"), json!({ "place": place, "id": one.id(), "done": done }))?;
                }
            }
            report.finish()
        })
    }
}
