//! `make bench`: pillion's broker and Apache Kafka under the same loads in one run, and the limits of the machine.
//!
//! One broker runs at a time. A round starts each side once for each phase.

mod plan;
mod scale;

use std::fs;

use anyhow::{Context, Result};
use clap::Args;

use self::plan::{Phase, Plan};
use self::scale::Scale;
use crate::children::OwnFolder;
use crate::connection::Connection;
use crate::figures::{Figures, number};
use crate::limits::{Limits, settle};
use crate::load::partitions::PartitionsLoad;
use crate::runner::results::{Results, Side};
use crate::runner::table::{self, Column, Figure, MISSING, Row, Table};
use crate::runner::{Paths, Selection, Step, Turn};
use crate::server::Durability::{self, Synced, Written};
use crate::server::{Program, kafka_if_configured};
use crate::start;

const LIMITS: &str = "limits";
const START: &str = "start and idleness";
const BINARY: &str = "binary";
const MANY_PARTITIONS: &str = "many partitions";

const START_FIGURES: [Figure<'_>; 5] = [
    ("start to first ApiVersions", "start_ms", "ms"),
    ("start to first ApiVersions", "start_cpu_ms", "CPU ms"),
    ("idle, resident", "idle_resident_mb", "MB"),
    ("idle, in 10 s", "idle_cpu_ms_in_10_s", "CPU ms"),
    ("idle, threads", "idle_threads", "threads"),
];
const KAFKA: Column = Column::new("Kafka", Side::Kafka);
const TABLE: Table = Table { medians: &[Column::PILLION, KAFKA], ratios: &[("ratio", Column::PILLION, KAFKA)] };
const FOOTNOTES: &str = "\
Written: acknowledged once in the page cache (Kafka's default, pillion with log.durability=async). Synced: acknowledged
once on disk (Kafka with log.flush.interval.messages=1, for its internal topics too; pillion by default). Initial delay 0:
group.initial.rebalance.delay.ms, which is 3,000 by default in Kafka and 0 in pillion. acks=all, 5 requests in flight on 1
connection unless stated. Before anything is measured each broker is kept busy for some seconds, and before each load for
some records. CPU is the broker's, user and system; s/GB are seconds for 10⁹ bytes of record batches, through librdkafka
(kcat with its defaults) of values. For both brokers the memory that a load's page cache will take is touched beforehand.";

/// Measure pillion, and also Apache Kafka if KAFKA_HOME or KAFKA_CLASSPATH is set
#[derive(Debug, Clone, Args)]
pub(crate) struct Suite {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    paths: Paths,
}

enum Work {
    Limits,
    Loads(Plan),
    ManyPartitions(u32),
}

impl Suite {
    /// Runs everything and prints the table.
    pub(crate) fn run(&self) -> Result<()> {
        let binary = self.paths.pillion()?;
        let (pillion, null) = (Program::Pillion(binary.clone()), Program::Null(std::env::current_exe()?));
        let kafka = kafka_if_configured()?;
        let brokers: &[Side] = if kafka.is_some() { &[Side::Pillion, Side::Kafka] } else { &[Side::Pillion] };
        let scale = if self.selection.quick { Scale::quick() } else { Scale::full() };
        let limits = Limits { directory: self.paths.directory.clone(), seconds: scale.limit_seconds };

        let mut runner = self.paths.runner("bench.jsonl", self.selection.rounds(3))?;
        runner.run(&self.steps(&scale, brokers), |work, turn| match work {
            Work::Limits => turn.record(LIMITS, limits.run()?),
            Work::Loads(plan) => {
                let program = match (turn.side, &kafka) {
                    (Side::Kafka, Some(kafka)) => kafka,
                    (Side::Null, _) => &null,
                    _ => &pillion,
                };
                self.loads(program, plan, &scale, turn)
            }
            Work::ManyPartitions(count) => turn.record(MANY_PARTITIONS, self.many_partitions(&pillion, *count)?),
        })?;
        let size = Figures::of("binary_mb", fs::metadata(binary)?.len() as f64 / 1e6);
        runner.results.add(0, Side::Pillion, BINARY, size)?;
        println!("{}", machine(&runner.results));
        runner.report(&TABLE.render(&rows(&scale), &runner.results), FOOTNOTES);
        Ok(())
    }

    fn steps(&self, scale: &Scale, brokers: &[Side]) -> Vec<Step<Work>> {
        let mut steps = vec![Step::new(LIMITS, &[Side::Machine], Work::Limits)];
        let mut plans = vec![(Plan::of_null(scale), &[Side::Null][..])];
        plans.extend(Phase::ALL.map(|phase| (Plan::of(phase, scale), brokers)));
        for (mut plan, sides) in plans {
            plan.retain(|load| self.selection.wants(load));
            if !plan.names().is_empty() || self.measures_start(&plan) {
                steps.push(Step::new(plan.phase.name(), sides, Work::Loads(plan)));
            }
        }
        if let Some(count) = scale.many_partitions.filter(|_| self.selection.wants(MANY_PARTITIONS)) {
            steps.push(Step::new(MANY_PARTITIONS, &[Side::Pillion], Work::ManyPartitions(count)));
        }
        steps
    }

