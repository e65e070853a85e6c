//! `pillion dead-letter`: the rows that a connector could not publish, and the records that a share group gave up on.

mod dismiss;
mod found;
mod location;
mod replay;
mod selection;

pub(super) use self::found::held_bytes_max;

use std::io::{BufWriter, Write};

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use pillion_cdc::ConnectorConfig;
use pillion_cdc::admin::dead_letter::DeadLetter;
use pillion_cdc::admin::health::Health;
use pillion_cdc::admin::letters::{Letter, LetterError, LetterId, States, count};
use pillion_client::Client;
use serde_json::{Value, json};

use self::found::{Found, LETTERS_MAX, Place, locate, read, scan};
use self::location::{Location, LocationFlags};
use super::consume::{record_document, write_pretty};
use super::process::{self, Kind};
use super::text::{Table, escaped, instant, write_json};

/// Where the connector sends rows to unless told otherwise.
pub(super) const DEFAULT_TOPIC: &str = "outbox.dead-letter";

/// The memory of a listed row apart from its text: a JSON object, or the cells of a table being laid out.
const ROW_BYTES: usize = 3 << 10;

/// A listed letter: its order, its identity and its JSON.
type Row = ((i64, Place), LetterId, Value);

/// List, replay and dismiss the dead letters of connectors and share groups
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dead-letter list
  pillion dead-letter show 0:17               partition 0, offset 17
  pillion dead-letter replay 0:17 --column 'payload={\"total\": 100}'
  pillion dead-letter dismiss 0:18
  pillion dead-letter list --topic dlq.jobs   a share group's

A dead letter is open until it is replayed or dismissed.
A connector writes an event that can be neither published nor corrected to the dead-letter topic.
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
    Dismiss(dismiss::Dismiss),
}

/// List dead letters with the state and the reason of each
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dead-letter list
  pillion dead-letter list --state open
  pillion dead-letter list --table public.outbox --reason topic --json")]
struct List {
    /// List only rows of this table
    #[arg(long, value_name = "SCHEMA.TABLE")]
    table: Option<String>,
    /// List only rows whose reason contains this text
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// List only letters in this state
    #[arg(long, value_parser = ["open", "replayed", "dismissed"])]
    state: Option<String>,
    /// Print one JSON object per line
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    location: LocationFlags,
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
    /// Print one JSON object per line
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    location: LocationFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        match self.command {
            Command::List(list) => process::run(Kind::Tool, list.execute()),
            Command::Show(show) => process::run(Kind::Tool, show.execute()),
            Command::Replay(replay) => replay.execute(),
            Command::Dismiss(dismiss) => dismiss.execute(),
        }
    }
}

impl List {
    /// Prints the rows sorted by time. Where they do not fit into memory together, each page is sorted by itself.
    async fn execute(self) -> Result<()> {
        let Location { client, topic, owner } = self.location.connect().await?;
        let mut states = StateReader { client: &client, topic: &topic, is_denied: false };
        let (mut page, mut bytes, bytes_max) = (Vec::new(), 0, held_bytes_max());
        let topics = client.admin().list_topics().await?;
        let mut foreign = 0_u64;
        // Unlike the listing, this fails for a topic that the ACLs hide.
        let described = client.admin().topic_operations(&topic).await;
        if described.with_context(|| format!("the dead letters in {topic} cannot be listed"))?.is_some() {
            scan(&client, &topic, &[], async |one| {
                if owner.as_ref().is_some_and(|owner| !owner.owns(Letter(&one.record).source())) {
                    foreign += 1;
                    return Ok(());
                }
                let row = summary(&one, one.letter().as_ref());
                if !self.is_wanted(&row) {
                    return Ok(());
                }
                if bytes > bytes_max || page.len() >= LETTERS_MAX {
                    let full = self.with_states(std::mem::take(&mut page), &mut states).await?;
                    if !full.is_empty() {
                        self.print(full)?;
                    }
                    bytes = 0;
                }
                bytes += ROW_BYTES + 4 * row.to_string().len();
                page.push((one.order(), one.letter_id(), row));
                Ok(())
            })
            .await?;
        }
        let page = self.with_states(page, &mut states).await?;
        if foreign > 0 {
            let _ = writeln!(
                std::io::stderr(),
                "note: other connectors have {foreign} more. List them without --connector"
            );
        }
        // Table connectors and share groups have topics of their own, and an empty list would hide them.
        let has_letters =
            |name: &str| name.starts_with("dlq.") || name.ends_with(".dead-letter") && !name.starts_with("__");
        let mut others = topics.iter().filter(|known| known.name != topic && has_letters(&known.name));
        if let Some(other) = others.next().filter(|_| topic == DEFAULT_TOPIC && !self.json) {
            let hint = format!("there is another dead-letter topic. List it with --topic {}", escaped(&other.name));
            let _ = writeln!(std::io::stderr(), "note: {hint}");
        }
        client.shutdown().await;
        self.print(page)
    }

