//! A look as a person reads it.

use std::io::{self, Write};
use std::time::{Duration, SystemTime};

use pillion_console::documents::{Backups, TableSnapshot};
use pillion_console::problems::{SUBSCRIPTION_PREFIX, Severity, Subject};

use super::console::{CapturedTables, Overview};
use super::look::{Connector, Look, Topic};
use super::rates::Rates;
use crate::cli::duration;
use crate::cli::group::GroupLag;
use crate::cli::text::{Table, counted, escaped, instant, is_hidden_topic, or_dash, size};

/// Topics and groups shown, unless all are asked for.
const ROWS_MAX: usize = 15;
/// The delay from which a recurring event's run is marked, as in the console.
const OVERDUE: Duration = Duration::from_secs(60);

/// Writes it.
pub(super) fn write(out: &mut impl Write, look: &Look, rates: &Rates, is_all: bool) -> io::Result<()> {
    write_cluster(out, look, rates)?;
    let limit = if is_all { usize::MAX } else { ROWS_MAX };
    write_topics(out, look, rates, limit, is_all)?;
    write_groups(out, look, rates, limit, is_all)?;
    write_connectors(out, look, rates)?;
    write_captured_tables(out, look, limit)?;
    if let Some(console) = &look.console {
        write_schedules(out, console)?;
        write_recurring_events(out, console)?;
        super::subscriptions::write(out, &console.subscriptions)?;
        super::event_types::write(out, &console.subscriptions)?;
        if let Some(Backups { destination: Some(url), newest_ms, .. }) = &console.backups {
            writeln!(out, "\nlast backup to {}: {}", escaped(url), newest_ms.map_or("none".to_owned(), instant))?;
        }
    }
    super::problems::write(out, &look.problems)?;
    match &look.console {
        None => {
            writeln!(out, "\nstalls and the broker's problems are unknown, because no console responds to this user")
        }
        Some(_) if !look.problems.is_empty() => Ok(()),
        Some(console) if console.is_checking => {
            writeln!(out, "\npillion has just started, and is still checking for problems")
        }
        Some(_) => writeln!(out, "\nno problems"),
    }
}

fn write_cluster(out: &mut impl Write, look: &Look, rates: &Rates) -> io::Result<()> {
    let cluster = &look.cluster;
    let addresses: Vec<String> =
        cluster.brokers.iter().map(|broker| format!("{} at {}:{}", broker.id, broker.host, broker.port)).collect();
    let controller = or_dash(cluster.controller);
    writeln!(
        out,
        "cluster {}  controller {controller}  brokers: {}",
        escaped(&cluster.cluster_id),
        escaped(&addresses.join(", "))
    )?;
    if let Some(console) = &look.console {
        writeln!(out, "{}", process_line(console, rates))?;
    }
    for (broker, directories) in &look.directories {
        match directories {
            Ok(directories) => {
                for directory in directories {
                    let logs: u64 = directory.partitions.iter().map(|(_, _, bytes)| bytes).sum();
                    let disk = match (directory.usable_bytes, directory.total_bytes) {
                        (Some(free), Some(total)) => format!(", {} free of {}", size(free), size(total)),
                        _ => String::new(),
                    };
                    writeln!(
                        out,
                        "disk of broker {broker}  {}: {} of logs{disk}",
                        escaped(&directory.path),
                        size(logs)
                    )?;
                }
            }
            Err(reason) => writeln!(out, "disk of broker {broker}  unknown: {}", escaped(reason))?,
        }
    }
    Ok(())
}

fn process_line(console: &Overview, rates: &Rates) -> String {
    let mut parts = vec![format!("pillion {}", escaped(&console.version))];
    if let Some(process) = &console.process {
        parts.push(format!("up {}", duration::text(elapsed_since(process.started_ms))));
        parts.push(format!("memory {}", size(process.resident_bytes)));
    }
    parts.extend(rates.cpu.map(|cpu| format!("{:.0} % CPU", cpu * 100.0)));
    if let Some(broker) = &console.broker {
        parts.push(counted(broker.connections, "connection"));
    }
    if let Some((received, sent)) = rates.network {
        parts.push(format!("in {}/s, out {}/s", size(received as u64), size(sent as u64)));
    }
    if let Some(offline) = console.broker.as_ref().map(|broker| broker.offline_partitions).filter(|count| *count > 0) {
        parts.push(format!("{offline} PARTITIONS OFFLINE"));
    }
    parts.join("  ")
}

