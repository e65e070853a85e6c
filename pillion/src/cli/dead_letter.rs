//! `pillion dead-letter`: what the connector could not publish, and publishing it after all.

mod found;
mod replay;

use std::io::{BufWriter, Write};

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use pillion_cdc::outbox::DeadLetter;
use serde_json::{Value, json};

use self::found::{Found, LETTERS_MAX, Place, held_bytes_max, locate, read, scan};
use super::cluster::ClusterFlags;
use super::consume::{record_document, write_pretty};
use super::process::{self, Kind};
use super::text::{Table, escaped, instant, write_json};

/// Where the connector sends rows to unless told otherwise.
const DEFAULT_TOPIC: &str = "outbox.dead-letter";

/// The memory of a listed row apart from its text: a JSON object, or the cells of a table being laid out.
const ROW_BYTES: usize = 3 << 10;

/// List, show and replay rows that could not be published
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dead-letter list
  pillion dead-letter show 0:17                       partition 0, offset 17
  pillion dead-letter replay 0:17 --postgres URL --bootstrap H:9092 --column 'payload={\"total\": 100}'

With on.error=dead-letter, the connector writes such rows to the dead-letter topic.
With capture=tables that is <topic.prefix>.dead-letter. Such a change cannot be replayed, because it
could overwrite a newer one: fix the cause, then run `pillion cdc snapshot TABLE --from KEY --to KEY`.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(alias = "ls")]
    List(List),
    Show(Show),
    Replay(replay::Replay),
}

/// List dead letters with the reason for each
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dead-letter list
  pillion dead-letter list --table public.outbox --reason topic --json")]
struct List {
    /// Dead-letter topic (dead.letter.topic)
    #[arg(long, value_name = "TOPIC", default_value = DEFAULT_TOPIC)]
    topic: String,
    /// List only rows of this table
    #[arg(long, value_name = "SCHEMA.TABLE")]
    table: Option<String>,
    /// List only rows whose reason contains this text
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Print one JSON object per line
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Show dead letters in full, including the row
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dead-letter show 0:17 0:18
  pillion dead-letter show 0:17 --json")]
struct Show {
    /// Positions, as `pillion dead-letter list` shows them
    #[arg(required = true, value_name = "PARTITION:OFFSET")]
    places: Vec<Place>,
    /// Dead-letter topic (dead.letter.topic)
    #[arg(long, value_name = "TOPIC", default_value = DEFAULT_TOPIC)]
    topic: String,
    /// Print one JSON object per line
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        match self.command {
            Command::List(list) => process::run(Kind::Tool, list.execute()),
            Command::Show(show) => process::run(Kind::Tool, show.execute()),
            Command::Replay(replay) => replay.execute(),
        }
    }
}

impl List {
    /// Prints the rows sorted by time. Where they do not fit into memory together, each page is sorted by itself.
    async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let (mut page, mut bytes, bytes_max) = (Vec::new(), 0, held_bytes_max());
        let topics = client.admin().list_topics().await?;
        if topics.iter().any(|known| known.name == self.topic) {
            scan(&client, &self.topic, &[], |one| {
                let letter = one.letter();
                if !self.is_wanted(letter.as_ref()) {
                    return Ok(());
                }
                if bytes > bytes_max || page.len() >= LETTERS_MAX {
                    self.print(std::mem::take(&mut page))?;
                    bytes = 0;
                }
                let row = summary(&one, letter.as_ref());
                bytes += ROW_BYTES + 4 * row.to_string().len();
                page.push((one.order(), row));
                Ok(())
            })
            .await?;
        }
        // A table connector's dead letters are in a topic of their own, and an empty list would hide them.
        let mut others = topics.iter().filter(|known| known.name != self.topic && known.name.ends_with(".dead-letter"));
        if let Some(other) = others.next().filter(|_| self.topic == DEFAULT_TOPIC && !self.json) {
            let hint = format!("there is another dead-letter topic. List it with --topic {}", escaped(&other.name));
            let _ = writeln!(std::io::stderr(), "note: {hint}");
        }
        client.shutdown().await;
        self.print(page)
    }

    fn is_wanted(&self, letter: Option<&DeadLetter>) -> bool {
        let Some(letter) = letter else { return self.table.is_none() && self.reason.is_none() };
        self.table.as_ref().is_none_or(|table| *table == letter.table)
            && self.reason.as_ref().is_none_or(|reason| letter.reason.contains(reason.as_str()))
    }

    fn print(&self, mut page: Vec<((i64, Place), Value)>) -> Result<()> {
        page.sort_unstable_by_key(|(order, _)| *order);
        let mut stdout = BufWriter::new(std::io::stdout().lock());
        let mut table = Table::new(["POSITION", "TIME", "TABLE", "LSN", ">ORDINAL", "ID", "REASON"]);
        for ((timestamp_ms, place), row) in page {
            if self.json {
                write_json(&mut stdout, &row)?;
                continue;
            }
            let cell = |name: &str, missing: &str| match &row[name] {
                Value::Null => missing.to_owned(),
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            let [name, lsn, ordinal, reason] = ["table", "commitLsn", "ordinal", "reason"].map(|name| cell(name, "?"));
            table.push([place.to_string(), instant(timestamp_ms), name, lsn, ordinal, cell("id", ""), reason]);
        }
        if !self.json {
            table.write(&mut stdout)?;
        }
        Ok(stdout.flush()?)
    }
}

fn summary(one: &Found, letter: Option<&DeadLetter>) -> Value {
    json!({
        "partition": one.record.partition,
        "offset": one.record.offset,
        "timestamp": one.record.timestamp_ms,
        "table": letter.map(|letter| &letter.table),
        "source": letter.map(|letter| &letter.source),
        "commitLsn": letter.map(|letter| &letter.commit_lsn),
        "ordinal": letter.map(|letter| letter.ordinal),
        "id": one.id(),
        "reason": letter.map(|letter| &letter.reason),
        "truncated": letter.map(|letter| &letter.truncated),
    })
}

impl Show {
    async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let groups = locate(&client, &self.topic, &self.places).await?;
        for group in &groups {
            let found = read(&client, &self.topic, group).await?;
            let mut stdout = BufWriter::new(std::io::stdout().lock());
            for one in &found {
                match self.json {
                    true => {
                        let mut document = record_document(&one.record);
                        let value = one.record.value.as_deref().and_then(|value| serde_json::from_slice(value).ok());
                        document["letter"] = value.unwrap_or(Value::Null);
                        write_json(&mut stdout, &document)?;
                    }
                    false => write_pretty(&mut stdout, &one.record)?,
                }
            }
            stdout.flush()?;
        }
        client.shutdown().await;
        let missing: Vec<String> = self
            .places
            .iter()
            .filter(|place| !groups.iter().any(|group| group.contains(place)))
            .map(ToString::to_string)
            .collect();
        if missing.is_empty() {
            Ok(())
        } else {
            bail!("there is no record at {} of {}", missing.join(", "), self.topic)
        }
    }
}
