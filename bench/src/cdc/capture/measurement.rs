//! One side publishes one workload: its rate, its CPU time and its memory.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};

use super::Format;
use super::workload::{BACKLOG_SLOT, PUBLICATION, TABLES, Workload};
use crate::cdc::consumer::Consumer;
use crate::cdc::database::Database;
use crate::cdc::relay::{Relay, Ways};
use crate::figures::Figures;
use crate::memory::with_peaks;
use crate::runner::results::Side;

const SLOT: &str = "capture";
const TOPIC_PREFIX: &str = "bench";
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// PostgreSQL sends nothing of a transaction before it has decoded all of it.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// How long the connector keeps running after the last expected record, so that surplus records are noticed.
const SURPLUS_WAIT: Duration = Duration::from_millis(500);
/// Debezium's snapshot settings, besides the tuning that the outbox benchmark uses.
const DEBEZIUM_SNAPSHOT: [&str; 2] = ["snapshot.fetch.size=10240", "snapshot.max.threads=2"];

/// The progress of the consumers, of which each table has one.
#[derive(Default)]
struct Consumed {
    records: [AtomicU64; 4],
    bytes: AtomicU64,
    is_stopping: AtomicBool,
}

impl Consumed {
    fn records(&self) -> [u64; 4] {
        self.records.each_ref().map(|count| count.load(Relaxed))
    }

    fn count(&self, table: usize, mut consumer: Consumer) -> Result<()> {
        loop {
            let is_last = self.is_stopping.load(Relaxed);
            let records = consumer.poll(|header, _| {
                self.bytes.fetch_add(header.size() as u64, Relaxed);
                Ok(())
            });
            let records = records.inspect_err(|_| self.is_stopping.store(true, Relaxed))?;
            self.records[table].fetch_add(records, Relaxed);
            if is_last && records == 0 {
                return Ok(());
            }
        }
    }
}

/// Starts a new broker and connector, and fails unless every topic gets exactly the expected number of records.
pub(super) fn measure(
    database: &Database,
    ways: &Ways,
    side: Side,
    workload: &Workload,
    format: Format,
) -> Result<Figures> {
    if !workload.is_snapshot {
        database.copy_slot(BACKLOG_SLOT, SLOT)?;
    }
    let mut relay = Relay::start(ways, side, database, SLOT)?;
    relay.arguments = arguments(side, workload, format);
    let consumers =
        TABLES.map(|table| Consumer::of_new_topic(relay.address(), &format!("{TOPIC_PREFIX}.public.{table}")));
    let consumers = consumers.into_iter().collect::<Result<Vec<_>>>()?;
    let consumed = &Consumed::default();
    let mut figures = thread::scope(|scope| {
        let count = |(table, consumer)| scope.spawn(move || consumed.count(table, consumer));
        let threads: Vec<_> = consumers.into_iter().enumerate().map(count).collect();
        let figures = observe(database, &mut relay, workload, consumed);
        consumed.is_stopping.store(true, Relaxed);
        for thread in threads {
            thread.join().map_err(|_| anyhow!("a consumer panicked"))??;
        }
        figures
    })?;
    relay.stop(database)?;
    let (found, expected) = (consumed.records(), workload.records);
    ensure!(found == expected, "{} published {found:?} records for {TABLES:?} instead of {expected:?}", side.name());
    figures.add("bytes_each", consumed.bytes.load(Relaxed) as f64 / found.iter().sum::<u64>() as f64);
    Ok(figures)
}

/// Runs the connector until the consumers have every record.
fn observe(database: &Database, relay: &mut Relay, workload: &Workload, consumed: &Consumed) -> Result<Figures> {
    relay.start_connector()?;
    if workload.is_snapshot {
        database.wait("the connector to create its slot", Duration::from_millis(1), || {
            relay.check_running()?;
            database.maybe_text(&format!("SELECT 1 FROM pg_replication_slots WHERE slot_name = '{SLOT}'"))
        })?;
    } else {
        database.wait_streaming(SLOT, || relay.check_running())?;
    }
    let figures = with_peaks(&relay.processes()?, || await_records(relay, workload, consumed))?;
    thread::sleep(SURPLUS_WAIT);
    relay.kill_connector()?;
    Ok(figures)
}

fn await_records(relay: &mut Relay, workload: &Workload, consumed: &Consumed) -> Result<Figures> {
    let (begun, cpu) = (Instant::now(), relay.cpu_time()?);
    let (mut records, mut last_arrival) = ([0; 4], begun);
    while records.iter().zip(workload.records).any(|(found, expected)| *found < expected) {
        thread::sleep(SAMPLE_INTERVAL);
        relay.check_running()?;
        if consumed.records() != records {
            (records, last_arrival) = (consumed.records(), Instant::now());
        }
        let is_waiting = last_arrival.elapsed() < SILENCE_MAX && !consumed.is_stopping.load(Relaxed);
        ensure!(is_waiting, "only {records:?} of {:?} records arrived", workload.records);
    }
    let (time, cpu) = (begun.elapsed(), relay.cpu_time()?.saturating_sub(cpu));

    let rows = workload.records.iter().sum::<u64>() as f64;
    let mut figures = Figures::default();
    figures.add("rows", rows);
    figures.add("rows_per_s", rows / time.as_secs_f64());
    figures.add("cpu_us_each", cpu.as_secs_f64() * 1e6 / rows);
    Ok(figures)
}

/// The connector's arguments that differ from those of the outbox benchmark.
fn arguments(side: Side, workload: &Workload, format: Format) -> Vec<String> {
    let has_schemas = format == Format::Schemas;
    let mut settings = vec![
        format!("topic.prefix={TOPIC_PREFIX}"),
        format!("table.include.list={}", TABLES.map(|table| format!("public.{table}")).join(",")),
        format!("publication.name={PUBLICATION}"),
        format!("snapshot.mode={}", if workload.is_snapshot { "initial" } else { "no_data" }),
    ];
    let options: &[&str] = if side == Side::Debezium {
        settings.extend(["key", "value"].map(|part| format!("{part}.converter.schemas.enable={has_schemas}")));
        settings.extend(DEBEZIUM_SNAPSHOT.map(str::to_owned));
        &["--router", "none", "--sink", "connect"]
    } else {
        settings.push(format!("schemas.enable={has_schemas}"));
        &["--capture", "tables", "--auto-init"]
    };
    let settings = settings.into_iter().flat_map(|setting| ["--set".to_owned(), setting]);
    options.iter().map(|&option| option.to_owned()).chain(settings).collect()
}