fn elapsed_since(epoch_ms: i64) -> Duration {
    let then = SystemTime::UNIX_EPOCH + Duration::from_millis(u64::try_from(epoch_ms).unwrap_or(0));
    then.elapsed().unwrap_or_default()
}

fn write_topics(out: &mut impl Write, look: &Look, rates: &Rates, limit: usize, is_all: bool) -> io::Result<()> {
    let rate = |topic: &Topic| rates.appended.get(&topic.name).copied().unwrap_or(0.0);
    let is_hidden =
        |topic: &&Topic| if is_all { topic.is_internal } else { is_hidden_topic(&topic.name, topic.is_internal) };
    let (hidden, mut topics): (Vec<&Topic>, Vec<&Topic>) = look.topics.iter().partition(is_hidden);
    let own: u64 = hidden.iter().map(|topic| topic.bytes).sum();
    // An empty `sum` would be printed as -0.
    let total = topics.iter().fold(0.0, |total, topic| total + rate(topic));
    writeln!(out, "\n{}, {total:.0} offsets/s; internal topics use {}", counted(topics.len(), "topic"), size(own))?;
    if topics.is_empty() {
        return Ok(());
    }
    let busiest = |one: &&Topic, other: &&Topic| {
        rate(other).total_cmp(&rate(one)).then(other.bytes.cmp(&one.bytes)).then(one.name.cmp(&other.name))
    };
    topics.sort_by(busiest);
    let mut table = Table::new(["TOPIC", ">PARTITIONS", ">OFFSETS", ">OFFSETS/S", ">SIZE"]);
    for topic in topics.iter().take(limit) {
        let (records, rate) = match &topic.problem {
            Some(_) => ("?".to_owned(), "?".to_owned()),
            None => (topic.records.to_string(), format!("{:.0}", rate(topic))),
        };
        table.push([topic.name.clone(), topic.partitions.to_string(), records, rate, size(topic.bytes)]);
    }
    table.write(out)?;
    write_rest(out, topics.len(), limit, 0)
}

fn write_groups(out: &mut impl Write, look: &Look, rates: &Rates, limit: usize, is_all: bool) -> io::Result<()> {
    // A subscription that has a row of its own does not appear a second time as its internal group.
    let has_own_row =
        |name: &str| look.console.iter().flat_map(|console| &console.subscriptions).any(|one| one.name == name);
    let is_shown =
        |lag: &&GroupLag| is_all || !lag.group.group_id.strip_prefix(SUBSCRIPTION_PREFIX).is_some_and(has_own_row);
    let mut groups: Vec<&GroupLag> = look.groups.iter().filter(is_shown).collect();
    writeln!(out, "\n{}", counted(groups.len() + look.groups_left_out, "group"))?;
    if groups.is_empty() {
        return Ok(());
    }
    groups.sort_by_key(|lag| std::cmp::Reverse(lag.total()));
    let mut table = Table::new(["GROUP", "STATE", ">MEMBERS", ">LAG", ">OFFSETS/S"]);
    for lag in groups.iter().take(limit) {
        let group = &lag.group;
        let members = if lag.are_members_hidden { "?".to_owned() } else { group.members.len().to_string() };
        let read = rates.read.get(&group.group_id).map(|rate| format!("{rate:.0}"));
        let state = if group.group_id.starts_with(SUBSCRIPTION_PREFIX) { "internal" } else { &group.state };
        table.push([group.group_id.clone(), state.to_owned(), members, lag.total().to_string(), or_dash(read)]);
    }
    table.write(out)?;
    write_rest(out, groups.len(), limit, look.groups_left_out)
}

fn write_rest(out: &mut impl Write, count: usize, limit: usize, left_out: usize) -> io::Result<()> {
    let hidden = count.saturating_sub(limit);
    if hidden > 0 {
        writeln!(out, "and {hidden} more; --all shows them")?;
    }
    if left_out > 0 {
        writeln!(out, "and {left_out} more that were not queried")?;
    }
    Ok(())
}

