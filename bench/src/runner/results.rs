//! The measurements of a run, by side and load.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Map, Value, json};

use crate::figures::Figures;
use crate::latency::median;

/// The subject of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Pillion,
    /// Apache Kafka. In a connector's benchmark, pillion's connector publishes to it.
    Kafka,
    /// The broker that stores nothing.
    Null,
    /// The machine without a broker.
    Machine,
    /// PostgreSQL's walsender, whose output is discarded.
    Walsender,
    /// Debezium, which publishes to Apache Kafka.
    Debezium,
    /// The same with tuned settings, in a run that may also measure its defaults.
    TunedDebezium,
    /// One of several pillion binaries, by its position on the command line.
    Build(usize),
}

impl Side {
    /// Its name in the JSON lines and in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pillion | Self::Build(_) => "pillion",
            Self::Kafka => "kafka",
            Self::Null => "null",
            Self::Machine => "machine",
            Self::Walsender => "walsender",
            Self::Debezium => "debezium",
            Self::TunedDebezium => "tuned debezium",
        }
    }
}

/// All measurements, in the order in which they were taken.
#[derive(Debug, Default)]
pub(crate) struct Results {
    measurements: Vec<(Side, String, Figures)>,
    file: Option<(PathBuf, File)>,
}

impl Results {
    /// Empties the file at `path`, to which each measurement is then appended as a JSON line.
    pub(crate) fn to_file(path: &Path) -> Result<Self> {
        let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { measurements: Vec::new(), file: Some((path.to_owned(), file)) })
    }

    pub(crate) fn path(&self) -> Option<&Path> {
        self.file.as_ref().map(|(path, _)| path.as_path())
    }

    pub(crate) fn add(&mut self, round: usize, side: Side, load: &str, figures: Figures) -> Result<()> {
        if let Some((_, file)) = &mut self.file {
            let mut line = Map::new();
            line.insert("round".to_owned(), json!(round));
            line.insert("side".to_owned(), json!(side.name()));
            if let Side::Build(index) = side {
                line.insert("binary".to_owned(), json!(index + 1));
            }
            line.insert("load".to_owned(), json!(load));
            line.extend(figures.to_json());
            writeln!(file, "{}", Value::Object(line))?;
        }
        self.measurements.push((side, load.to_owned(), figures));
        Ok(())
    }

    /// A figure's value in each round.
    pub(crate) fn values(&self, side: Side, load: &str, figure: &str) -> Vec<f64> {
        let rounds = self.measurements.iter().filter(|(subject, name, _)| *subject == side && name == load);
        rounds.filter_map(|(.., figures)| figures.get(figure)).collect()
    }

    pub(crate) fn median(&self, side: Side, load: &str, figure: &str) -> Option<f64> {
        median(&self.values(side, load, figure))
    }
}
