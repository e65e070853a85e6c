//! The comparison's table: pillion's medians, those of a baseline, their ratio, and the spread of the rounds.

use super::loads::{
    APPLICATION, AT_LEAST_ONCE, BATCHES, DRAIN, FAR_KAFKA, FAR_KAFKA_AT_LEAST_ONCE, FAR_KAFKA_BATCHES, FAR_POSTGRES,
    FAR_POSTGRES_BATCHES, FAST, NEAR_KAFKA, NEAR_KAFKA_BATCHES, NEAR_POSTGRES, NEAR_POSTGRES_BATCHES, REPLICATED, SLOW,
    SPREAD, SPREAD_AT_LEAST_ONCE, STEADY, TRACED, TRACED_BATCHES,
};
use super::{BULK_SYNCED, BULK_UNSYNCED, FETCH, FETCH_ON_REQUEST, PACED, ROUNDTRIP, SAGA, SINGLE};
use crate::figures::number;
use crate::runner::results::{Results, Side};
use crate::runner::table::{Figure, MISSING, Row, aligned, rows};

/// The divisor of a row's ratio.
#[derive(Debug, Clone, Copy)]
enum Baseline {
    /// A peer under the same load, and its name.
    Peer(Side, &'static str),
    /// The same binary under another load, and a name for it.
    Own(&'static str, &'static str),
    /// A load without pillion, and a name for it.
    Machine(&'static str, &'static str),
    None,
}

const LATENCY: [Figure<'_>; 2] = [("{}, p50", "latency_p50_us", "µs"), ("{}, p99", "latency_p99_us", "µs")];
const RECORDS: [Figure<'_>; 1] = [("{}", "records_per_s", "records/s")];
const ROWS: [Figure<'_>; 1] = [("{}", "rows_per_s", "rows/s")];
const BYTES: [Figure<'_>; 1] = [("{}, bytes", "mb_per_s", "MB/s")];
const PRODUCE: [Figure<'_>; 2] = [RECORDS[0], ("{}, acknowledgement p99", "ack_p99_us", "µs")];
const SPANS: [Figure<'_>; 2] = [("{}, spans received", "spans_percent", "%"), ("{}, lost", "spans_lost", "spans")];
const REQUESTS: [Figure<'_>; 1] = [("{}, per commit", "requests_per_commit", "requests")];
const COST: [Figure<'_>; 2] = [
    ("{}", "transactions_per_s", "transactions/s"),
    ("{}, PostgreSQL's CPU time per transaction", "postgres_cpu_us_each", "µs"),
];
const MEMORY: [Figure<'_>; 4] = [
    ("{}, connector's private memory", "connector_private_mb", "MB"),
    ("{}, connector's resident set", "connector_peak_mb", "MB"),
    ("{}, broker's private memory", "broker_private_mb", "MB"),
    ("{}, broker's resident set", "broker_peak_mb", "MB"),
];
const TUNED: Baseline = Baseline::Peer(Side::TunedDebezium, "tuned Debezium");
const KAFKA: Baseline = Baseline::Peer(Side::Kafka, "Kafka");

const LINES: &[(&str, &[Figure<'_>], Baseline)] = &[
    (STEADY.name, &LATENCY, TUNED),
    (STEADY.name, &LATENCY, Baseline::Peer(Side::Debezium, "default Debezium")),
    (STEADY.name, &LATENCY, Baseline::Own(AT_LEAST_ONCE.name, "at least once, 1 partition")),
    (SPREAD.name, &LATENCY, Baseline::Own(SPREAD_AT_LEAST_ONCE.name, "at least once, 24 partitions")),
    (SLOW.name, &LATENCY, TUNED),
    (FAST.name, &LATENCY, TUNED),
    (FAST.name, &[("{}, rate reached", "rows_per_s", "rows/s")], TUNED),
    (DRAIN.name, &ROWS, TUNED),
    (DRAIN.name, &ROWS, Baseline::Peer(Side::Walsender, "pg_recvlogical")),
    (APPLICATION.name, &COST, Baseline::Machine(APPLICATION.name, "no connector")),
    (APPLICATION.name, &COST, TUNED),
    (TRACED.name, &LATENCY, TUNED),
    (TRACED.name, &SPANS, TUNED),
    (TRACED_BATCHES.name, &ROWS, Baseline::Own(BATCHES.name, "tracing off")),
    (TRACED_BATCHES.name, &SPANS, Baseline::None),
    (REPLICATED.name, &LATENCY, TUNED),
    (FAR_POSTGRES.name, &LATENCY, TUNED),
    (FAR_POSTGRES.name, &LATENCY, Baseline::Own(NEAR_POSTGRES.name, "proxy without delay")),
    (FAR_POSTGRES.name, &LATENCY, Baseline::Own(STEADY.name, "loopback")),
    (FAR_POSTGRES_BATCHES.name, &ROWS, TUNED),
    (FAR_POSTGRES_BATCHES.name, &ROWS, Baseline::Own(NEAR_POSTGRES_BATCHES.name, "proxy without delay")),
    (FAR_POSTGRES_BATCHES.name, &ROWS, Baseline::Own(BATCHES.name, "loopback")),
    (FAR_KAFKA.name, &LATENCY, TUNED),
    (FAR_KAFKA.name, &LATENCY, Baseline::Own(NEAR_KAFKA.name, "proxy without delay")),
    (FAR_KAFKA.name, &LATENCY, Baseline::Own(FAR_KAFKA_AT_LEAST_ONCE.name, "at least once")),
    (FAR_KAFKA.name, &REQUESTS, Baseline::None),
    (FAR_KAFKA_BATCHES.name, &ROWS, TUNED),
    (FAR_KAFKA_BATCHES.name, &ROWS, Baseline::Own(NEAR_KAFKA_BATCHES.name, "proxy without delay")),
    (FAR_KAFKA_BATCHES.name, &REQUESTS, Baseline::None),
    (BULK_SYNCED, &RECORDS, KAFKA),
    (BULK_SYNCED, &BYTES, Baseline::Machine(BULK_SYNCED, "write and sync loop")),
    (SINGLE, &RECORDS, KAFKA),
    (ROUNDTRIP, &[("{}, p50", "way_p50_us", "µs"), ("{}, p99", "way_p99_us", "µs")], KAFKA),
    (BULK_UNSYNCED, &PRODUCE, KAFKA),
    (PACED, &PRODUCE, KAFKA),
    (FETCH, &BYTES, KAFKA),
    (FETCH, &BYTES, Baseline::Machine(FETCH, "sendfile loop")),
    (FETCH, &BYTES, Baseline::Machine(FETCH_ON_REQUEST, FETCH_ON_REQUEST)),
    (SAGA, &[("{}", "orders_per_s", "orders/s")], Baseline::None),
    (STEADY.name, &MEMORY, TUNED),
    (DRAIN.name, &MEMORY, TUNED),
    (TRACED_BATCHES.name, &MEMORY, Baseline::Own(BATCHES.name, "tracing off")),
    (BULK_SYNCED, &MEMORY, KAFKA),
    (BULK_UNSYNCED, &MEMORY, KAFKA),
];

/// Renders the results of `binaries` pillion binaries, which are numbered if there are several.
pub(super) fn render(results: &Results, binaries: usize) -> String {
    let mut lines: Vec<[String; 5]> = Vec::new();
    for &(load, figures, baseline) in LINES {
        for row in rows(load, figures) {
            for index in 0..binaries {
                let pillion = Side::Build(index);
                let Some((ours, our_cell)) = cell(results, pillion, load, &row) else { continue };
                let label = if binaries > 1 { format!("{} (#{})", row.label, index + 1) } else { row.label.clone() };
                let (name, theirs) = match baseline {
                    Baseline::Peer(peer, name) => (name, cell(results, peer, load, &row)),
                    Baseline::Own(other, name) => (name, cell(results, pillion, other, &row)),
                    Baseline::Machine(other, name) => (name, cell(results, Side::Machine, other, &row)),
                    Baseline::None => ("", None),
                };
                // A figure is shown once for each measured baseline, or once without any.
                if let Some((theirs, their_cell)) = theirs {
                    lines.retain(|line| line[0] != label || line[2] != MISSING);
                    let ratio =
                        if theirs > 0.0 { format!("{}×", two_digits(ours / theirs)) } else { MISSING.to_owned() };
                    lines.push([label, our_cell, name.to_owned(), their_cell, ratio]);
                } else if lines.iter().all(|line| line[0] != label) {
                    lines.push([label, our_cell, MISSING.to_owned(), MISSING.to_owned(), MISSING.to_owned()]);
                }
            }
        }
    }
    aligned(&["measurement", "pillion", "compared with", "its result", "ratio"], &lines)
}

/// The median of a row's figure, and its text with the range of the rounds.
fn cell(results: &Results, side: Side, load: &str, row: &Row) -> Option<(f64, String)> {
    let median = results.median(side, load, row.figure)?;
    let mut rounds = results.values(side, load, row.figure);
    rounds.sort_by(f64::total_cmp);
    let spread = match rounds[..] {
        [low, .., high] if median > 0.0 => {
            format!(" ({} to {}, {:.0} %)", two_digits(low), two_digits(high), 100.0 * (high - low) / median)
        }
        [_, .., high] => format!(" (0 to {})", two_digits(high)),
        _ => String::new(),
    };
    Some((median, format!("{} {}{spread}", two_digits(median), row.unit)))
}

fn two_digits(value: f64) -> String {
    number(format!("{value:.1e}").parse().unwrap_or(value))
}

#[cfg(test)]
mod tests;