    fn measures_start(&self, plan: &Plan) -> bool {
        plan.phase == Phase::Written && self.selection.wants(START)
    }

    /// Starts a broker and runs the loads of one phase.
    fn loads(&self, program: &Program, plan: &Plan, scale: &Scale, turn: &mut Turn<'_>) -> Result<()> {
        let folder = OwnFolder::data(&self.paths.directory, program.name())?;
        // A first start syncs a few files, and would wait for the previous side's dirty pages.
        settle(0);
        let durability = plan.phase.durability();
        let mut server = program.start(folder.path(), durability, plan.phase.settings())?;
        if self.measures_start(plan) {
            turn.record(START, start::look(&server, scale.idle_seconds)?)?;
        }
        let peak_bytes = plan.run(&server, turn).or_else(|error| server.check_running().and(Err(error)))?;
        if matches!(plan.phase, Phase::Written | Phase::Synced) {
            turn.record(&peak(durability), Figures::of("peak_resident_mb", peak_bytes as f64 / 1e6))?;
        }
        server.stop()
    }

    /// Creates many partitions, and times a start after a clean stop and another after SIGKILL.
    fn many_partitions(&self, program: &Program, count: u32) -> Result<Figures> {
        let folder = OwnFolder::data(&self.paths.directory, "many")?;
        let start = || program.start(folder.path(), Synced, &[]);
        let server = start()?;
        let load = PartitionsLoad { target: server.target(), topic_prefix: "many-".to_owned(), count };
        let mut figures = load.run()?;
        server.stop()?;
        for (name, kill) in [("restart_s", true), ("restart_after_kill_s", false)] {
            let server = start()?;
            figures.add(name, server.started_in.as_secs_f64());
            load.check(&mut Connection::open(server.address())?).context(name)?;
            if kill { server.kill()? } else { server.stop()? }
        }
        Ok(figures)
    }
}

/// The name under which a phase's peak memory is recorded.
fn peak(durability: Durability) -> String {
    format!("peak under the {} loads", durability.name())
}

fn rows(scale: &Scale) -> Vec<Row> {
    let mut rows = table::rows(START, &START_FIGURES);
    for durability in [Written, Synced] {
        rows.extend(table::rows(&peak(durability), &[("resident, {}", "peak_resident_mb", "MB")]));
    }
    rows.extend(table::rows(BINARY, &[("{}", "binary_mb", "MB")]));
    rows.extend(plan::rows(scale));
    if let Some(count) = scale.many_partitions {
        let created = format!("{count} partitions, made and written to, synced");
        let figures: [Figure<'_>; 4] = [
            (&created, "usable_s", "s"),
            (&created, "resident_mb", "MB"),
            (&format!("{count} partitions, start after a clean stop"), "restart_s", "s"),
            (&format!("{count} partitions, start after SIGKILL"), "restart_after_kill_s", "s"),
        ];
        rows.extend(table::rows(MANY_PARTITIONS, &figures));
    }
    rows
}

/// The limits of the machine, as measured in the same run.
fn machine(results: &Results) -> String {
    let text = |median: Option<f64>| median.map_or_else(|| MISSING.to_owned(), number);
    let limit = |name: &str| text(results.median(Side::Machine, LIMITS, name));
    let null = |load: &str, name: &str| text(results.median(Side::Null, load, name));
    let (batches, single) = (plan::produce(Written, 1, plan::KIB), plan::single_record(Written, plan::KIB));
    format!(
        "Limits of this machine, same run (MB and GB are powers of ten, KiB of two):
- fdatasync after an append of 4 KiB: p50 {} µs, over fallocated blocks {} µs; appends of 100 KiB, each synced: {} MB/s, over fallocated blocks {} MB/s, of 4 MiB {} MB/s
- append of 100 KiB with CRC-32C to the page cache: {} MB/s, {} CPU s/GB; CRC-32C alone {} MB/s
- loopback, 128 KiB per write: {} MB/s, {} + {} CPU s/GB; a 1 KiB request and a 100 B response between two threads: p50 {} µs
- null broker: {} records/s in batches of 100 × 1 KiB, {} CPU s/GB; one record of 1 KiB per request: p50 {} µs, {} CPU µs each",
        limit("fdatasync_4_kib_append_p50_us"),
        limit("fdatasync_4_kib_fallocated_p50_us"),
        limit("fdatasync_100_kib_append_mb_per_s"),
        limit("fdatasync_100_kib_fallocated_mb_per_s"),
        limit("fdatasync_4_mib_fallocated_mb_per_s"),
        limit("append_crc_100_kib_mb_per_s"),
        limit("append_crc_100_kib_cpu_s_per_gb"),
        limit("crc_100_kib_mb_per_s"),
        limit("loopback_128_kib_mb_per_s"),
        limit("loopback_128_kib_send_cpu_s_per_gb"),
        limit("loopback_128_kib_receive_cpu_s_per_gb"),
        limit("request_answer_p50_us"),
        null(&batches, "records_per_s"),
        null(&batches, "cpu_s_per_gb"),
        null(&single, "ack_p50_us"),
        null(&single, "cpu_us_each"),
    )
}

#[cfg(test)]
mod tests;