fn write_connectors(out: &mut impl Write, look: &Look, rates: &Rates) -> io::Result<()> {
    let reported = look.console.iter().flat_map(|console| &console.connectors).filter(|_| look.connectors.is_empty());
    if look.connectors.is_empty() && look.console.is_none() {
        return writeln!(
            out,
            "\nconnectors are unknown, because no console responds; pass --config, --postgres or --console"
        );
    }
    if look.connectors.is_empty() && reported.clone().next().is_none() {
        return Ok(());
    }
    writeln!(out)?;
    let mut table = Table::new([
        "CONNECTOR",
        "STATE",
        "SLOT",
        ">LAG",
        ">LAG TIME",
        ">RETAINED WAL",
        "WAL STATUS",
        ">ROWS/S",
        ">DEAD LETTERS",
    ]);
    for connector in &look.connectors {
        table.push(connector_row(connector, look, rates));
    }
    for it in reported {
        let [lag, retained] = [it.lag_bytes, it.retained_bytes].map(|bytes| or_dash(bytes.map(size)));
        let (rate, dash) = (or_dash(rates.published.get(&it.name).map(|rate| format!("{rate:.0}"))), || "-".to_owned());
        table.push([
            it.name.clone(),
            marked(it.shown_state(), &it.name, look),
            it.slot_name.clone(),
            lag,
            or_dash(it.lag_ms.map(Duration::from_millis).map(duration::text)),
            retained,
            dash(),
            rate,
            dash(),
        ]);
    }
    table.write(out)
}

fn connector_row(connector: &Connector, look: &Look, rates: &Rates) -> [String; 9] {
    let known = look.in_console(&connector.name, &connector.config);
    let health = connector.health.as_ref().ok();
    let slot = health.and_then(|health| health.slot.as_ref());
    let polling = health.and_then(|health| health.polling.as_ref());
    let polls = polling.map(|polling| if polling.holder.is_some() { "polling" } else { "not running" });
    let state = match (known, health, slot) {
        (Some(known), ..) => marked(known.shown_state(), &known.name, look),
        (None, None, _) => "unknown".to_owned(),
        (None, Some(_), None) => polls.unwrap_or("no slot").to_owned(),
        (None, Some(_), Some(slot)) if slot.is_lost => "slot lost".to_owned(),
        (None, Some(_), Some(slot)) if slot.holder.is_none() => "not running".to_owned(),
        (None, ..) if look.problems.iter().any(|it| it.subject == Subject::named("connector", &connector.name)) => {
            "connected".to_owned()
        }
        (None, ..) => "streaming".to_owned(),
    };
    let letters = health.and_then(|health| health.cluster.as_ref().ok()).map(|cluster| cluster.dead_letters);
    let letters = letters.map(|all| match connector.open_letters {
        Some(open) if all > 0 => format!("{open} open of {all}"),
        _ => all.to_string(),
    });
    let rate = known.and(rates.published.get(&connector.name)).map(|rate| format!("{rate:.0}"));
    [
        connector.name.clone(),
        state,
        connector.config.slot.clone(),
        or_dash(slot.map(|slot| size(slot.lag_bytes))),
        or_dash(look.lag(connector).map(duration::text)),
        or_dash(slot.and_then(|slot| slot.retained_bytes).map(size)),
        or_dash(slot.map(|slot| &slot.wal_status)),
        or_dash(rate),
        or_dash(letters),
    ]
}

fn write_captured_tables(out: &mut impl Write, look: &Look, limit: usize) -> io::Result<()> {
    let captured = look.console.as_ref().map(|console| &console.captured);
    let Some(captured) = captured.filter(|captured| captured.total > 0) else { return Ok(()) };
    writeln!(out, "\n{}; changes since the process started", counted(captured.total, "captured table"))?;
    let mut table =
        Table::new(["TABLE", "CONNECTOR", "TOPIC", ">INSERTS", ">UPDATES", ">DELETES", ">TRUNCATES", "SNAPSHOT"]);
    for one in captured.tables.iter().take(limit) {
        let [inserts, updates, deletes, truncates] =
            ["create", "update", "delete", "truncate"].map(|operation| or_dash(one.changes.get(operation)));
        let [name, connector, topic] = [&one.table, &one.connector, &one.topic].map(String::clone);
        table.push([name, connector, topic, inserts, updates, deletes, truncates, snapshot_text(&one.snapshot)]);
    }
    table.write(out)?;
    write_rest(out, captured.tables.len(), limit, captured.total.saturating_sub(captured.tables.len()))?;
    write_stale_tables(out, captured, limit)
}

fn write_stale_tables(out: &mut impl Write, captured: &CapturedTables, limit: usize) -> io::Result<()> {
    if captured.stale == 0 {
        return Ok(());
    }
    writeln!(out, "\n{}, whose records may differ from the database", counted(captured.stale, "stale table"))?;
    let listed: Vec<_> = captured.tables.iter().filter_map(|one| Some((one, one.stale.as_ref()?))).collect();
    for (one, stale) in listed.iter().take(limit) {
        let line = format!("{} ({}, {}): {}", one.table, one.connector, stale.state.replace('_', " "), stale.reason);
        writeln!(out, "{}", escaped(&line))?;
    }
    write_rest(out, listed.len(), limit, captured.stale.saturating_sub(listed.len()))
}

