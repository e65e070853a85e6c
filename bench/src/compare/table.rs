//! The comparison's table: pillion's medians, those of a baseline, their ratio, and the value of every round.

use crate::figures::{Figures, number};
use crate::latency::median;
use crate::server::Durability::{self, Synced, Written};
use crate::suite::table::aligned;

const HEAD: [&str; 5] = ["measurement", "pillion", "compared with", "its result", "ratio"];

/// Who was measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    /// The pillion binary with this index on the command line.
    Pillion(usize),
    TunedDebezium,
    DefaultDebezium,
    Kafka,
}

/// What was measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    /// Commit to consumer at this many rows per second, on one partition. Pillion delivers exactly once.
    Steady(u64),
    /// The same at 1,000 rows per second, at least once.
    AtLeastOnce,
    /// The same at 1,000 rows per second, exactly once on 24 partitions.
    Spread,
    Drain,
    Bulk(Durability),
    Single,
    Roundtrip,
    Fetch,
    Saga,
}

/// The divisor of a row's ratio.
#[derive(Debug, Clone, Copy)]
enum Baseline {
    /// A peer under the same load.
    Peer(Subject),
    /// The same binary under [`Load::AtLeastOnce`].
    AtLeastOnce,
    None,
}

/// A figure's name in [`Figures`], its label, and its unit.
type Figure = (&'static str, &'static str, &'static str);

const LATENCY: [Figure; 2] = [("latency_p50_us", ", p50", "µs"), ("latency_p99_us", ", p99", "µs")];
const ROUNDTRIP: [Figure; 2] = [("way_p50_us", ", p50", "µs"), ("way_p99_us", ", p99", "µs")];
const ROWS: [Figure; 1] = [("rows_per_s", "", "rows/s")];
const RECORDS: [Figure; 1] = [("records_per_s", "", "records/s")];
const MEMORY: [Figure; 4] = [
    ("connector_private_mb", ", connector, private", "MB"),
    ("connector_peak_mb", ", connector, resident", "MB"),
    ("broker_private_mb", ", broker, private", "MB"),
    ("broker_peak_mb", ", broker, resident", "MB"),
];
const TUNED: Baseline = Baseline::Peer(Subject::TunedDebezium);
const KAFKA: Baseline = Baseline::Peer(Subject::Kafka);

const LINES: [(&str, Load, &[Figure], Baseline); 18] = [
    ("commit to consumer, 1,000 rows/s", Load::Steady(1_000), &LATENCY, TUNED),
    ("commit to consumer, 1,000 rows/s", Load::Steady(1_000), &LATENCY, Baseline::Peer(Subject::DefaultDebezium)),
    ("exactly once, 1 partition", Load::Steady(1_000), &LATENCY, Baseline::AtLeastOnce),
    ("exactly once, 24 partitions", Load::Spread, &LATENCY, Baseline::AtLeastOnce),
    ("commit to consumer, 100 rows/s", Load::Steady(100), &LATENCY, TUNED),
    ("commit to consumer, 10,000 rows/s", Load::Steady(10_000), &LATENCY, TUNED),
    ("rate that the writers reached of 10,000 rows/s", Load::Steady(10_000), &ROWS, TUNED),
    ("backlog of one-row transactions", Load::Drain, &ROWS, TUNED),
    ("bulk produce, synced", Load::Bulk(Synced), &RECORDS, KAFKA),
    ("single records on 8 connections, synced", Load::Single, &RECORDS, KAFKA),
    ("producer to consumer, synced", Load::Roundtrip, &ROUNDTRIP, KAFKA),
    ("bulk produce, unsynced", Load::Bulk(Written), &RECORDS, KAFKA),
    ("fetch", Load::Fetch, &[("mb_per_s", "", "MB/s")], KAFKA),
    ("saga", Load::Saga, &[("orders_per_s", "", "orders/s")], Baseline::None),
    ("memory at 1,000 rows/s", Load::Steady(1_000), &MEMORY, TUNED),
    ("memory for the backlog", Load::Drain, &MEMORY, TUNED),
    ("memory for bulk produce, synced", Load::Bulk(Synced), &MEMORY, KAFKA),
    ("memory for bulk produce, unsynced", Load::Bulk(Written), &MEMORY, KAFKA),
];

/// All measurements of a run, in the order in which they were taken.
#[derive(Debug, Default)]
pub(super) struct Table(Vec<(Subject, Load, Figures)>);

impl Table {
    /// Adds the figures of one round.
    pub(super) fn add(&mut self, subject: Subject, load: Load, figures: Figures) {
        self.0.push((subject, load, figures));
    }

    /// Renders as Markdown what was measured of so many pillion binaries, which are numbered if there are several.
    pub(super) fn render(&self, binaries: usize) -> String {
        let mut lines = Vec::new();
        for (label, load, figures, baseline) in LINES {
            for (&(figure, suffix, unit), binary) in
                figures.iter().flat_map(|figure| (0..binaries).map(move |binary| (figure, binary)))
            {
                let pillion = Subject::Pillion(binary);
                let Some((ours, cell)) = self.cell(pillion, load, figure, unit) else { continue };
                let (name, theirs) = match baseline {
                    Baseline::Peer(peer) => (peer.name(), self.cell(peer, load, figure, unit)),
                    Baseline::AtLeastOnce => {
                        ("at least once, 1 partition", self.cell(pillion, Load::AtLeastOnce, figure, unit))
                    }
                    Baseline::None => ("", None),
                };
                let label = if binaries > 1 {
                    format!("{label}{suffix} (#{})", binary + 1)
                } else {
                    format!("{label}{suffix}")
                };
                match theirs {
                    Some((theirs, its_cell)) => {
                        lines.push([label, cell, name.to_owned(), its_cell, format!("{}×", number(ours / theirs))]);
                    }
                    None if lines.iter().any(|line| line[0] == label) => {}
                    None => lines.push([label, cell, "–".to_owned(), "–".to_owned(), "–".to_owned()]),
                }
            }
        }
        aligned(&HEAD.map(str::to_owned), &lines)
    }

    /// The median of a figure, and its text with the value of each round.
    fn cell(&self, subject: Subject, load: Load, figure: &str, unit: &str) -> Option<(f64, String)> {
        let rounds = self.0.iter().filter(|entry| (entry.0, entry.1) == (subject, load));
        let values: Vec<f64> = rounds.filter_map(|(_, _, figures)| figures.get(figure)).collect();
        let median = median(&values)?;
        let each: Vec<String> = values.iter().copied().map(number).collect();
        let spread = if each.len() > 1 { format!(" ({})", each.join("; ")) } else { String::new() };
        Some((median, format!("{} {unit}{spread}", number(median))))
    }
}

impl Subject {
    /// Its name in the table.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Pillion(_) => "pillion",
            Self::TunedDebezium => "tuned Debezium",
            Self::DefaultDebezium => "default Debezium",
            Self::Kafka => "Kafka",
        }
    }
}

#[cfg(test)]
mod tests;
