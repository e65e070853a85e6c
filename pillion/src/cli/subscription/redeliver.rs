//! `pillion subscription redeliver`: gives chosen events to one service again.

use std::io::{self, IsTerminal, Write};

use anyhow::{Result, bail, ensure};
use clap::{ArgGroup, Args};
use pillion_cdc::subscription::{
    Choice, EventType, ExpiredTopic, LaterEvents, Plan, Redelivered, Redelivery, TypeCounts, TypeState, event_types,
};
use serde_json::json;

use super::{CommonFlags, only};
use crate::cli::cluster_access::{AccessFlags, with_access};
use crate::cli::confirmation::confirm;
use crate::cli::text::{Table, counted, escaped, instant, time_or_age, write_json};

/// Give chosen events to one service again, also if it has handled them
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("choice").required(true).multiple(true)
        .args(["ids", "keys", "types", "topics", "since", "until", "ignored", "discarded", "undone", "all"])),
    after_help = "\
Examples:
  pillion subscription redeliver billing --id 4bf92f35-77b3-4da6-a3ce-929d0e0e4736
  pillion subscription redeliver billing --ignored --type OrderRefunded
  pillion subscription redeliver billing --type OrderPlaced --since 2d
  pillion subscription redeliver reports --all

An event must match every flag, and any value of a repeated one. The command counts the events,
and asks before it adds them. Each key's events keep their order, and an event that is still
waiting is not added again. Pillion and the workers may keep running."
)]
pub(super) struct Redeliver {
    /// Subscription name
    name: String,
    /// Only the event with this id; can be repeated
    #[arg(long = "id", value_name = "ID")]
    ids: Vec<String>,
    /// Only the events with this key; can be repeated
    #[arg(long = "key", value_name = "KEY", allow_negative_numbers = true)]
    keys: Vec<String>,
    /// Only the events of this type; can be repeated
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,
    /// Only the events of this topic; can be repeated
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Only the events from this time on (UTC unless it has an offset), or of this age, such as 2d
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    since: Option<i64>,
    /// Only the events before this time
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    until: Option<i64>,
    /// Only the events that were ignored for lack of a handler
    #[arg(long)]
    ignored: bool,
    /// Only the events that were discarded; with --ignored, both kinds
    #[arg(long)]
    discarded: bool,
    /// Only the events that their sender has lost in a failover or a restore; other choices omit those
    #[arg(long, conflicts_with_all = ["ignored", "discarded"])]
    undone: bool,
    /// All events that the topics still have
    #[arg(long, conflicts_with_all = ["ids", "keys", "types", "topics", "since", "until", "ignored", "discarded", "undone"])]
    all: bool,
    /// Only count the events
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    access: AccessFlags,
    #[command(flatten)]
    common: CommonFlags,
}

impl Redeliver {
    pub(super) async fn execute(self) -> Result<()> {
        ensure!(
            self.since.zip(self.until).is_none_or(|(since, until)| since < until),
            "--since must be before --until"
        );
        let layers = self.common.layers(Some(&self.name));
        let config = only(with_access(layers, &self.access, &self.common.configuration.process())?)?;
        let choice = self.choice();

        let types = event_types(&config).await?.all;
        let redelivery = Redelivery::prepare(&config, &choice).await?;
        let mut document = json!(redelivery.plan);
        let found: u64 = redelivery.plan.types.iter().map(|counts| counts.events).sum();
        let changes_nothing = found == 0 && redelivery.plan.revived_types.is_empty();
        let is_waiting = redelivery.plan.types.iter().any(|counts| counts.waiting > 0);
        let missing_ids = redelivery.plan.missing_ids.len();
        let is_asking = !self.yes && !self.dry_run && io::stdin().is_terminal();
        if !self.common.json {
            write_plan(&mut io::stdout().lock(), &redelivery.plan)?;
        } else if is_asking {
            write_plan(&mut io::stderr().lock(), &redelivery.plan)?;
        }

        warn_of_missing_handlers(&redelivery.plan, &types)?;

        let outcome = async {
            if self.dry_run || changes_nothing && is_waiting {
                return Ok(Redelivered::default());
            }
            if changes_nothing {
                bail!("no event can be redelivered, so nothing was changed");
            }
            confirm(self.yes)?;
            Ok(redelivery.execute().await?)
        };
        let outcome = Box::pin(outcome).await;

        if self.common.json {
            document["subscription"] = json!(self.name);
            document["redelivered"] = json!(outcome.as_ref().ok().filter(|_| !self.dry_run).map(|done| done.count));
            document["heldKeys"] = json!(outcome.as_ref().ok().map(|done| &done.held_keys));
            write_json(&mut io::stdout().lock(), &document)?;
        } else if let (Ok(Redelivered { count, .. }), false) = (&outcome, self.dry_run) {
            writeln!(io::stdout(), "Redelivered {} to {}.", counted(count, "event"), self.name)?;
        }
        let held_keys = outcome?.held_keys;
        if !held_keys.is_empty() {
            writeln!(
                io::stderr(),
                "Slow handlers were working on these keys, so each may end with an older event: {}. When they have \
                 finished, run the command again with --key for each of them.",
                escaped(&held_keys.join(", "))
            )?;
        }
        ensure!(self.dry_run || missing_ids == 0, "{} could not be found", counted(missing_ids, "named event"));
        Ok(())
    }

