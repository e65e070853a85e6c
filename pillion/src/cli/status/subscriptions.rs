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
        let is_stale = one.stale_for_ms.is_some();
        table.push([
            one.name.clone(),
            state_text(&one.state, one.workers, is_stale),
            one.delivered.to_string(),
            or_dash(one.pending),
            or_dash(one.failing),
            or_dash(one.oldest_age_ms.map(Duration::from_millis).map(duration::text)),
            or_dash(one.in_topics),
            or_dash(one.workers.map(|workers| if is_stale { "unknown" } else { workers_text(workers) })),
        ]);
    }
    writeln!(out)?;
    table.write(out)?;
    for note in subscriptions.iter().flat_map(notes) {
        writeln!(out, "{}", escaped(&note))?;
    }
    Ok(())
}

/// The state as `subscriptionState` in the console's `format.js` words it.
fn state_text(state: &str, workers: Option<Workers>, is_stale: bool) -> String {
    let lacks_worker = workers.and_then(Workers::is_running) == Some(false);
    match state {
        "paused" => "failed".to_owned(),
        "waiting" => state.to_owned(),
        _ if is_stale => "stale".to_owned(),
        "delivering" if lacks_worker => "no worker".to_owned(),
        _ if lacks_worker => format!("{state}, no worker"),
        _ => state.to_owned(),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_is_not_called_delivering_without_a_worker_or_a_current_reading() {
        assert_eq!(state_text("delivering", Some(Workers::Running), false), "delivering");
        assert_eq!(state_text("delivering", Some(Workers::Unknown), false), "delivering");
        assert_eq!(state_text("delivering", Some(Workers::Stopped), false), "no worker");
        assert_eq!(state_text("full", Some(Workers::NeverStarted), false), "full, no worker");
        assert_eq!(state_text("delivering", Some(Workers::Running), true), "stale");
        assert_eq!(state_text("paused", Some(Workers::Stopped), true), "failed");
    }
}
