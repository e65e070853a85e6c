//! A running PostgreSQL, connector and broker that are measured with a librdkafka consumer: the connector's part of
//! `make bench-compare`.
//!
//! Each pipeline has its own PostgreSQL, so that its walsender never decodes the rows of another.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::TUNED_DEBEZIUM;
use super::backlog::{self, KEYS, Shape, TOPIC};
use super::database::Database;
use super::kcat::Kcat;
use super::relay::{Relay, Ways};
use super::writers::Writers;
use crate::children::Paused;
use crate::connection::Connection;
use crate::figures::Figures;
use crate::latency::Latencies;
use crate::limits::settle;
use crate::memory::with_peaks;
use crate::runner::results::Side;
use crate::server::{KAFKA_PAUSE_SETTING, Program};

const SLOT: &str = "compare";
/// Seconds of each steady load that are not measured, in which the clients connect and learn of the topic.
const LEAD_IN_SECONDS: u64 = 2;
/// How long a consumer is given to connect before a backlog is released.
const CONNECT_TIME: Duration = Duration::from_secs(1);

/// A steady load of one-row transactions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Steady {
    /// Rows per second.
    pub(crate) rate: u64,
    /// Partitions of the topic, over which the keys are spread.
    pub(crate) partitions: i32,
}

/// A connector that streams from its slot into its broker.
pub(crate) struct Pipeline {
    relay: Relay,
    database: Database,
    topics: u32,
}

impl Pipeline {
    /// Starts pillion's broker, and its connector with these further settings. Unless they say otherwise, the connector
    /// commits without a pause, as in `pillion run`.
    pub(crate) fn pillion(ways: &Ways, connector_settings: &[(String, String)]) -> Result<Self> {
        let arguments = connector_settings.iter().map(|(name, value)| format!("--set={name}={value}"));
        let has_interval = connector_settings.iter().any(|(name, _)| name == "commit.interval.ms");
        let interval = (!has_interval).then(|| "--set=commit.interval.ms=0".to_owned());
        Self::start(ways, Side::Pillion, Database::start()?, arguments.chain(interval).collect())
    }

    /// Starts Debezium and Apache Kafka, both of which may be paused.
    pub(crate) fn debezium(directory: &Path, kafka: &Program, debezium: &Path, is_tuned: bool) -> Result<Self> {
        let ways = Ways {
            directory: directory.to_owned(),
            kafka: Some(kafka.clone()),
            debezium: Some(debezium.to_owned()),
            debezium_settings: if is_tuned { &TUNED_DEBEZIUM } else { &[] },
            broker_settings: vec![(KAFKA_PAUSE_SETTING.0.to_owned(), KAFKA_PAUSE_SETTING.1.to_owned())],
            ..Ways::default()
        };
        let database = Database::start()?;
        database.execute("ALTER SYSTEM SET wal_sender_timeout = 0")?;
        database.execute("SELECT pg_reload_conf()")?;
        Self::start(&ways, Side::Debezium, database, Vec::new())
    }

    fn start(ways: &Ways, side: Side, database: Database, arguments: Vec<String>) -> Result<Self> {
        database.make_slot(SLOT)?;
        let mut relay = Relay::start(ways, side, &database, SLOT)?;
        Connection::open(relay.address())?.create_topic(TOPIC, 1, &[])?;
        relay.arguments = arguments;
        relay.start_connector()?;
        database.wait_streaming(SLOT, || relay.check_running())?;
        Ok(Self { relay, database, topics: 0 })
    }

    /// Takes all CPU time from the connector and the broker until the result is dropped.
    pub(crate) fn pause(&self) -> Result<[Paused; 2]> {
        Ok([Paused::new(self.relay.broker())?, Paused::new(self.relay.connector()?)?])
    }

    /// Measures the time from the acknowledgement of each commit until the consumer has printed the row. A row that
    /// arrives before the acknowledgement counts as 0.
    pub(crate) fn latency(&mut self, load: Steady, seconds: u64) -> Result<Figures> {
        self.topics += 1;
        let aggregate = format!("steady{}", self.topics);
        let topic = format!("outbox.event.{aggregate}");
        Connection::open(self.relay.address())?.create_topic(&topic, load.partitions, &[])?;
        let mut consumer = Kcat::timing(self.relay.address(), &topic, &self.relay.log("consumer"))?;
        let (first, rows) = (load.rate * LEAD_IN_SECONDS, load.rate * (LEAD_IN_SECONDS + seconds));
        self.measure(|database| {
            settle(0);
            let writers = Writers::start_with(database, 0..rows, load.rate, &aggregate, KEYS)?;
            let arrivals = consumer.arrivals(rows);
            let mut commits = writers.end(database)?;
            let arrivals = arrivals?;
            commits.retain(|(number, _)| *number >= first);
            commits.sort_by_key(|(_, committed)| *committed);
            let mut latencies = Latencies::default();
            for (number, committed) in &commits {
                latencies.record(arrivals[*number as usize].saturating_duration_since(*committed));
            }
            let mut figures = Figures::default();
            figures.add_latencies("latency", latencies);
            if let [(_, begun), .., (_, ended)] = commits[..] {
                figures.add("rows_per_s", (commits.len() - 1) as f64 / (ended - begun).as_secs_f64());
            }
            Ok(figures)
        })
    }

    /// Measures how fast a backlog of one-row transactions reaches the consumer. The backlog is written while the
    /// walsender is paused, so the connector stays warm and gets no head start.
    pub(crate) fn drain(&mut self, rows: u64) -> Result<Figures> {
        let offset = Connection::open(self.relay.address())?.end_offsets(TOPIC, 1)?[0];
        let walsender = self.pause_walsender()?;
        let backlog = backlog::write(&self.database, Shape::Single, rows)?;
        let mut consumer = Kcat::counting(self.relay.address(), TOPIC, offset, rows, &self.relay.log("consumer"))?;
        settle(0);
        thread::sleep(CONNECT_TIME);
        let figures = self.measure(|_| {
            drop(walsender);
            Ok(Figures::of("rows_per_s", consumer.rate(rows, Instant::now())?))
        })?;
        backlog.remove(&self.database)?;
        Ok(figures)
    }

    /// Pauses the walsender while it waits for WAL. At other times it may hold a lock that would block the database.
    fn pause_walsender(&mut self) -> Result<Paused> {
        let walsender = self.database.wait_streaming(SLOT, || self.relay.check_running())?;
        let pid = walsender.id();
        let idle =
            format!("SELECT 1 FROM pg_stat_activity WHERE pid = {pid} AND wait_event ILIKE 'WalSenderWaitForWal'");
        self.database.wait("the walsender to be idle", Duration::from_millis(10), || {
            if self.database.maybe_text(&idle)?.is_none() {
                return Ok(None);
            }
            let paused = Paused::new(walsender)?;
            Ok(self.database.maybe_text(&idle)?.map(|_| paused))
        })
    }

    /// Adds the peak memory to the figures of a load. If the connector or the broker has ended, that is the error.
    fn measure(&mut self, load: impl FnOnce(&Database) -> Result<Figures>) -> Result<Figures> {
        let figures = with_peaks(&self.relay.processes()?, || load(&self.database));
        self.relay.check_running()?;
        figures
    }
}