    fn choice(&self) -> Choice {
        Choice {
            ids: self.ids.clone(),
            keys: self.keys.clone(),
            types: self.types.clone(),
            topics: self.topics.clone(),
            since_ms: self.since,
            until_ms: self.until,
            is_ignored: self.ignored,
            is_discarded: self.discarded,
            is_undone: self.undone,
            ..Choice::default()
        }
    }
}

/// These events hold up their keys.
fn warn_of_missing_handlers(plan: &Plan, types: &[EventType]) -> io::Result<()> {
    let is_missing =
        |name: &str| types.iter().any(|known| known.name == name && known.state == TypeState::HandlerMissing);
    for TypeCounts { name, events, .. } in
        plan.types.iter().filter(|counts| counts.events > 0 && is_missing(&counts.name))
    {
        writeln!(
            io::stderr(),
            "warning: the workers no longer handle {}, so its {} would hold up their keys until its handler \
             is deployed.",
            escaped(name),
            counted(*events, "event")
        )?;
    }
    Ok(())
}

fn write_plan(out: &mut impl Write, plan: &Plan) -> io::Result<()> {
    let mut table = Table::new(["TYPE", ">EVENTS", ">HANDLED BEFORE", ">STILL WAITING", ">NO HANDLER"]);
    for counts in &plan.types {
        let name = if counts.name.is_empty() { "(other types)" } else { &counts.name };
        let [events, handled, waiting, without_handler] =
            [counts.events, counts.handled_before, counts.waiting, counts.without_handler]
                .map(|count| count.to_string());
        table.push([name.to_owned(), events, handled, waiting, without_handler]);
    }
    if plan.types.is_empty() {
        writeln!(out, "No delivered event matches.")?;
    } else {
        table.write(out)?;
        writeln!(out)?;
    }

    let total = |count: fn(&TypeCounts) -> u64| plan.types.iter().map(count).sum::<u64>();
    for (count, note) in [
        (total(|counts| counts.handled_before), "Handled before, so their handlers will run a second time"),
        (total(|counts| counts.discarded), "Discarded earlier, and now included"),
        (
            total(|counts| counts.unknown),
            "May have been handled before, because pillion does not know their earlier outcome",
        ),
        (total(|counts| counts.waiting), "Still waiting, so they are not added again"),
        (total(|counts| counts.without_handler), "Left out until a running worker has a handler for their type"),
        (plan.unreadable, "Left out because they are damaged or larger than max.record.bytes"),
    ] {
        if count > 0 {
            writeln!(out, "{note}: {}.", counted(count, "event"))?;
        }
    }
    write_later_events(out, &plan.later_events)?;
    if !plan.revived_types.is_empty() {
        writeln!(
            out,
            "The service will stop ignoring these types, whose events then hold up their keys until a worker takes them: {}.",
            escaped(&plan.revived_types.join(", "))
        )?;
    }
    if !plan.missing_ids.is_empty() {
        writeln!(out, "These ids were not found among the chosen events: {}.", escaped(&plan.missing_ids.join(", ")))?;
    }
    write_expired(out, &plan.expired)
}

/// Warns that the chosen events would run after later ones of their keys.
fn write_later_events(out: &mut impl Write, later: &LaterEvents) -> io::Result<()> {
    let found = match (later.handled, later.may_be_more) {
        (0, false) => return Ok(()),
        (0, true) => "Pillion cannot tell whether later events of the same keys were handled".to_owned(),
        (count, may_be_more) => format!(
            "Later events of the same keys were already handled: {}{} ({})",
            if may_be_more { "at least " } else { "" },
            counted(count, "event"),
            escaped(&later.types.join(", "))
        ),
    };
    writeln!(out, "{found}. They do not run again, so the chosen events can overwrite or contradict their results.")
}

/// Says for each topic that a part of its history is gone.
pub(super) fn write_expired(out: &mut impl Write, topics: &[ExpiredTopic]) -> io::Result<()> {
    for ExpiredTopic { topic, complete_since_ms } in topics {
        let rest = complete_since_ms.map(|time| format!(" Events before {} may be missing.", instant(time)));
        writeln!(
            out,
            "The oldest events of {topic} have expired, and cannot be delivered again.{}",
            rest.unwrap_or_default()
        )?;
    }
    Ok(())
}