fn snapshot_text(TableSnapshot { state, rows_read, rows_estimated }: &TableSnapshot) -> String {
    match rows_estimated.filter(|rows| state == "running" && rows > rows_read) {
        Some(rows) => format!("running, {rows_read} of about {}", counted(rows, "row")),
        None if *rows_read > 0 => format!("{state}, {}", counted(*rows_read, "row")),
        None => state.clone(),
    }
}

fn write_schedules(out: &mut impl Write, console: &Overview) -> io::Result<()> {
    if console.schedules().next().is_none() {
        return Ok(());
    }
    let mut table = Table::new(["SCHEDULED EVENTS", "CONNECTOR", ">WAITING", ">RELEASED", ">REJECTED", ">OVERDUE"]);
    for (connector, one) in console.schedules() {
        let current = |text: String| if one.is_stale { "?".to_owned() } else { text };
        let (waiting, failed) = (current(one.waiting.to_string()), current(one.failed.to_string()));
        let overdue = Duration::try_from_secs_f64(one.overdue_seconds).ok().filter(|time| !time.is_zero());
        let overdue = current(or_dash(overdue.map(duration::text)));
        table.push([one.table.clone(), connector.clone(), waiting, one.released.to_string(), failed, overdue]);
    }
    writeln!(out)?;
    table.write(out)
}

fn write_recurring_events(out: &mut impl Write, console: &Overview) -> io::Result<()> {
    if console.schedules().all(|(_, schedule)| schedule.recurring.is_empty()) {
        return Ok(());
    }
    let mut table = Table::new(["RECURRING EVENT", "CONNECTOR", "TYPE", "CRON", "TIME ZONE", "NEXT RUN"]);
    for (connector, schedule) in console.schedules() {
        for one in &schedule.recurring {
            let next_run = or_dash(one.next_run_ms.map(next_run_text));
            table
                .push([&one.name, connector, &one.event_type, &one.cron, &one.time_zone, &next_run].map(String::clone));
        }
    }
    writeln!(out)?;
    table.write(out)
}

fn next_run_text(time_ms: i64) -> String {
    if elapsed_since(time_ms) > OVERDUE { format!("{} (overdue)", instant(time_ms)) } else { instant(time_ms) }
}

/// A connector's state in words, unless it would sound healthy beside a critical problem.
fn marked(state: String, name: &str, look: &Look) -> String {
    let subject = Subject::named("connector", name);
    let is_critical = look.problems.iter().any(|it| it.subject == subject && it.severity == Severity::Critical);
    match state.as_str() {
        "streaming" if is_critical => "see problems".to_owned(),
        "waiting_for_postgres" => "waiting for PostgreSQL".to_owned(),
        "waiting_for_broker" => "waiting for the broker".to_owned(),
        _ => state,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn shown(page: Value, limit: usize) -> String {
        let mut out = Vec::new();
        write_stale_tables(&mut out, &serde_json::from_value(page).unwrap(), limit).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_recurring_run_is_marked_once_it_is_overdue() {
        let now_ms = pillion_trace_context::clock::now_ms();
        assert!(next_run_text(now_ms - 120_000).ends_with(" (overdue)"));
        assert_eq!(next_run_text(now_ms + 120_000), instant(now_ms + 120_000));
    }

    #[test]
    fn stale_tables_are_listed_with_their_escaped_reasons() {
        let current = json!({
            "connector": "cdc", "table": "public.t", "topic": "t", "changes": {},
            "snapshot": { "state": "completed", "rowsRead": 0 },
        });
        assert_eq!(shown(json!({ "total": 1, "stale": 0, "tables": [current] }), 15), "");
        let mut stale = current.clone();
        stale["stale"] = json!({ "state": "left_out", "reason": "no key\u{1b}[2J" });
        let text = shown(json!({ "total": 3, "stale": 2, "tables": [stale, stale, current] }), 1);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[1], "2 stale tables, whose records may differ from the database");
        assert!(lines[2].starts_with("public.t (cdc, left out): no key") && !text.contains('\u{1b}'), "{text}");
        assert!(lines[3].contains("1 more"), "{text}");
    }
}
