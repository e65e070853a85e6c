//! The comparison's table: pillion's medians, those of a baseline, their ratio, and the value of every round.

use std::fmt;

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
const RECORDS: [Figure; 1] = [("records_per_s", "", "records/s")];
const MEMORY: [Figure; 4] = [
    ("connector_private_mb", ", connector's private memory", "MB"),
    ("connector_peak_mb", ", connector's resident set", "MB"),
    ("broker_private_mb", ", broker's private memory", "MB"),
    ("broker_peak_mb", ", broker's resident set", "MB"),
];
const TUNED: Baseline = Baseline::Peer(Subject::TunedDebezium);
const KAFKA: Baseline = Baseline::Peer(Subject::Kafka);

const LINES: [(Load, &[Figure], Baseline); 18] = [
    (Load::Steady(1_000), &LATENCY, TUNED),
    (Load::Steady(1_000), &LATENCY, Baseline::Peer(Subject::DefaultDebezium)),
    (Load::Steady(1_000), &LATENCY, Baseline::AtLeastOnce),
    (Load::Spread, &LATENCY, Baseline::AtLeastOnce),
    (Load::Steady(100), &LATENCY, TUNED),
    (Load::Steady(10_000), &LATENCY, TUNED),
    (Load::Steady(10_000), &[("rows_per_s", ", rate reached", "rows/s")], TUNED),
    (Load::Drain, &[("rows_per_s", "", "rows/s")], TUNED),
    (Load::Bulk(Synced), &RECORDS, KAFKA),
    (Load::Single, &RECORDS, KAFKA),
    (Load::Roundtrip, &ROUNDTRIP, KAFKA),
    (Load::Bulk(Written), &RECORDS, KAFKA),
    (Load::Fetch, &[("mb_per_s", "", "MB/s")], KAFKA),
    (Load::Saga, &[("orders_per_s", "", "orders/s")], Baseline::None),
    (Load::Steady(1_000), &MEMORY, TUNED),
    (Load::Drain, &MEMORY, TUNED),
    (Load::Bulk(Synced), &MEMORY, KAFKA),
    (Load::Bulk(Written), &MEMORY, KAFKA),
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
        for (load, figures, baseline) in LINES {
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
                let label =
                    if binaries > 1 { format!("{load}{suffix} (#{})", binary + 1) } else { format!("{load}{suffix}") };
                match theirs {
                    Some((theirs, its_cell)) => {
                        lines.push([label, cell, name.to_owned(), its_cell, format!("{}×", number(ours / theirs))]);
                    }
                    // A figure with several baselines is not repeated for those that were not measured.
                    None if lines.iter().any(|line| line[0] == label) => {}
                    None => lines.push([label, cell, "–".to_owned(), "–".to_owned(), "–".to_owned()]),
                }
            }
        }
        let compared: Vec<String> = lines.iter().filter(|line| line[2] != "–").map(|line| line[0].clone()).collect();
        lines.retain(|line| line[2] != "–" || !compared.contains(&line[0]));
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

impl fmt::Display for Load {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Steady(rate) => return write!(formatter, "commit to consumer, {} rows/s", number(*rate as f64)),
            Self::AtLeastOnce => "commit to consumer, 1,000 rows/s, at least once",
            Self::Spread => "commit to consumer, 1,000 rows/s, 24 partitions",
            Self::Drain => "backlog of one-row transactions",
            Self::Bulk(Synced) => "bulk produce, synced",
            Self::Bulk(Written) => "bulk produce, unsynced",
            Self::Single => "single records on 8 connections, synced",
            Self::Roundtrip => "producer to consumer, synced",
            Self::Fetch => "fetch, unsynced",
            Self::Saga => "saga",
        })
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
