//! The comparison's table: pillion's medians, those of a baseline, their ratio, and the value of every round.

use super::{
    AT_LEAST_ONCE, BULK_SYNCED, BULK_UNSYNCED, DRAIN, FAST, FETCH, ROUNDTRIP, SAGA, SINGLE, SLOW, SPREAD, STEADY,
};
use crate::figures::number;
use crate::runner::results::{Results, Side};
use crate::runner::table::{Figure, MISSING, Row, aligned, ratio, rows};

/// The divisor of a row's ratio.
#[derive(Debug, Clone, Copy)]
enum Baseline {
    /// A peer under the same load, and its name.
    Peer(Side, &'static str),
    /// The same binary under [`AT_LEAST_ONCE`].
    AtLeastOnce,
    None,
}

const LATENCY: [Figure<'_>; 2] = [("{}, p50", "latency_p50_us", "µs"), ("{}, p99", "latency_p99_us", "µs")];
const RECORDS: [Figure<'_>; 1] = [("{}", "records_per_s", "records/s")];
const MEMORY: [Figure<'_>; 4] = [
    ("{}, connector's private memory", "connector_private_mb", "MB"),
    ("{}, connector's resident set", "connector_peak_mb", "MB"),
    ("{}, broker's private memory", "broker_private_mb", "MB"),
    ("{}, broker's resident set", "broker_peak_mb", "MB"),
];
const TUNED: Baseline = Baseline::Peer(Side::TunedDebezium, "tuned Debezium");
const KAFKA: Baseline = Baseline::Peer(Side::Kafka, "Kafka");

const LINES: [(&str, &[Figure<'_>], Baseline); 18] = [
    (STEADY.name, &LATENCY, TUNED),
    (STEADY.name, &LATENCY, Baseline::Peer(Side::Debezium, "default Debezium")),
    (STEADY.name, &LATENCY, Baseline::AtLeastOnce),
    (SPREAD.name, &LATENCY, Baseline::AtLeastOnce),
    (SLOW.name, &LATENCY, TUNED),
    (FAST.name, &LATENCY, TUNED),
    (FAST.name, &[("{}, rate reached", "rows_per_s", "rows/s")], TUNED),
    (DRAIN.name, &[("{}", "rows_per_s", "rows/s")], TUNED),
    (BULK_SYNCED, &RECORDS, KAFKA),
    (SINGLE, &RECORDS, KAFKA),
    (ROUNDTRIP, &[("{}, p50", "way_p50_us", "µs"), ("{}, p99", "way_p99_us", "µs")], KAFKA),
    (BULK_UNSYNCED, &RECORDS, KAFKA),
    (FETCH, &[("{}", "mb_per_s", "MB/s")], KAFKA),
    (SAGA, &[("{}", "orders_per_s", "orders/s")], Baseline::None),
    (STEADY.name, &MEMORY, TUNED),
    (DRAIN.name, &MEMORY, TUNED),
    (BULK_SYNCED, &MEMORY, KAFKA),
    (BULK_UNSYNCED, &MEMORY, KAFKA),
];

/// Renders the results of `binaries` pillion binaries, which are numbered if there are several.
pub(super) fn render(results: &Results, binaries: usize) -> String {
    let mut lines: Vec<[String; 5]> = Vec::new();
    for (load, figures, baseline) in LINES {
        for row in rows(load, figures) {
            for index in 0..binaries {
                let pillion = Side::Build(index);
                let Some((ours, our_cell)) = cell(results, pillion, load, &row) else { continue };
                let label = if binaries > 1 { format!("{} (#{})", row.label, index + 1) } else { row.label.clone() };
                let (name, theirs) = match baseline {
                    Baseline::Peer(peer, name) => (name, cell(results, peer, load, &row)),
                    Baseline::AtLeastOnce => {
                        ("at least once, 1 partition", cell(results, pillion, AT_LEAST_ONCE.name, &row))
                    }
                    Baseline::None => ("", None),
                };
                // A figure is shown once for each measured baseline, or once without any.
                if let Some((theirs, their_cell)) = theirs {
                    lines.retain(|line| line[0] != label || line[2] != MISSING);
                    lines.push([label, our_cell, name.to_owned(), their_cell, ratio(Some(ours), Some(theirs))]);
                } else if lines.iter().all(|line| line[0] != label) {
                    lines.push([label, our_cell, MISSING.to_owned(), MISSING.to_owned(), MISSING.to_owned()]);
                }
            }
        }
    }
    aligned(&["measurement", "pillion", "compared with", "its result", "ratio"], &lines)
}

/// The median of a row's figure, and its text with the value of each round.
fn cell(results: &Results, side: Side, load: &str, row: &Row) -> Option<(f64, String)> {
    let median = results.median(side, load, row.figure)?;
    let rounds: Vec<String> = results.values(side, load, row.figure).into_iter().map(number).collect();
    let spread = if rounds.len() > 1 { format!(" ({})", rounds.join("; ")) } else { String::new() };
    Some((median, format!("{} {}{spread}", number(median), row.unit)))
}

#[cfg(test)]
mod tests;
