//! The table of subscriptions in `pillion status`, and the notes that qualify it.

use std::io::{self, Write};
use std::time::Duration;

use pillion_cdc::subscription::Workers;
use pillion_console::documents::Subscription;

use crate::cli::duration;
use crate::cli::text::{Table, escaped, or_dash};

pub(super) fn write(out: &mut impl Write, subscriptions: &[Subscription]) -> io::Result<()> {
    if subscriptions.is_empty() {
        return Ok(());
    }
    let mut table =
        Table::new(["SUBSCRIPTION", "STATE", ">DELIVERED", ">PENDING", ">FAILING", ">OLDEST", ">IN TOPICS", "WORKERS"]);
    for one in subscriptions {
        table.push([
            one.name.clone(),
            if one.state == "paused" { "failed".to_owned() } else { one.state.clone() },
            one.delivered.to_string(),
            or_dash(one.pending),
            or_dash(one.failing),
            or_dash(one.oldest_age_ms.map(Duration::from_millis).map(duration::text)),
            or_dash(one.in_topics),
            or_dash(one.workers.map(workers_text)),
        ]);
    }
    writeln!(out)?;
    table.write(out)?;
    for note in subscriptions.iter().flat_map(notes) {
        writeln!(out, "{}", escaped(&note))?;
    }
    Ok(())
}

fn workers_text(workers: Workers) -> &'static str {
    match workers.is_running() {
        Some(true) => "running",
        Some(false) => "none running",
        None => "unknown",
    }
}

fn notes(Subscription { name, standby_reason, stale_for_ms, .. }: &Subscription) -> impl Iterator<Item = String> {
    let standby = standby_reason.as_ref().map(|reason| format!("{name} is on standby: {reason}"));
    let stale = stale_for_ms.map(Duration::from_millis).map(duration::text);
    let stale = stale.map(|time| format!("the figures of {name} are stale: its database has not responded for {time}"));
    standby.into_iter().chain(stale)
}
