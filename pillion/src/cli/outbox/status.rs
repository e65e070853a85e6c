//! `pillion outbox status`: how an outbox is doing.

use std::io::Write;

use anyhow::{Result, bail};
use clap::Args;
use pillion_cdc::ScheduleStatus;
use pillion_cdc::admin::health;
use pillion_cdc::admin::health::{Health, PollingHealth, SlotHealth, TableHealth};
use pillion_cdc::publish::inspection::ClusterHealth;
use pillion_cdc::schedule::inspect_schedule;
use serde_json::{Value, json};

use crate::cli::connectors::{Chosen, ConnectorsFlags};
use crate::cli::dead_letter::open_letters;
use crate::cli::duration;
use crate::cli::process::{self, Kind};
use crate::cli::text::{row, size, write_columns};

/// Show the replication slot, lag, retained WAL, progress and dead letters
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion outbox status
  pillion outbox status --json

The exit code is 1 if the slot is missing or invalidated. The lag in seconds is visible only to
the connector's role and to members of pg_read_all_stats. With source.mode=polling, unpublished
rows are counted instead, which needs SELECT on the tables.")]
pub(super) struct Status {
    #[command(flatten)]
    connectors: ConnectorsFlags,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

impl Status {
    pub(super) fn execute(self) -> Result<()> {
        let chosen = self.connectors.all()?;
        process::run(Kind::Tool, async {
            let mut asked = Vec::with_capacity(chosen.len());
            for one in chosen {
                let mut health = health::health(&one.config).await?;
                let schedule = inspect_schedule(&one.config).await?;
                let open = open_letters(&one.config, &mut health).await;
                asked.push((one, health, schedule, open));
            }
            let mut stdout = std::io::stdout().lock();
            if self.json {
                let documents: Value = asked
                    .iter()
                    .map(|(one, health, schedule, open)| document(one, health, schedule.as_ref(), *open))
                    .collect();
                writeln!(stdout, "{documents}")?;
            } else {
                for (number, (one, health, schedule, open)) in asked.iter().enumerate() {
                    let blank = if number > 0 { "\n" } else { "" };
                    write!(stdout, "{blank}")?;
                    let mut lines = lines(one, health, *open);
                    lines.extend(schedule.iter().flat_map(schedule_lines));
                    write_columns(&mut stdout, &lines)?;
                }
            }
            drop(stdout);
            for (one, health, ..) in &asked {
                match &health.slot {
                    None if health.polling.is_some() => {}
                    None => {
                        let command = if one.config.capture.is_enabled() { "cdc" } else { "outbox" };
                        bail!(
                            "replication slot {} does not exist: run `pillion setup --apply` (without a project, `pillion {command} init`)",
                            one.config.slot
                        )
                    }
                    Some(slot) if slot.is_lost => {
                        bail!(
                            "replication slot {} is invalidated; `pillion doctor` shows how to recover",
                            one.config.slot
                        )
                    }
                    Some(_) => {}
                }
            }
            Ok(())
        })
    }
}

fn lines(one: &Chosen, health: &Health, open: Option<u64>) -> Vec<Vec<String>> {
    let mut lines = vec![row(["connector", &one.name, &one.config.postgres.to_string()])];
    if let Some(polling) = &health.polling {
        lines.extend(polling_lines(one, polling));
    } else if let Some(slot) = &health.slot {
        slot_lines(one, health, slot, &mut lines);
    } else {
        lines.push(row(["slot", &one.config.slot, "does not exist"]));
    }
    match &health.cluster {
        Ok(ClusterHealth { progress, dead_letters }) => {
            match progress {
                Some(progress) => {
                    let id = progress.last_event_id.as_deref().map_or("none yet".into(), String::from_utf8_lossy);
                    let published = format!("on timeline {}, last event {id}", progress.timeline);
                    // With polling it counts looks.
                    let end = match health.polling {
                        Some(_) => progress.end_lsn.as_u64().to_string(),
                        None => progress.end_lsn.to_string(),
                    };
                    lines.push(row(["progress", &end, &published]));
                }
                None => lines.push(row(["progress", "none", "no record on the progress topic"])),
            }
            lines.push(row([
                "dead letters",
                &dead_letters.to_string(),
                &format!(
                    "on {}{}",
                    one.config.dead_letter_topic,
                    open.map_or(String::new(), |n| format!(", {n} open"))
                ),
            ]));
        }
        Err(reason) => lines.push(row(["broker", "unavailable", &reason.to_owned()])),
    }
    for TableHealth { table, rows, bytes, partitions } in &health.tables {
        let rows = rows.map_or("not analysed yet".to_owned(), |rows| format!("about {rows} rows"));
        let partitions = if *partitions > 0 { format!(", {partitions} partitions") } else { String::new() };
        lines.push(row(["table", &table.to_string(), &format!("{rows}, {}{partitions}", size(*bytes))]));
    }
    lines
}

fn schedule_lines(schedule: &ScheduleStatus) -> Vec<Vec<String>> {
    let counts = format!("{} waiting, {} failed", schedule.waiting, schedule.failed);
    let mut lines = vec![row(["scheduled", &schedule.table.to_string(), &counts])];
    if !schedule.overdue.is_zero() {
        lines.push(row(["overdue", &duration::text(schedule.overdue), "since the oldest waiting event became due"]));
    }
    lines.extend(schedule.failures.iter().map(|(id, error)| row(["failed", id, error])));
    lines.extend(schedule.error.iter().map(|error| row(["release", "blocked", error])));
    lines
}

fn schedule_document(schedule: &ScheduleStatus) -> Value {
    json!({
        "table": schedule.table.to_string(),
        "waiting": schedule.waiting,
        "failed": schedule.failed,
        "failures": schedule.failures.iter().map(|(id, error)| json!({ "id": id, "error": error })).collect::<Value>(),
        "overdueSeconds": schedule.overdue.as_secs_f64(),
        "error": schedule.error,
    })
}

fn polling_lines(one: &Chosen, polling: &PollingHealth) -> [Vec<String>; 2] {
    let holder =
        polling.holder.as_ref().map_or("no connector is polling".to_owned(), |holder| format!("polled by {holder}"));
    let waiting = polling.rows_waiting.map_or("unknown".to_owned(), |rows| format!("{rows} rows"));
    [row(["polling", &one.config.slot, &holder]), row(["waiting", &waiting, "committed and not published yet"])]
}

fn slot_lines(one: &Chosen, health: &Health, slot: &SlotHealth, lines: &mut Vec<Vec<String>>) {
    let holder = slot
        .holder
        .as_ref()
        .map_or("inactive: no connector is streaming".to_owned(), |holder| format!("held by {holder}"));
    lines.push(row(["slot", &one.config.slot, &holder]));
    let confirmed = health.server.map(|lsn| format!("of {lsn}")).unwrap_or_default();
    lines.push(row(["confirmed", &slot.confirmed.to_string(), &confirmed]));
    let lag = slot.lag.map_or("time unknown".to_owned(), duration::text);
    lines.push(row(["lag", &size(slot.lag_bytes), &lag]));
    let limit = match slot.retained_bytes_max {
        Some(limit) => format!("of {} (max_slot_wal_keep_size); wal_status is {}", size(limit), slot.wal_status),
        None => format!("no limit (max_slot_wal_keep_size); wal_status is {}", slot.wal_status),
    };
    lines.push(row(["retained WAL", &slot.retained_bytes.map_or("none".to_owned(), size), &limit]));
}

fn document(one: &Chosen, health: &Health, schedule: Option<&ScheduleStatus>, open: Option<u64>) -> Value {
    let slot = health.slot.as_ref().map(|slot| {
        json!({
            "name": one.config.slot,
            "holder": slot.holder,
            "confirmedLsn": slot.confirmed.to_string(),
            "lagBytes": slot.lag_bytes,
            "lagSeconds": slot.lag.map(|lag| lag.as_secs_f64()),
            "retainedBytes": slot.retained_bytes,
            "retainedBytesMax": slot.retained_bytes_max,
            "walStatus": slot.wal_status,
            "isLost": slot.is_lost,
        })
    });
    let table = |table: &TableHealth| {
        json!({
            "table": table.table.to_string(),
            "rows": table.rows,
            "bytes": table.bytes,
            "partitions": table.partitions,
        })
    };
    let (progress, dead_letters, error) = match &health.cluster {
        Ok(cluster) => (cluster.progress.as_ref(), Some(cluster.dead_letters), None),
        Err(reason) => (None, None, Some(reason)),
    };
    json!({
        "connector": one.name,
        "serverLsn": health.server.map(|lsn| lsn.to_string()),
        "slot": slot,
        "polling": health.polling.as_ref().map(|polling| json!({
            "name": one.config.slot,
            "holder": polling.holder,
            "rowsWaiting": polling.rows_waiting,
        })),
        "tables": health.tables.iter().map(table).collect::<Vec<_>>(),
        "progress": progress.map(|progress| json!({
            "endLsn": progress.end_lsn.to_string(),
            "systemId": progress.system_id,
            "timeline": progress.timeline,
            "lastEventId": progress.last_event_id.as_deref().map(String::from_utf8_lossy),
        })),
        "schedule": schedule.map(schedule_document),
        "deadLetters": dead_letters,
        "openDeadLetters": open,
        "clusterError": error,
    })
}