    /// Adds each row's state, and applies `--state`.
    async fn with_states(&self, mut page: Vec<Row>, reader: &mut StateReader<'_>) -> Result<Vec<Row>> {
        let ids = page.iter().map(|(_, id, _)| *id).collect();
        let states = match self.state {
            Some(_) => Some(States::read(reader.client, reader.topic, ids).await?),
            None => reader.read(ids).await?,
        };
        page.retain_mut(|(_, id, row)| {
            row["state"] = json!(states.as_ref().map(|states| states.get(*id)));
            self.state.as_ref().is_none_or(|state| row["state"] == *state)
        });
        Ok(page)
    }

    fn is_wanted(&self, row: &Value) -> bool {
        self.table.as_ref().is_none_or(|table| row["table"] == *table)
            && self.reason.as_ref().is_none_or(|part| row["reason"].as_str().is_some_and(|text| text.contains(part)))
    }

    fn print(&self, mut page: Vec<Row>) -> Result<()> {
        page.sort_unstable_by_key(|(order, ..)| *order);
        let mut stdout = BufWriter::new(std::io::stdout().lock());
        let ([first, second, third], origin) = match page.iter().any(|(.., row)| row["group"].is_string()) {
            true => (["TOPIC", "GROUP", ">DELIVERIES"], ["topic", "group", "deliveries"]),
            false => (["TABLE", "LSN", ">ORDINAL"], ["table", "commitLsn", "ordinal"]),
        };
        let mut table = Table::new(["POSITION", "TIME", first, second, third, "ID", "STATE", "KEY", "REASON"]);
        for ((timestamp_ms, place), _, row) in page {
            if self.json {
                write_json(&mut stdout, &row)?;
                continue;
            }
            let cell = |name: &str, missing: &str| match &row[name] {
                Value::Null => missing.to_owned(),
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            let [first, second, third] = origin.map(|name| cell(name, "?"));
            let (id, state, reason) = (cell("id", ""), cell("state", "?"), cell("reason", "?"));
            let key = cell("key", "").chars().take(64).collect();
            table.push([place.to_string(), instant(timestamp_ms), first, second, third, id, state, key, reason]);
        }
        if !self.json {
            table.write(&mut stdout)?;
        }
        Ok(stdout.flush()?)
    }
}

/// The number of a connector's open letters, if it can be known. It then takes other connectors' letters out of `health`.
pub(super) async fn open_letters(config: &ConnectorConfig, health: &mut Health) -> Option<u64> {
    let cluster = health.cluster.as_mut().ok()?;
    if cluster.dead_letters == 0 {
        return Some(0);
    }
    let own = count(config, &[]).await.ok()?;
    cluster.dead_letters = own.total;
    Some(own.open)
}

/// Reads states for a user who may not be allowed to.
struct StateReader<'a> {
    client: &'a Client,
    topic: &'a str,
    is_denied: bool,
}

impl StateReader<'_> {
    /// `None`, with one note, for a user who may read only the letters.
    async fn read(&mut self, ids: Vec<LetterId>) -> Result<Option<States>> {
        if self.is_denied {
            return Ok(None);
        }
        match States::read(self.client, self.topic, ids).await {
            Err(LetterError::Forbidden(reason)) => {
                self.is_denied = true;
                Ok(writeln!(std::io::stderr(), "note: {reason}").map(|()| None)?)
            }
            read => Ok(Some(read?)),
        }
    }
}

fn summary(one: &Found, letter: Option<&DeadLetter>) -> Value {
    let headers = Letter(&one.record);
    json!({
        "partition": one.record.partition,
        "offset": one.record.offset,
        "timestamp": one.record.timestamp_ms,
        "table": letter.map(|letter| &letter.table),
        "source": letter.map(|letter| &letter.source),
        "commitLsn": letter.map(|letter| &letter.commit_lsn),
        "ordinal": letter.map(|letter| letter.ordinal),
        "id": one.id(),
        "key": one.record.key.as_deref().map(String::from_utf8_lossy),
        "state": null,
        "group": headers.group(),
        "topic": headers.share("topic"),
        "deliveries": headers.share("delivery.count").and_then(|count| count.parse::<u32>().ok()),
        "reason": headers.reason().or(letter.map(|letter| letter.reason.as_str())),
        "truncated": letter.map(|letter| &letter.truncated),
    })
}

impl Show {
    async fn execute(self) -> Result<()> {
        let Location { client, topic, .. } = self.location.connect().await?;
        let groups = locate(&client, &topic, &self.places).await?;
        let mut reader = StateReader { client: &client, topic: &topic, is_denied: false };
        for group in &groups {
            let found = read(&client, &topic, group).await?;
            let states = reader.read(found.iter().map(Found::letter_id).collect()).await?;
            let mut stdout = BufWriter::new(std::io::stdout().lock());
            for one in &found {
                let state = states.as_ref().map(|states| states.of(&one.record).name());
                match self.json {
                    true => {
                        let mut document = record_document(&one.record);
                        let value = one.record.value.as_deref().and_then(|value| serde_json::from_slice(value).ok());
                        document["letter"] = value.unwrap_or(Value::Null);
                        document["state"] = json!(state);
                        write_json(&mut stdout, &document)?;
                    }
                    false => {
                        write_pretty(&mut stdout, &one.record)?;
                        writeln!(stdout, "state: {}", state.unwrap_or("?"))?;
                    }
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
        if missing.is_empty() { Ok(()) } else { bail!("there is no record at {} of {topic}", missing.join(", ")) }
    }
}
