//! The rows of the table: which figures of which loads are shown, and in which order.

mod coordinators;

use super::names::{
    BINARY, CONNECTIONS, LIBRDKAFKA, MANY_PARTITIONS, PARTITIONS, SIZES, START, fetch, many_records, paced, peak,
    produce, roundtrip, single_record,
};
use super::scale::Scale;
use crate::server::Durability::{Synced, Written};

/// What is to be known before the table is read.
pub(super) const FOOTNOTES: &str = "\
Written: acknowledged once in the page cache (Kafka's default, pillion with log.durability=async). Synced: acknowledged
once on disk (Kafka with log.flush.interval.messages=1, for its internal topics too; pillion by default). Initial delay 0:
group.initial.rebalance.delay.ms, which is 3,000 by default in Kafka and 0 in pillion. acks=all, 5 requests in flight on 1
connection unless stated. Before anything is measured each broker is kept busy for some seconds, and before each load for
some records. CPU is the broker's, user and system; s/GB are seconds for 10⁹ bytes of record batches, through librdkafka
(kcat with its defaults) of values. For both brokers the memory that a load's page cache will take is touched beforehand.";

/// One figure of one load.
#[derive(Debug, Clone)]
pub(super) struct Row {
    /// What was done.
    pub(super) work: String,
    /// The load's name.
    pub(super) load: String,
    /// The figure's name.
    pub(super) figure: &'static str,
    /// The figure's unit.
    pub(super) unit: &'static str,
}

const RATE: (&str, &str) = ("records_per_s", "records/s");
const CPU: (&str, &str) = ("cpu_s_per_gb", "CPU s/GB");
const ACK_P50: (&str, &str) = ("ack_p50_us", "µs ack p50");
const ACK_P99: (&str, &str) = ("ack_p99_us", "µs ack p99");
const WAY_P50: (&str, &str) = ("way_p50_us", "µs p50");
const WAY_P99: (&str, &str) = ("way_p99_us", "µs p99");
const CPU_EACH: (&str, &str) = ("cpu_us_each", "CPU µs each");
const SPEED: (&str, &str) = ("mb_per_s", "MB/s");

/// Every row, in the order of the table.
pub(super) fn rows(scale: &Scale) -> Vec<Row> {
    let mut rows = Rows(Vec::new());
    rows.whole_process();
    for size in SIZES {
        rows.produce(size);
    }
    for size in SIZES {
        rows.single_records(size);
    }
    for size in SIZES {
        rows.fetch(size);
    }
    rows.librdkafka();
    for size in SIZES {
        rows.roundtrips(size);
    }
    rows.commits_and_transactions();
    rows.groups(scale);
    rows.many(scale);
    rows.0
}

struct Rows(Vec<Row>);

impl Rows {
    fn add(&mut self, work: &str, load: &str, (figure, unit): (&'static str, &'static str)) {
        self.0.push(Row { work: work.to_owned(), load: load.to_owned(), figure, unit });
    }

    /// Rows that are named after their load.
    fn load(&mut self, load: &str, figures: &[(&'static str, &'static str)]) {
        for figure in figures {
            self.add(load, load, *figure);
        }
    }

    fn whole_process(&mut self) {
        self.add("start to first ApiVersions", START, ("start_ms", "ms"));
        self.add("start to first ApiVersions", START, ("start_cpu_ms", "CPU ms"));
        self.add("idle, resident", START, ("idle_resident_mb", "MB"));
        self.add("idle, in 10 s", START, ("idle_cpu_ms_in_10_s", "CPU ms"));
        self.add("idle, threads", START, ("idle_threads", "threads"));
        for durability in [Written, Synced] {
            let name = peak(durability);
            let work = format!("resident, {name}");
            self.add(&work, &name, ("peak_resident_mb", "MB"));
        }
        self.add("binary", BINARY, ("binary_mb", "MB"));
    }

    fn produce(&mut self, size: usize) {
        self.load(&produce(Written, 1, size), &[RATE, CPU, ACK_P50, ACK_P99]);
        self.load(&produce(Written, 6, size), &[RATE, CPU]);
        for partitions in [1, 6] {
            self.load(&produce(Synced, partitions, size), &[RATE, SPEED, CPU, ACK_P50]);
        }
    }

    fn librdkafka(&mut self) {
        for name in LIBRDKAFKA {
            self.load(name, &[RATE, CPU]);
        }
    }

    fn single_records(&mut self, size: usize) {
        self.load(&single_record(Written, size), &[ACK_P50, CPU_EACH]);
        self.load(&single_record(Synced, size), &[ACK_P50]);
        self.load(&many_records(size), &[RATE, ACK_P50]);
    }

    fn fetch(&mut self, size: usize) {
        for mebibytes in [1, 50] {
            self.load(&fetch(mebibytes, size), &[SPEED, CPU]);
        }
    }

    fn roundtrips(&mut self, size: usize) {
        self.load(&roundtrip(Written, 0, size), &[WAY_P50, WAY_P99, CPU_EACH]);
        self.load(&roundtrip(Written, 1_000, size), &[WAY_P50, WAY_P99]);
        self.load(&roundtrip(Synced, 0, size), &[WAY_P50, WAY_P99]);
        self.load(&paced(size), &[ACK_P50, ACK_P99]);
    }

    fn many(&mut self, scale: &Scale) {
        let work = format!("{} idle connections", scale.connections);
        self.add(&work, CONNECTIONS, ("kb_each", "KB each"));
        let work = format!("{} partitions, made and written to", scale.partitions);
        self.add(&work, PARTITIONS, ("usable_s", "s"));
        self.add(&work, PARTITIONS, ("kb_each", "KB each"));
        self.add(&work, PARTITIONS, ("cpu_s", "CPU s"));
        if let Some(count) = scale.many_partitions {
            let work = format!("{count} partitions, made and written to, synced");
            self.add(&work, MANY_PARTITIONS, ("usable_s", "s"));
            self.add(&work, MANY_PARTITIONS, ("resident_mb", "MB"));
            let work = format!("{count} partitions, start after a clean stop");
            self.add(&work, MANY_PARTITIONS, ("restart_s", "s"));
            let work = format!("{count} partitions, start after SIGKILL");
            self.add(&work, MANY_PARTITIONS, ("restart_after_kill_s", "s"));
        }
    }
}

#[cfg(test)]
mod tests;
