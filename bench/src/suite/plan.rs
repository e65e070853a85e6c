//! The loads of each phase in their order. Each has a name, a command line of this program, and figures to show.

use anyhow::{Context, Result};

use super::scale::Scale;
use crate::connection::Connection;
use crate::limits::settle;
use crate::load::Load;
use crate::runner::Turn;
use crate::runner::table::{self, Figure, Row};
use crate::server::Durability::{self, Synced, Written};
use crate::server::Server;

pub(super) const KIB: usize = 1024;
/// The record sizes of the produce, fetch and roundtrip loads.
const SIZES: [usize; 2] = [KIB, 200];
/// A count that no load reaches before its time is over.
const UNLIMITED: u32 = u32::MAX;

const RATE: Figure<'_> = ("{}", "records_per_s", "records/s");
const SPEED: Figure<'_> = ("{}", "mb_per_s", "MB/s");
const CPU: Figure<'_> = ("{}", "cpu_s_per_gb", "CPU s/GB");
const CPU_EACH: Figure<'_> = ("{}", "cpu_us_each", "CPU µs each");
const ACK_P50: Figure<'_> = ("{}", "ack_p50_us", "µs ack p50");
const ACK_P99: Figure<'_> = ("{}", "ack_p99_us", "µs ack p99");
const LATENCY_P50: Figure<'_> = ("{}", "way_p50_us", "µs p50");
const LATENCY_P99: Figure<'_> = ("{}", "way_p99_us", "µs p99");
const COMMITS: [Figure<'_>; 4] = [
    ("{}", "commit_p50_us", "µs p50"),
    ("{}", "commit_p99_us", "µs p99"),
    ("{}", "commits_per_s", "commits/s"),
    CPU_EACH,
];
const TRANSACTIONS: [Figure<'_>; 4] = [
    ("{}", "transactions_per_s", "transactions/s"),
    ("{}", "transaction_p50_us", "µs p50"),
    ("{}", "transaction_p99_us", "µs p99"),
    CPU_EACH,
];
const GROUP_START: [Figure<'_>; 2] = [("{}", "start_p50_ms", "ms p50"), ("{}", "start_max_ms", "ms at worst")];

/// One start of a broker, and the loads that follow it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Written,
    Synced,
    /// New groups do not wait for more members.
    Groups,
    /// The loads of the null broker.
    Null,
}

impl Phase {
    /// The phases of a real broker, in their order.
    pub(super) const ALL: [Self; 3] = [Self::Written, Self::Synced, Self::Groups];

    pub(super) fn name(self) -> &'static str {
        if self == Self::Groups { "groups" } else { self.durability().name() }
    }

    pub(super) fn durability(self) -> Durability {
        if matches!(self, Self::Written | Self::Null) { Written } else { Synced }
    }

    pub(super) fn settings(self) -> &'static [(&'static str, &'static str)] {
        if self == Self::Groups { &[("group.initial.rebalance.delay.ms", "0")] } else { &[] }
    }
}

/// The parts of the table, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Batches,
    SingleRecords,
    Fetch,
    Librdkafka,
    Latency,
    Commits,
    Transactions,
    Groups,
    Capacity,
}

struct Planned {
    section: Section,
    name: String,
    command: String,
    rows: Vec<Row>,
    /// The name of the load whose records this one reads.
    reads: Option<String>,
    /// The topic that is deleted after this load.
    deletes: Option<String>,
}

/// The loads of one phase.
pub(super) struct Plan {
    pub(super) phase: Phase,
    /// These run first and are not recorded, so that a JVM has compiled its code.
    warm_up: Vec<Planned>,
    loads: Vec<Planned>,
}

impl Plan {
    pub(super) fn of(phase: Phase, scale: &Scale) -> Self {
        let mut plan = Self { phase, warm_up: Vec::new(), loads: Vec::new() };
        if phase == Phase::Groups {
            plan.groups(scale);
            return plan;
        }
        plan.warm_up(scale);
        for size in SIZES {
            plan.batches(scale, size);
            plan.single_records(scale, size);
            plan.latencies(scale, size);
        }
        plan.coordinators(scale);
        if phase == Phase::Written {
            plan.librdkafka(scale);
            plan.capacity(scale);
        }
        plan
    }

