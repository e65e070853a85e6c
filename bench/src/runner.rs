//! The flags, the loop and the report that the benchmarks share.
//!
//! A benchmark lists its [`Step`]s and describes its table. In each round the steps run in order, and the sides of a
//! step take turns. Every second round reverses the sides, so that a machine's drift favours none of them.

pub(crate) mod results;
pub(crate) mod table;

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::Result;
use clap::Args;

use self::results::{Results, Side};
use crate::figures::{Figures, number};
use crate::server::pillion_binary;

/// The flags that select how much is measured.
#[derive(Debug, Clone, Args)]
pub(crate) struct Selection {
    /// Run one round with short loads
    #[arg(long)]
    pub(crate) quick: bool,
    /// Number of rounds [default: 3, or 1 with --quick]
    #[arg(long)]
    rounds: Option<usize>,
    /// Run only the loads whose name contains this text
    #[arg(long, default_value = "")]
    only: String,
}

impl Selection {
    pub(crate) fn rounds(&self, default: usize) -> usize {
        self.rounds.unwrap_or(if self.quick { 1 } else { default })
    }

    pub(crate) fn wants(&self, load: &str) -> bool {
        load.contains(&self.only)
    }
}

/// The flags that locate pillion and the files of a run.
#[derive(Debug, Clone, Args)]
pub(crate) struct Paths {
    /// Path of the pillion binary [default: next to this program]
    #[arg(long)]
    pillion: Option<PathBuf>,
    /// Directory for the JSON results and for broker data, which is removed afterwards; a database uses the temporary
    /// directory
    #[arg(long, default_value = "target/bench")]
    pub(crate) directory: PathBuf,
}

impl Paths {
    pub(crate) fn pillion(&self) -> Result<PathBuf> {
        pillion_binary(self.pillion.as_deref())
    }

    /// Starts a run that writes every measurement to `file` in the directory.
    pub(crate) fn runner(&self, file: &str, rounds: usize) -> Result<Runner> {
        fs::create_dir_all(&self.directory)?;
        Ok(Runner::new(rounds, Results::to_file(&self.directory.join(file))?))
    }
}

/// Work that each of `sides` does once per round.
pub(crate) struct Step<L> {
    name: String,
    sides: Vec<Side>,
    load: L,
}

impl<L> Step<L> {
    pub(crate) fn new(name: impl Into<String>, sides: &[Side], load: L) -> Self {
        Self { name: name.into(), sides: sides.to_vec(), load }
    }
}

/// One side's part of a step in one round.
pub(crate) struct Turn<'a> {
    pub(crate) round: usize,
    pub(crate) side: Side,
    results: &'a mut Results,
}

impl Turn<'_> {
    pub(crate) fn record(&mut self, load: &str, figures: Figures) -> Result<()> {
        self.results.add(self.round, self.side, load, figures)
    }
}

/// One run of a benchmark.
pub(crate) struct Runner {
    pub(crate) results: Results,
    rounds: usize,
    begun: Instant,
    ticks_at_start: Option<Ticks>,
}

impl Runner {
    pub(crate) fn new(rounds: usize, results: Results) -> Self {
        Self { results, rounds, begun: Instant::now(), ticks_at_start: Ticks::read() }
    }

    /// Runs all rounds of `steps`.
    pub(crate) fn run<L>(
        &mut self,
        steps: &[Step<L>],
        mut measure: impl FnMut(&L, &mut Turn<'_>) -> Result<()>,
    ) -> Result<()> {
        for round in 1..=self.rounds {
            for step in steps {
                let mut sides = step.sides.clone();
                if round.is_multiple_of(2) {
                    sides.reverse();
                }
                for side in sides {
                    eprintln!("round {round}: {}, {}", side.name(), step.name);
                    measure(&step.load, &mut Turn { round, side, results: &mut self.results })?;
                }
            }
        }
        Ok(())
    }

    /// Runs all rounds of a single load.
    pub(crate) fn run_load(
        &mut self,
        load: &str,
        sides: &[Side],
        mut measure: impl FnMut(Side) -> Result<Figures>,
    ) -> Result<()> {
        self.run(&[Step::new(load, sides, ())], |(), turn| turn.record(load, measure(turn.side)?))
    }

    /// Prints a table, its footnotes and the conditions of the run.
    pub(crate) fn report(&self, table: &str, footnotes: &str) {
        println!("\n{table}\n{footnotes}");
        if let Some((before, now)) = self.ticks_at_start.zip(Ticks::read()) {
            let percent = 100.0 * (now.stolen - before.stolen) as f64 / (now.all - before.all).max(1) as f64;
            println!("CPU steal time was {} % during the run", number(percent));
        }
        let file = self.results.path().map(|path| format!(" Every measurement: {}", path.display()));
        let seconds = self.begun.elapsed().as_secs();
        println!("Rounds: {}, medians are shown. It took {seconds} s.{}", self.rounds, file.unwrap_or_default());
    }
}

/// The machine's CPU time since boot, and the part of it that a virtual machine's host has taken.
#[derive(Clone, Copy)]
struct Ticks {
    all: u64,
    stolen: u64,
}

impl Ticks {
    fn read() -> Option<Self> {
        let stat = fs::read_to_string("/proc/stat").ok()?;
        let ticks: Vec<u64> = stat.lines().next()?.split_whitespace().filter_map(|tick| tick.parse().ok()).collect();
        Some(Self { all: ticks.iter().take(8).sum(), stolen: *ticks.get(7)? })
    }
}

#[cfg(test)]
mod tests;
