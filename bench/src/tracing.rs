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
mod table;

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::Args;

use self::mode::Mode;
pub(crate) use self::mode::Telemetry;
use self::sink::Sink;
use crate::cdc::traced::TracedDrains;
use crate::children::OwnFolder;
use crate::figures::{Figures, number};
use crate::load::Target;
use crate::load::produce::ProduceLoad;
use crate::load::roundtrip::RoundtripLoad;
use crate::server::{Durability, Program};
use crate::suite::StealClock;
use crate::suite::results::{Results, Side};

/// Measure what tracing costs: off, 1 % and 100 % of traces sampled, alternating
#[derive(Debug, Clone, Args)]
pub(crate) struct TracingSuite {
    /// One round of short loads
    #[arg(long)]
    quick: bool,
    /// Rounds [default: 5, with --quick 1]
    #[arg(long)]
    rounds: Option<usize>,
    /// Only loads whose name contains this
    #[arg(long, default_value = "")]
    only: String,
    /// Our binary [default: beside this program]
    #[arg(long)]
    pillion: Option<PathBuf>,
    /// Where brokers' data and the JSON lines go; Postgres' data is where temporary files are
    #[arg(long, default_value = "target/bench")]
    directory: PathBuf,
}

/// Records of one turn: fewer bytes than a broker leaves unsynced, so that no disk hides what tracing costs where none is waited for.
const PRODUCE_RECORDS: u64 = 40_000;
const ROUNDTRIPS: u64 = 400;

/// How much is done in a round.
struct Scale {
    broker_turns: usize,
    drain_turns: usize,
    rows: u64,
}

impl TracingSuite {
    /// Runs everything and prints the table.
    pub(crate) fn run(&self) -> Result<()> {
        let (begun, steal) = (Instant::now(), StealClock::start());
        let scale = match self.quick {
            true => Scale { broker_turns: 3, drain_turns: 1, rows: 20_000 },
            // Drains of some seconds: in one of a single second, a breath or a commit more is several per cent.
            false => Scale { broker_turns: 24, drain_turns: 4, rows: 400_000 },
        };
        let rounds = self.rounds.unwrap_or(if self.quick { 1 } else { 5 });
        ensure!(rounds > 0, "one round at least");
        fs::create_dir_all(&self.directory)?;
        let pillion = Program::pillion(self.pillion.as_deref())?;
        let mut results = Results::to_file(&self.directory.join("bench-tracing.jsonl"))?;
        let mut drains = TracedDrains::start(self.directory.clone(), pillion.clone())?;
        for round in 1..=rounds {
            for durability in [Durability::Synced, Durability::Written] {
                if table::broker_loads(durability).iter().any(|load| self.wants(load)) {
                    self.brokers(round, (&pillion, durability), &scale, &mut results)?;
                }
            }
            for each in TracedDrains::TRANSACTIONS.into_iter().filter(|each| self.wants(&table::drain(*each))) {
                connectors(round, (&mut drains, each), &scale, &mut results)?;
            }
        }
        if let Some(percent) = steal.percent() {
            println!("the host took {} % of the processors' time away during the run", number(percent));
        }
        println!("\n{}\n{}", table::render(&results), table::FOOTNOTES);
        let (seconds, lines) = (begun.elapsed().as_secs(), results.path().display());
        println!("Rounds: {rounds}, medians are shown. It took {seconds} s. Every measurement: {lines}");
        Ok(())
    }

    fn wants(&self, load: &str) -> bool {
        load.contains(&self.only)
    }

    /// A broker for each mode, all running; they are loaded in turns: throughput, then one record's way.
    fn brokers(
        &self,
        round: usize,
        (pillion, durability): (&Program, Durability),
        scale: &Scale,
        results: &mut Results,
    ) -> Result<()> {
        let [produce, way] = table::broker_loads(durability);
        eprintln!("round {round}: {produce}, {way}");
        let mut brokers = Vec::new();
        for mode in Mode::in_turn(round) {
            let (folder, sink) = (OwnFolder::data(&self.directory, &format!("tracing-{mode:?}"))?, Sink::start()?);
            let telemetry = Telemetry::to(&sink, mode);
            let settings = telemetry.broker_settings();
            let broker =
                pillion.start_with(folder.path(), durability, settings, |command| telemetry.told_to(command))?;
            brokers.push((mode, broker, sink, folder));
        }
        for turn in 0..scale.broker_turns {
            for (mode, broker, ..) in &brokers {
                let (share, create) = (Some(1.0 / mode.sampled_every() as f64), turn == 0);
                crate::limits::settle(256 << 20);
                let produced = produce_load(broker.target(), share, create).run()?;
                results.add(round, Side::Pillion, &table::load(&produce, *mode), produced)?;
                rustix::fs::sync();
                let seen = roundtrip_load(broker.target(), share, create).run()?;
                results.add(round, Side::Pillion, &table::load(&way, *mode), seen)?;
            }
            brokers.rotate_left(1);
        }
        for (mode, broker, sink, _folder) in brokers {
            broker.stop()?;
            let mut spans = Figures::default();
            add_spans(&mut spans, &sink, PRODUCE_RECORDS * scale.broker_turns as u64);
            results.add(round, Side::Pillion, &table::load(&produce, mode), spans)?;
        }
        Ok(())
    }
}

/// A backlog for each share of sampled rows; the one of 1 % is drained in turns with tracing and without.
fn connectors(
    round: usize,
    (drains, each): (&mut TracedDrains, u64),
    scale: &Scale,
    results: &mut Results,
) -> Result<()> {
    let (load, sink) = (table::drain(each), Sink::start()?);
    eprintln!("round {round}: {load}");
    for mut modes in [vec![Mode::OneInHundred, Mode::Off], vec![Mode::All]] {
        drains.with_backlog((scale.rows, each), modes[0].sampled_every(), |drain| {
            for _ in 0..scale.drain_turns {
                for mode in &modes {
                    let mut figures = drain(Telemetry::to(&sink, *mode))?;
                    add_spans(&mut figures, &sink, scale.rows);
                    results.add(round, Side::Pillion, &table::load(&load, *mode), figures)?;
                }
                modes.reverse();
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// How many spans have come, in all and for each record; to be asked once the programs have ended.
fn add_spans(figures: &mut Figures, sink: &Sink, records: u64) {
    let spans = sink.take() as f64;
    figures.add("spans", spans);
    figures.add("spans_each", spans / records as f64);
}

fn produce_load(target: Target, traced: Option<f64>, create: bool) -> ProduceLoad {
    ProduceLoad {
        target,
        topic: "traced".to_owned(),
        create,
        partitions: 1,
        record_size: 1024,
        batch_records: 100,
        in_flight: 5,
        connections: 1,
        acks: -1,
        records: PRODUCE_RECORDS,
        seconds: 60.0,
        warmup: PRODUCE_RECORDS / 20,
        rate: 0.0,
        traced,
    }
}

fn roundtrip_load(target: Target, traced: Option<f64>, create: bool) -> RoundtripLoad {
    RoundtripLoad {
        target,
        topic: "traced-way".to_owned(),
        create,
        record_size: 1024,
        count: ROUNDTRIPS,
        warmup: ROUNDTRIPS / 4,
        rate: 0.0,
        traced,
    }
}