    /// The loads that the null broker can serve.
    pub(super) fn of_null(scale: &Scale) -> Self {
        let mut plan = Self { phase: Phase::Null, warm_up: Vec::new(), loads: Vec::new() };
        plan.add(Section::Batches, produce(Written, 1, KIB), batches_command(scale, "null", 1, KIB), &[]);
        for size in SIZES {
            plan.add(
                Section::SingleRecords,
                single_record(Written, size),
                single_command(scale, "null", size, 1, 1),
                &[],
            );
        }
        plan
    }

    /// Keeps the wanted loads, and those whose records they read.
    pub(super) fn retain(&mut self, wants: impl Fn(&str) -> bool) {
        let wanted = self.loads.iter().filter(|planned| wants(&planned.name));
        let read: Vec<String> = wanted.filter_map(|planned| planned.reads.clone()).collect();
        self.loads.retain(|planned| wants(&planned.name) || read.contains(&planned.name));
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.loads.iter().map(|planned| planned.name.clone()).collect()
    }

    /// Runs and records every load. Returns the broker's peak resident bytes, excluding the load of many partitions.
    pub(super) fn run(&self, server: &Server, turn: &mut Turn<'_>) -> Result<u64> {
        let mut peak_bytes = 0;
        for (index, planned) in self.warm_up.iter().chain(&self.loads).enumerate() {
            let load = Load::against(&server.target(), &planned.command)?;
            settle(load.bulk_bytes());
            let figures = load.run().with_context(|| planned.name.clone())?;
            if !matches!(load, Load::Partitions(_)) {
                peak_bytes = server.process().peak_resident_bytes()?.max(peak_bytes);
            }
            if index >= self.warm_up.len() {
                turn.record(&planned.name, figures)?;
            }
            if let Some(topic) = &planned.deletes {
                Connection::open(server.address())?.delete_topic(topic)?;
            }
        }
        Ok(peak_bytes)
    }

