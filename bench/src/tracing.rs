//! `make bench-tracing`: what tracing costs. Broker and connector with tracing off, with one trace in a hundred sampled
//! and with all of them, in one run.
//!
//! ```text
//! produce, roundtrip ─▶ broker (telemetry.broker.spans=sampled) ─┐
//! backlog of rows ─▶ connector ─▶ broker ─▶ consumer             ├─ OTLP ─▶ sink, which only counts
//!                        └───────────────────────────────────────┘
//! ```
//! Every record and row carries a trace context in every mode; modes take many short turns and change places, for a shared
//! machine drifts by more in a minute than tracing costs. Figures are medians over all turns. Every measurement is also a
//! JSON line in a file.

mod mode;
mod sink;

use anyhow::{Result, ensure};
use clap::Args;

use self::mode::Mode;
pub(crate) use self::mode::Telemetry;
pub(crate) use self::sink::Sink;
use crate::cdc::backlog::{self, Shape};
use crate::cdc::database::Database;
use crate::cdc::drain;
use crate::cdc::relay::Ways;
use crate::children::OwnFolder;
use crate::figures::Figures;
use crate::limits::settle;
use crate::load::Load;
use crate::runner::results::Side;
use crate::runner::table::{self, Figure, Table};
use crate::runner::{Paths, Selection, Step, Turn};
use crate::server::{Durability, Program};

/// The records of one turn. They have fewer bytes than a broker leaves unsynced, so that the disk does not hide the
/// cost of tracing.
const PRODUCE_RECORDS: u64 = 40_000;

