//! The connectors' part of the comparison. Pillion is started for each load, whereas the JVMs stay warm.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context, Result};

use super::loads::{BATCHES, Load, NEAR_KAFKA, STEADY};
use super::{Comparison, Group, PEERS_HINT};
use crate::cdc::database::Database;
use crate::cdc::pipeline::{Pipeline, Setup, Work};
use crate::cdc::relay::Ways;
use crate::cdc::{TUNED_DEBEZIUM, debezium_from_environment};
use crate::children::Paused;
use crate::figures::Figures;
use crate::limits::warm_free_memory;
use crate::runner::results::Side;
use crate::runner::{Runner, Step};
use crate::server::{Cluster, Kafka};

/// The warm-up loads, with their durations as multiples of `--seconds`. The JVM compiles code by how often it runs, so
/// the second is faster than most measured loads.
const WARM_UP: [(Work, u64); 3] =
    [(BATCHES.work, 1), (Work::Steady { rate: 3_000, partitions: 1 }, 4), (STEADY.work, 1)];

/// A warm Debezium.
struct Peer {
    key: (Side, Setup),
    /// Declared before the pipeline, so that its process is resumed before it is ended.
    paused: Option<Paused>,
    pipeline: Pipeline,
}

pub(super) struct Connectors<'a> {
    options: &'a Comparison,
    directory: &'a Path,
    binaries: &'a [PathBuf],
    installation: Option<&'a Kafka>,
    /// The Kafka clusters by their size, which all connectors share.
    kafkas: BTreeMap<i32, (Vec<Paused>, Rc<Cluster>)>,
}

impl<'a> Connectors<'a> {
    pub(super) fn new(
        options: &'a Comparison,
        directory: &'a Path,
        binaries: &'a [PathBuf],
        installation: Option<&'a Kafka>,
    ) -> Self {
        Self { options, directory, binaries, installation, kafkas: BTreeMap::new() }
    }

    /// Runs all rounds of the selected loads of one phase.
    pub(super) fn run(&mut self, phase: &[Load], runner: &mut Runner) -> Result<()> {
        let (options, mut peers, mut steps) = (self.options, Vec::<Peer>::new(), Vec::new());
        for load in phase.iter().filter(|load| options.wants(load.groups)) {
            if matches!(load.setup, Setup::RemoteKafka(_)) && self.installation.is_none() && options.only.is_empty() {
                eprintln!("skipping \"{}\", because Apache Kafka is not configured", load.name);
                continue;
            }
            if load.name == NEAR_KAFKA.name {
                eprintln!("warming up Kafka's transactions");
                warm_up(&mut self.pillion(0, load)?, options.seconds)?;
            }
            let sides = self.sides(load);
            for &side in sides.iter().filter(|side| matches!(side, Side::TunedDebezium | Side::Debezium)) {
                if peers.iter().all(|peer| peer.key != (side, load.setup)) {
                    peers.push(self.warm_debezium(side, load.setup)?);
                }
            }
            steps.push(Step::new(load.name, &sides, load));
        }
        let _memory = (!steps.is_empty()).then(|| warm_free_memory(options.warm_bytes())).transpose()?;
        runner.run(&steps, |load, turn| {
            turn.record(load.name, self.measure(load, turn.side, &mut peers).context(load.name)?)
        })
    }

    fn sides(&self, load: &Load) -> Vec<Side> {
        let options = self.options;
        let is_wanted = |side: &Side| match side {
            Side::Debezium => !options.without_peers && options.wants(&[Group::Defaults]),
            Side::TunedDebezium => !options.without_peers && options.wants(&load.groups[..1]),
            _ => true,
        };
        (0..self.binaries.len()).map(Side::Build).chain(load.peers.iter().copied().filter(is_wanted)).collect()
    }

    fn measure(&mut self, load: &Load, side: Side, peers: &mut [Peer]) -> Result<Figures> {
        for (paused, kafka) in self.kafkas.values_mut().filter(|(paused, _)| paused.is_empty()) {
            *paused = kafka.pause()?;
        }
        let seconds = self.options.seconds;
        if let Side::Build(index) = side {
            return self.pillion(index, load)?.run(load.work, seconds);
        }
        let Some(peer) = peers.iter_mut().find(|peer| peer.key == (side, load.setup)) else {
            return load.work.without_connector(&Database::start_with_spare_wal()?, seconds);
        };
        self.kafka(load.setup)?;
        peer.paused = None;
        let figures = peer.pipeline.run(load.work, seconds)?;
        peer.paused = peer.pipeline.pause_connector()?;
        Ok(figures)
    }

    /// Starts or resumes the setup's Kafka.
    fn kafka(&mut self, setup: Setup) -> Result<Rc<Cluster>> {
        if let Some((paused, kafka)) = self.kafkas.get_mut(&setup.nodes()) {
            paused.clear();
            return Ok(Rc::clone(kafka));
        }
        let installation = self.installation.context("Apache Kafka is not configured. Set KAFKA_HOME")?;
        let kafka = Rc::new(Cluster::kafka(self.directory, setup.nodes(), installation)?);
        self.kafkas.insert(setup.nodes(), (Vec::new(), Rc::clone(&kafka)));
        Ok(kafka)
    }

    fn pillion(&mut self, index: usize, load: &Load) -> Result<Pipeline> {
        let ways = Ways {
            directory: self.directory.to_owned(),
            pillion: self.binaries[index].clone(),
            broker_settings: self.options.broker_settings.clone(),
            connector_settings: self.options.connector_settings.clone(),
            delivery: load.delivery,
            ..Ways::default()
        };
        let kafka = matches!(load.setup, Setup::RemoteKafka(_)).then(|| self.kafka(load.setup)).transpose()?;
        Pipeline::start(&ways, Side::Pillion, load.setup, kafka)
    }

    fn warm_debezium(&mut self, side: Side, setup: Setup) -> Result<Peer> {
        eprintln!("starting and warming up {}: {setup:?}", side.name());
        let ways = Ways {
            directory: self.directory.to_owned(),
            debezium: Some(debezium_from_environment().with_context(|| format!("DEBEZIUM is not set. {PEERS_HINT}"))?),
            debezium_settings: if side == Side::TunedDebezium { &TUNED_DEBEZIUM } else { &[] },
            ..Ways::default()
        };
        let mut pipeline = Pipeline::start(&ways, Side::Debezium, setup, Some(self.kafka(setup)?))?;
        warm_up(&mut pipeline, self.options.seconds)?;
        Ok(Peer { key: (side, setup), paused: pipeline.pause_connector()?, pipeline })
    }
}

fn warm_up(pipeline: &mut Pipeline, seconds: u64) -> Result<()> {
    WARM_UP.into_iter().try_for_each(|(work, multiple)| pipeline.run(work, multiple * seconds).map(drop))
}
