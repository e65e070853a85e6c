//! `pillion subscription failing`, `retry` and `discard`.

use std::io::Write;

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args};
use pillion_cdc::subscription::{Affected, Selection, discard, discard_held, queue, release_held, retry};
use pillion_console::problems::commands;
use serde_json::json;

use super::CommonFlags;
use crate::cli::text::{Table, counted, escaped, or_dash, write_json};

/// The most events that a retry or a discard lists.
const LISTED_MAX: u32 = 1000;

/// List the events whose handler fails, those with the longest backlog first
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion subscription failing billing

BACKLOG is the number of later events with the same key, which wait for the failing one.")]
pub(super) struct Failing {
    /// Subscription name
    name: String,
    /// List at most this many events
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
    #[command(flatten)]
    common: CommonFlags,
}

/// Let the workers take failing or postponed events now, without waiting for their delay
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion subscription retry billing --all
  pillion subscription retry billing --key 42
  pillion subscription retry billing --postponed --type InvoiceDue")]
#[command(mut_group("selection", |group| group.arg("postponed")))]
pub(super) struct Retry {
    #[command(flatten)]
    events: EventFlags,
    /// All postponed events; this also ends the pauses of types
    #[arg(long)]
    postponed: bool,
    /// With --postponed, only this event type
    #[arg(long = "type", value_name = "TYPE", conflicts_with_all = ["seq", "key", "all", "held"])]
    event_type: Option<String>,
}

/// Delete events from the table, so that the later events of their keys are handled
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion subscription discard billing --seq 1207
  pillion subscription discard billing --key 42 --with-backlog

A discarded event is not handled. While its topic has it, `pillion subscription redeliver NAME
--discarded` gets it back.")]
pub(super) struct Discard {
    #[command(flatten)]
    events: EventFlags,
    /// Also discard the later events of the key
    #[arg(long, conflicts_with_all = ["seq", "all", "held"])]
    with_backlog: bool,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("selection").required(true).args(["seq", "key", "all", "held"])))]
struct EventFlags {
    /// Subscription name
    name: String,
    /// The event with this number, even if no failure is recorded; can be repeated
    #[arg(long, value_name = "N", value_delimiter = ',')]
    seq: Vec<i64>,
    /// The failing and postponed events with this key
    #[arg(long)]
    key: Option<String>,
    /// All failing events
    #[arg(long)]
    all: bool,
    /// The events that are held because `pillion restore --at` has removed them from their topics
    #[arg(long)]
    held: bool,
    #[command(flatten)]
    common: CommonFlags,
}

impl Failing {
    pub(super) async fn execute(self) -> Result<()> {
        let queue = queue(&self.common.one(&self.name)?, self.limit).await?;
        let mut stdout = std::io::stdout().lock();
        if self.common.json {
            return Ok(write_json(&mut stdout, &json!(queue))?);
        }
        if queue.failing == 0 {
            let oldest = queue.blocker().map(|oldest| format!("; {oldest}")).unwrap_or_default();
            return Ok(writeln!(stdout, "no event is failing{}", escaped(&oldest))?);
        }
        let first = queue.failing_events.first().map(|event| event.seq);
        let mut table = Table::new([">SEQ", "TOPIC", "KEY", "TYPE", ">ATTEMPTS", ">RETRY IN", ">BACKLOG", "ERROR"]);
        for event in queue.failing_events {
            let [key, kind, error] = [event.key, event.event_type, event.error].map(or_dash);
            let (seq, attempts, backlog) =
                (event.seq.to_string(), event.attempts.to_string(), event.backlog.to_string());
            table.push([
                seq,
                event.topic,
                key,
                kind,
                attempts,
                format!("{} s", event.retry_in_ms / 1000),
                backlog,
                error,
            ]);
        }
        table.write(&mut stdout)?;
        writeln!(stdout, "\n{} failing, of {} pending", queue.failing, queue.pending)?;
        if let Some(seq) = first {
            let name = &self.name;
            let advice = format!(
                "Retry them with `pillion subscription retry {name} --all`, or give the first one up with \
                 `pillion subscription discard {name} --seq {seq}`."
            );
            writeln!(std::io::stderr(), "{}", commands::with_files(&advice))?;
        }
        Ok(())
    }
}

impl Retry {
    pub(super) async fn execute(self) -> Result<()> {
        let Self { events, postponed, event_type } = self;
        if events.held {
            return events.report_held("released", release_held(&events.common.one(&events.name)?).await?);
        }
        let selection =
            if postponed { Selection::Postponed { event_type, key: None } } else { events.selection(false) };
        let affected = retry(&events.common.one(&events.name)?, &selection, LISTED_MAX).await?;
        let is_paused = affected.events.iter().any(|event| event.postponement().is_some());
        events.report("retried", affected)?;
        if is_paused {
            let command = format!("`pillion subscription retry {} --postponed`", events.name);
            let advice = format!("Some of these events have a paused type. To end all pauses, run {command}.");
            writeln!(std::io::stderr(), "{}", commands::with_files(&advice))?;
        }
        Ok(())
    }
}

impl Discard {
    pub(super) async fn execute(self) -> Result<()> {
        let Self { events, with_backlog } = self;
        if events.held {
            return events.report_held("discarded", discard_held(&events.common.one(&events.name)?).await?);
        }
        events.report(
            "discarded",
            discard(&events.common.one(&events.name)?, &events.selection(with_backlog), LISTED_MAX).await?,
        )
    }
}

impl EventFlags {
    fn selection(&self, with_backlog: bool) -> Selection {
        match self.key.clone() {
            Some(key) if with_backlog => Selection::KeyWithBacklog(key),
            Some(key) => Selection::Key(key),
            None if self.all => Selection::Failing,
            None => Selection::Events(self.seq.clone()),
        }
    }

    fn report_held(&self, verb: &str, count: u64) -> Result<()> {
        let mut stdout = std::io::stdout().lock();
        match self.common.json {
            true => Ok(write_json(&mut stdout, &json!({ "count": count, "events": [] }))?),
            false => Ok(writeln!(stdout, "{verb} {}", counted(count, "held event"))?),
        }
    }

    fn report(&self, verb: &str, affected: Affected) -> Result<()> {
        let name = &self.name;
        let is_done = affected.count > 0 || self.seq.is_empty() && self.key.is_none();
        if let Some(holder) = &affected.holder {
            ensure!(is_done, "no such event is waiting: {holder}");
        }
        ensure!(
            is_done,
            "no such event is waiting; `pillion subscription failing {name}` lists them. To end a type's pause, run \
             `pillion subscription retry {name} --postponed`"
        );
        let mut stdout = std::io::stdout().lock();
        if self.common.json {
            return Ok(write_json(&mut stdout, &json!(affected))?);
        }
        for event_type in &affected.resumed_types {
            writeln!(stdout, "ended the pause of {}", escaped(event_type))?;
        }
        writeln!(stdout, "{verb} {}", counted(affected.count, "event"))?;
        let mut table = Table::new([">SEQ", "TOPIC", ">PARTITION", ">OFFSET", "KEY", "ID"]);
        for event in affected.events {
            let [seq, partition, offset] = [event.seq, event.partition.into(), event.offset].map(|it| it.to_string());
            table.push([seq, event.topic, partition, offset, or_dash(event.key), or_dash(event.id)]);
        }
        if affected.count > 0 {
            table.write(&mut stdout)?;
        }
        Ok(())
    }
}