const PRODUCE_FIGURES: [Figure<'_>; 2] = [("{}, records/s", "records_per_s", ""), ("{}, spans", "spans", "")];
const ROUNDTRIP_FIGURES: [Figure<'_>; 1] = [("{}, µs p50", "way_p50_us", "")];
const DRAIN_FIGURES: [Figure<'_>; 4] = [
    ("{}, rows/s", "rows_per_s", ""),
    ("{}, CPU µs a row", "cpu_us_each", ""),
    ("{}, spans a row", "spans_each", ""),
    ("{}, MB at most", "connector_peak_mb", ""),
];
const TABLE: Table = Table {
    medians: &[Mode::Off.column(), Mode::OneInHundred.column(), Mode::All.column()],
    ratios: &[
        ("1 % / off", Mode::OneInHundred.column(), Mode::Off.column()),
        ("100 % / off", Mode::All.column(), Mode::Off.column()),
    ],
};
const FOOTNOTES: &str = "\
Every record and row carries a trace context of its own in every mode. 1 % and 100 %: so many of them sampled, the broker
with telemetry.broker.spans=sampled. Spans go by HTTP to a sink in the load generator that only counts them; it shares the
machine. Rows have 500 bytes of payload, records 1 KiB, batches 100 records. Spans: received until everything had ended; a
relayed row has one, and each batch with a sampled record two (one where nothing is synced).";

/// Measure what tracing costs: off, 1 % and 100 % of traces sampled, alternating
#[derive(Debug, Clone, Args)]
#[command(mut_arg("rounds", |rounds| rounds.help("Number of rounds [default: 5, or 1 with --quick]")))]
pub(crate) struct TracingSuite {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    paths: Paths,
}

/// How much is done in a round.
struct Scale {
    broker_turns: usize,
    drain_turns: usize,
    rows: u64,
}

enum Work {
    Brokers(Durability),
    Connectors(Shape),
}

impl TracingSuite {
    /// Runs everything and prints the table.
    pub(crate) fn run(&self) -> Result<()> {
        let scale = match self.selection.quick {
            true => Scale { broker_turns: 3, drain_turns: 1, rows: 20_000 },
            // A drain lasts several seconds, because one more delay or commit is several per cent of a single second.
            false => Scale { broker_turns: 24, drain_turns: 4, rows: 400_000 },
        };
        let rounds = self.selection.rounds(5);
        ensure!(rounds > 0, "at least one round is required");
        let (mut steps, mut rows) = (Vec::new(), Vec::new());
        for durability in [Durability::Synced, Durability::Written] {
            let [produce, roundtrip] = broker_loads(durability);
            if self.selection.wants(&produce) || self.selection.wants(&roundtrip) {
                steps.push(Step::new(format!("{produce}, {roundtrip}"), &[Side::Pillion], Work::Brokers(durability)));
                rows.extend(table::rows(&produce, &PRODUCE_FIGURES));
                rows.extend(table::rows(&roundtrip, &ROUNDTRIP_FIGURES));
            }
        }
        for shape in [Shape::Single, Shape::Hundred].into_iter().filter(|shape| self.selection.wants(shape.name())) {
            steps.push(Step::new(shape.name(), &[Side::Pillion], Work::Connectors(shape)));
            rows.extend(table::rows(shape.name(), &DRAIN_FIGURES));
        }

        let ways = Ways { directory: self.paths.directory.clone(), pillion: self.paths.pillion()?, ..Ways::default() };
        let mut runner = self.paths.runner("bench-tracing.jsonl", rounds)?;
        let database = Database::start()?;
        runner.run(&steps, |work, turn| match *work {
            Work::Brokers(durability) => brokers(&ways, durability, &scale, turn),
            Work::Connectors(shape) => connectors(&database, &ways, shape, &scale, turn),
        })?;
        runner.report(&TABLE.render(&rows, &runner.results), FOOTNOTES);
        Ok(())
    }
}

/// The names of a broker's throughput load and its latency load.
fn broker_loads(durability: Durability) -> [String; 2] {
    let synced = if durability == Durability::Synced { "synced" } else { "not synced" };
    [format!("produce, {synced}"), format!("a record's way, {synced}")]
}

/// Starts a broker for each mode, and loads them in turns.
fn brokers(ways: &Ways, durability: Durability, scale: &Scale, turn: &mut Turn<'_>) -> Result<()> {
    let [produce, roundtrip] = broker_loads(durability);
    let (pillion, mut brokers) = (Program::Pillion(ways.pillion.clone()), Vec::new());
    for mode in Mode::in_turn(turn.round) {
        let (folder, sink) = (OwnFolder::data(&ways.directory, &format!("tracing-{mode:?}"))?, Sink::start()?);
        let telemetry = Telemetry::to(&sink, mode);
        let settings = telemetry.broker_settings();
        let broker = pillion.start_with(folder.path(), durability, settings, |command| telemetry.told_to(command))?;
        brokers.push((mode, broker, sink, folder));
    }
    for index in 0..scale.broker_turns {
        for (mode, broker, ..) in &brokers {
            let (share, create) = (1.0 / mode.sampled_every() as f64, if index == 0 { "--create" } else { "" });
            let run = |load: &str| Load::against(&broker.target(), &format!("{load} --traced {share} {create}"))?.run();
            settle(256 << 20);
            let produced = run(&format!("produce --topic traced --records {PRODUCE_RECORDS} --warmup 2000"))?;
            turn.record(&mode.load(&produce), produced)?;
            rustix::fs::sync();
            turn.record(&mode.load(&roundtrip), run("roundtrip --topic traced-way --count 400 --warmup 100")?)?;
        }
        brokers.rotate_left(1);
    }
    for (mode, broker, sink, _folder) in brokers {
        broker.stop()?;
        let records = PRODUCE_RECORDS * scale.broker_turns as u64;
        turn.record(&mode.load(&produce), with_spans(Figures::default(), &sink, records))?;
    }
    Ok(())
}

/// Writes a backlog for each share of sampled rows. That of 1 % is drained in turns with and without tracing.
fn connectors(database: &Database, ways: &Ways, shape: Shape, scale: &Scale, turn: &mut Turn<'_>) -> Result<()> {
    let sink = Sink::start()?;
    for mut modes in [vec![Mode::OneInHundred, Mode::Off], vec![Mode::All]] {
        let backlog = backlog::write_traced(database, shape, scale.rows, Some(modes[0].sampled_every()))?;
        for _ in 0..scale.drain_turns {
            for &mode in &modes {
                let ways = Ways { telemetry: Telemetry::to(&sink, mode), ..ways.clone() };
                let figures = drain::to_consumer(database, &ways, Side::Pillion, &backlog)?;
                turn.record(&mode.load(shape.name()), with_spans(figures, &sink, scale.rows))?;
            }
            modes.reverse();
        }
        backlog.remove(database)?;
    }
    Ok(())
}

/// Adds the number of received spans, in total and per record. The programs must have exited.
fn with_spans(mut figures: Figures, sink: &Sink, records: u64) -> Figures {
    let spans = sink.take() as f64;
    figures.add("spans", spans);
    figures.add("spans_each", spans / records as f64);
    figures
}