    fn add(&mut self, section: Section, name: impl Into<String>, command: String, figures: &[Figure<'_>]) -> &mut Self {
        let name = name.into();
        let rows = table::rows(&name, figures);
        self.loads.push(Planned { section, name, command, rows, reads: None, deletes: None });
        self
    }

    /// Declares that the last load reads the records of `load`.
    fn reads(&mut self, load: &str) {
        if let Some(last) = self.loads.last_mut() {
            last.reads = Some(load.to_owned());
        }
    }

    /// Deletes `topic` after the last load.
    fn delete(&mut self, topic: &str) {
        if let Some(last) = self.loads.last_mut() {
            last.deletes = Some(topic.to_owned());
        }
    }

    fn warm_up(&mut self, scale: &Scale) {
        let scale =
            &Scale { seconds: scale.warm_seconds / 2.0, single_seconds: scale.warm_seconds / 4.0, ..scale.clone() };
        self.add(Section::Batches, "warm-up", batches_command(scale, "warm-up", 1, KIB), &[]);
        self.add(Section::Fetch, "warm-up", fetch_command(scale, "warm-up", 1), &[]).delete("warm-up");
        self.add(Section::SingleRecords, "warm-up", single_command(scale, "warm-up-single", KIB, 1, 1), &[]);
        self.warm_up = std::mem::take(&mut self.loads);
    }

    fn batches(&mut self, scale: &Scale, size: usize) {
        let durability = self.phase.durability();
        for (partitions, topic) in [(1, format!("one-{size}")), (6, format!("six-{size}"))] {
            let figures: &[Figure<'_>] = match (durability, partitions) {
                (Written, 1) => &[RATE, CPU, ACK_P50, ACK_P99],
                (Written, _) => &[RATE, CPU],
                (Synced, _) => &[RATE, SPEED, CPU, ACK_P50],
            };
            let name = produce(durability, partitions, size);
            self.add(Section::Batches, &name, batches_command(scale, &topic, partitions, size), figures);
            if (durability, partitions) == (Written, 1) {
                for mebibytes in [1, 50] {
                    let command = fetch_command(scale, &topic, mebibytes);
                    self.add(Section::Fetch, fetch(mebibytes, size), command, &[SPEED, CPU]).reads(&name);
                }
            }
            self.delete(&topic);
        }
    }

    fn single_records(&mut self, scale: &Scale, size: usize) {
        let durability = self.phase.durability();
        let figures: &[Figure<'_>] = if durability == Written { &[ACK_P50, CPU_EACH] } else { &[ACK_P50] };
        let command = single_command(scale, &format!("single-{size}"), size, 1, 1);
        self.add(Section::SingleRecords, single_record(durability, size), command, figures);
        if durability == Synced {
            let name = format!("one record of {} a request, synced, 5 in flight × 8 connections", size_name(size));
            let command = single_command(scale, &format!("many-{size}"), size, 5, 8);
            self.add(Section::SingleRecords, name, command, &[RATE, ACK_P50]);
        }
    }

    fn latencies(&mut self, scale: &Scale, size: usize) {
        let (count, warmup) = (scale.roundtrips, scale.roundtrips / 2);
        let roundtrip = |rate: u32| {
            format!(
                "roundtrip --create --topic way-{size}-{rate} --record-size {size} --rate {rate} --count {count} \
                 --warmup {warmup}"
            )
        };
        let name = format!("record's way to a long poll, {}, {} each", self.phase.name(), size_name(size));
        if self.phase == Phase::Synced {
            self.add(Section::Latency, format!("{name}, sequential"), roundtrip(0), &[LATENCY_P50, LATENCY_P99]);
            return;
        }
        self.add(Section::Latency, format!("{name}, sequential"), roundtrip(0), &[LATENCY_P50, LATENCY_P99, CPU_EACH]);
        self.add(Section::Latency, format!("{name}, 1000 a second"), roundtrip(1_000), &[LATENCY_P50, LATENCY_P99]);

        let (records, warmup) = ((20_000.0 * scale.single_seconds) as u64, scale.warmup / 10);
        let command = format!(
            "produce --create --topic paced-{size} --record-size {size} --batch-records 10 --rate 20000 \
             --records {records} --seconds 65535 --warmup {warmup}"
        );
        let name = format!("20,000 records/s, written, 10 × {} a batch", size_name(size));
        self.add(Section::Latency, name, command, &[ACK_P50, ACK_P99]);
    }

    fn coordinators(&mut self, scale: &Scale) {
        let durability = self.phase.name();
        let limits = format!("--count {UNLIMITED} --seconds {} --warmup {}", scale.single_seconds, scale.warmup / 100);
        let command = format!("commits --create --topic commits --group commits {limits}");
        self.add(Section::Commits, format!("offset commit, {durability}, 1 in flight"), command, &COMMITS);

        let mut transactions = vec![
            ("1 producer", "--topic transactions-1"),
            ("100 producers, 6 partitions", "--topic transactions-100 --producers 100 --partitions 6"),
        ];
        if self.phase == Phase::Synced {
            transactions.push(("1 producer, older protocol", "--topic transactions-older --older-protocol"));
        }
        for (producers, flags) in transactions {
            let name = format!("transaction of one record of 1 KiB, {durability}, {producers}");
            self.add(Section::Transactions, name, format!("transactions --create {flags} {limits}"), &TRANSACTIONS);
        }
        if self.phase == Phase::Synced {
            let command = format!("group-start --group-prefix start --count {} --warmup 1", scale.delayed_groups);
            self.add(Section::Groups, "first member of a new group, by default", command, &GROUP_START);
        }
    }

    fn librdkafka(&mut self, scale: &Scale) {
        let flags = format!("--topic librdkafka --records {}", scale.produce_bytes / 2 / KIB as u64);
        let produce = "produce through librdkafka, written, 1 partition, 1 KiB each";
        let consume = "consume through librdkafka, 1 KiB each";
        self.add(Section::Librdkafka, produce, format!("librdkafka produce {flags}"), &[RATE, CPU]);
        self.add(Section::Librdkafka, consume, format!("librdkafka consume {flags}"), &[RATE, CPU]).reads(produce);
        self.delete("librdkafka");
    }

    /// The partitions come last, because their memory must not count towards the peak of the other loads.
    fn capacity(&mut self, scale: &Scale) {
        let Scale { connections, partitions, .. } = scale;
        let (command, label) =
            (format!("connections --count {connections}"), format!("{connections} idle connections"));
        self.add(Section::Capacity, "idle connections", command, &[(&label, "kb_each", "KB each")]);

        let command = format!("partitions --topic-prefix many- --count {partitions}");
        let label = &*format!("{partitions} partitions, made and written to");
        let figures = [(label, "usable_s", "s"), (label, "kb_each", "KB each"), (label, "cpu_s", "CPU s")];
        self.add(Section::Capacity, "partitions", command, &figures);
    }

    fn groups(&mut self, scale: &Scale) {
        let Scale { groups, rebalances, heartbeat_ms, group_members, idle_seconds, .. } = scale;
        let command = format!("group-start --group-prefix start --count {groups} --warmup {groups}");
        self.add(Section::Groups, "first member of a new group, initial delay 0", command, &GROUP_START);

        for (protocol, flag) in [("eager", ""), ("cooperative", "--cooperative")] {
            let name = format!("third member of a group, {protocol}");
            let label = format!("{name}, a heartbeat each {heartbeat_ms} ms");
            let command = format!(
                "group-rebalance --group-prefix rebalance --heartbeat-ms {heartbeat_ms} --count {rebalances} {flag}"
            );
            self.add(Section::Groups, name, command, &[(&label, "settled_max_ms", "ms at worst")]);
        }

        let command = format!(
            "group-size --group-prefix size --members {group_members} --heartbeat-ms {heartbeat_ms} \
             --idle {idle_seconds}"
        );
        let members = format!("{group_members} members of one group");
        let figures: [Figure<'_>; 6] = [
            (&format!("{members} join at once"), "settle_s", "s"),
            (&format!("{members} join at once"), "settle_cpu_s", "CPU s"),
            (&format!("{members}, resident peak"), "peak_resident_mb", "MB"),
            (&format!("{members}, beyond connections"), "kb_each", "KB each"),
            (&format!("{members}, a heartbeat"), "heartbeat_cpu_us", "CPU µs each"),
            (&format!("{members}, silent, in 10 s"), "silent_cpu_ms_in_10_s", "CPU ms"),
        ];
        self.add(Section::Groups, "members of one group", command, &figures);
    }
}

/// The rows of all phases, by section.
pub(super) fn rows(scale: &Scale) -> Vec<Row> {
    let mut loads: Vec<Planned> = Phase::ALL.into_iter().flat_map(|phase| Plan::of(phase, scale).loads).collect();
    loads.sort_by_key(|planned| planned.section);
    loads.into_iter().flat_map(|planned| planned.rows).collect()
}

fn size_name(bytes: usize) -> String {
    if bytes.is_multiple_of(KIB) { format!("{} KiB", bytes / KIB) } else { format!("{bytes} B") }
}

pub(super) fn produce(durability: Durability, partitions: i32, size: usize) -> String {
    let connections = if partitions == 1 { "1 partition" } else { "6 partitions, 4 connections" };
    format!("produce, {}, {connections}, 100 × {} a batch", durability.name(), size_name(size))
}

fn batches_command(scale: &Scale, topic: &str, partitions: i32, size: usize) -> String {
    let Scale { seconds, warmup, .. } = scale;
    let (connections, records) = (if partitions == 1 { 1 } else { 4 }, scale.produce_bytes / size as u64);
    format!(
        "produce --create --topic {topic} --record-size {size} --partitions {partitions} --connections {connections} \
         --records {records} --seconds {seconds} --warmup {warmup}"
    )
}

pub(super) fn single_record(durability: Durability, size: usize) -> String {
    format!("one record of {} a request, {}, 1 in flight", size_name(size), durability.name())
}

fn single_command(scale: &Scale, topic: &str, size: usize, in_flight: usize, connections: usize) -> String {
    let (seconds, warmup) = (scale.single_seconds, scale.warmup / 50);
    format!(
        "produce --create --topic {topic} --record-size {size} --batch-records 1 --in-flight {in_flight} \
         --connections {connections} --records {UNLIMITED} --seconds {seconds} --warmup {warmup}"
    )
}

pub(super) fn fetch(mebibytes: usize, size: usize) -> String {
    format!("fetch, cached, {mebibytes} MiB an answer, batches of 100 × {}", size_name(size))
}

fn fetch_command(scale: &Scale, topic: &str, mebibytes: usize) -> String {
    let (bytes, seconds) = (mebibytes << 20, scale.seconds / 2.0);
    format!("fetch --topic {topic} --max-bytes {bytes} --records {} --seconds {seconds}", u64::MAX)
}

#[cfg(test)]
mod tests;
