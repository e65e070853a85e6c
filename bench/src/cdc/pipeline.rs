//! A running PostgreSQL, connector and broker that are measured with a librdkafka consumer: the connector's part of
//! `make bench-compare`.
//!
//! Each pipeline has its own PostgreSQL, so that its walsender never decodes the rows of another.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pillion_test_kit::Pillion;

use super::backlog::{self, KEYS, Shape, TOPIC};
use super::database::Database;
use super::kcat::Kcat;
use super::relay::{Ways, assignments};
use super::writers::Writers;
use super::{application, drain};
use crate::children::{Child, OwnFolder, Paused};
use crate::connection::Connection;
use crate::figures::Figures;
use crate::latency::Latencies;
use crate::limits::settle;
use crate::memory::with_peaks;
use crate::process::Process;
use crate::proxy::{Protocol, Proxy};
use crate::runner::results::Side;
use crate::server::Cluster;
use crate::tracing::Sink;

/// Seconds of each steady load that are not measured, in which the clients connect and learn of the topic.
const LEAD_IN_SECONDS: u64 = 1;
/// How long a consumer is given to connect before a load starts.
const CONNECT_TIME: Duration = Duration::from_millis(500);
/// An OpenTelemetry SDK exports an incomplete batch after 5 s.
const EXPORT_TIME: Duration = Duration::from_millis(5_500);
const END_TXN_API_KEY: i16 = 26;

/// The writes that a connector has to publish.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Work {
    /// One-row transactions at `rate` per second, whose keys are spread over the partitions.
    Steady {
        rate: u64,
        partitions: i32,
    },
    Backlog(Shape),
    /// See [`application`].
    Application,
}

impl Work {
    /// Measures PostgreSQL alone. `pg_recvlogical` drains a backlog.
    pub(crate) fn without_connector(self, database: &Database, seconds: u64) -> Result<Figures> {
        match self {
            Self::Steady { .. } => bail!("a steady load needs a connector"),
            Self::Backlog(shape) => {
                let backlog = backlog::write(database, shape, backlog_rows(shape, seconds))?;
                settle(0);
                drain::to_nowhere(database, &backlog)
            }
            Self::Application => application::run(database, seconds, |_| Ok(())),
        }
    }
}

fn backlog_rows(shape: Shape, seconds: u64) -> u64 {
    seconds * if shape == Shape::Single { 40_000 } else { 60_000 }
}

/// The deployment of a connector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    Loopback,
    /// Every row is sampled, and spans are exported with the default queue size.
    Traced,
    /// Three brokers. Pillion's connector is part of `pillion run`.
    Replicated,
    /// The connector reaches PostgreSQL through a proxy with this round-trip time.
    RemotePostgres(Duration),
    /// The connector reaches Kafka through a proxy with this round-trip time.
    RemoteKafka(Duration),
}

impl Setup {
    pub(crate) fn nodes(self) -> i32 {
        if self == Self::Replicated { 3 } else { 1 }
    }
}

/// A connector that streams from its slot into its brokers.
pub(crate) struct Pipeline {
    side: Side,
    setup: Setup,
    /// Unique, because pipelines share a Kafka, where pillion stores its progress.
    slot: String,
    /// `None` if it runs within the brokers.
    connector: Option<Child>,
    brokers: Rc<Cluster>,
    database: Database,
    proxy: Option<Proxy>,
    sink: Option<Sink>,
    folder: OwnFolder,
}

fn unique_name() -> String {
    format!("load{:08x}", rand::random::<u32>())
}

fn start_pillions(ways: &Ways, setup: Setup, url: &str, slot: &str, directory: &Path) -> Result<Cluster> {
    let command = match setup {
        Setup::Replicated => {
            Pillion::server(&format!("run --postgres {url} --cluster {url} --slot {slot} --auto-init"))
                .set(["cluster.listener=127.0.0.1:0"])
                .set(assignments(&ways.connector_settings))
        }
        // The number of its spans depends on the batches, so they go to a sink whose count is ignored.
        Setup::Traced => {
            Pillion::server("broker --set=telemetry.broker.spans=sampled").envs(Sink::start()?.variables())
        }
        _ => Pillion::server("broker"),
    };
    let command = command.binary(&ways.pillion).set(assignments(&ways.broker_settings));
    Cluster::pillion(directory, setup.nodes(), |id| command.clone().set([format!("node.id={id}")]))
}

impl Pipeline {
    /// Starts a database and a side's connector, which publishes to `kafka`, or else to new pillions.
    pub(crate) fn start(ways: &Ways, side: Side, setup: Setup, kafka: Option<Rc<Cluster>>) -> Result<Self> {
        let (database, slot) = (Database::start_with_spare_wal()?, unique_name());
        let folder = OwnFolder::data(&ways.directory, &slot)?;
        let brokers = match kafka {
            Some(kafka) => kafka,
            None => Rc::new(start_pillions(ways, setup, &database.url(), &slot, folder.path())?),
        };
        brokers.ensure_topic(TOPIC, 1)?;
        let sink = (setup == Setup::Traced).then(Sink::start).transpose()?;
        let mut pipeline = Self { side, setup, slot, connector: None, brokers, database, proxy: None, sink, folder };
        if (side, setup) != (Side::Pillion, Setup::Replicated) {
            pipeline.start_connector(ways)?;
        }
        pipeline.walsender()?;
        if side == Side::Pillion {
            pipeline.publish_first_row()?;
        }
        Ok(pipeline)
    }

    /// A connector that adopts a slot first opens a session that it gives up, so a walsender does not show that it is ready.
    fn publish_first_row(&self) -> Result<()> {
        let mut consumer = Kcat::counting(self.address(), TOPIC, self.end_offset()?, 1, &self.consumer_log())?;
        self.database.execute(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
             VALUES (gen_random_uuid(), 'order', '0', 'OrderPlaced', '{}')",
        )?;
        consumer.rate(1, Instant::now()).map(drop)
    }

    fn start_connector(&mut self, ways: &Ways) -> Result<()> {
        if self.side == Side::Debezium {
            // It will be paused.
            self.database.execute("ALTER SYSTEM SET wal_sender_timeout = 0")?;
            self.database.execute("SELECT pg_reload_conf()")?;
        }
        self.database.make_slot(&self.slot)?;
        let (mut url, mut bootstrap) = (self.database.url(), self.address().to_owned());
        if let Setup::RemotePostgres(_) = self.setup {
            let proxy = self.proxy.insert(Proxy::start(self.database.address(), Protocol::Postgres)?);
            url = url.replace(&self.database.address().to_string(), &proxy.address.to_string());
        } else if let Setup::RemoteKafka(_) = self.setup {
            let proxy = self.proxy.insert(self.brokers.proxy.clone().context("the broker has no proxy")?);
            bootstrap = proxy.address.to_string();
        }
        let mut command = ways.connector(self.side, &url, &self.slot, &bootstrap, self.folder.path())?;
        command.envs(self.sink.iter().flat_map(Sink::variables));
        self.connector = Some(Child::start("the connector", command, &self.folder.path().join("connector.log"))?);
        Ok(())
    }

    /// Takes all CPU time from the connector until the result is dropped.
    pub(crate) fn pause_connector(&self) -> Result<Option<Paused>> {
        self.connector.as_ref().map(|connector| Paused::new(Process::new(connector.id()))).transpose()
    }

    /// Measures one load, whose size is proportional to `seconds`.
    pub(crate) fn run(&mut self, work: Work, seconds: u64) -> Result<Figures> {
        if let (Some(proxy), Setup::RemotePostgres(delay) | Setup::RemoteKafka(delay)) = (&self.proxy, self.setup) {
            proxy.set_round_trip(delay);
        }
        let figures = match work {
            Work::Steady { rate, partitions } => self.latency(rate, partitions, seconds),
            Work::Backlog(shape) => self.drain(shape, backlog_rows(shape, seconds)),
            Work::Application => self.end_offset().and_then(|offset| {
                application::run(&self.database, seconds, |rows| {
                    Kcat::counting(self.address(), TOPIC, offset, rows, &self.consumer_log())?
                        .rate(rows, Instant::now())
                        .map(drop)
                })
            }),
        };
        self.connector.as_mut().map_or(Ok(()), Child::check_running)?;
        figures.with_context(|| format!("the broker's log ends with:\n{}\n", self.brokers.end_of_log()))
    }

    /// Measures the time from the acknowledgement of each commit until the consumer has printed the row. A row that
    /// arrives before the acknowledgement counts as 0.
    fn latency(&self, rate: u64, partitions: i32, seconds: u64) -> Result<Figures> {
        let aggregate = unique_name();
        let topic = format!("outbox.event.{aggregate}");
        self.brokers.ensure_topic(&topic, partitions)?;
        let mut consumer = Kcat::timing(self.address(), &topic, &self.consumer_log())?;
        let (first, rows) = (rate * LEAD_IN_SECONDS, rate * (LEAD_IN_SECONDS + seconds));
        self.measure(rows, |database| {
            let writers = Writers::start_with(database, 0..rows, rate, &aggregate, KEYS, self.sink.is_some())?;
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

    /// Measures how fast a backlog reaches the consumer. The backlog is written while the
    /// walsender is paused, so the connector stays warm and gets no head start.
    fn drain(&mut self, shape: Shape, rows: u64) -> Result<Figures> {
        let offset = self.end_offset()?;
        let walsender = self.pause_walsender()?;
        let backlog = backlog::write_traced(&self.database, shape, rows, self.sink.is_some().then_some(1))?;
        let mut consumer = Kcat::counting(self.address(), TOPIC, offset, rows, &self.consumer_log())?;
        let figures = self.measure(rows, |_| {
            drop(walsender);
            Ok(Figures::of("rows_per_s", consumer.rate(rows, Instant::now())?))
        })?;
        backlog.remove(&self.database)?;
        Ok(figures)
    }

    /// Pauses the walsender while it waits for WAL. At other times it may hold a lock that would block the database.
    fn pause_walsender(&mut self) -> Result<Paused> {
        let walsender = self.walsender()?;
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

    /// Runs a load of `rows` rows, and adds the peak memory, the Kafka requests and the spans to its figures.
    fn measure(&self, rows: u64, load: impl FnOnce(&Database) -> Result<Figures>) -> Result<Figures> {
        let mut processes = vec![("broker", self.brokers.leader().process())];
        processes.extend(self.connector.iter().map(|connector| ("connector", Process::new(connector.id()))));
        let take_requests = || self.proxy.as_ref().map(Proxy::take_requests).unwrap_or_default();
        settle(0);
        thread::sleep(CONNECT_TIME);
        take_requests();
        let mut figures = with_peaks(&processes, || load(&self.database))?;
        let requests = take_requests();
        for (key, count) in &requests {
            figures.add(format!("api_key_{key}_requests"), *count as f64);
        }
        if let Some(commits) = requests.get(&END_TXN_API_KEY) {
            figures.add("requests_per_commit", requests.values().sum::<u64>() as f64 / *commits as f64);
        }
        if let Some(sink) = &self.sink {
            let expected = rows * if self.side == Side::Debezium { 2 } else { 1 };
            let (begun, mut spans) = (Instant::now(), 0);
            while spans < expected && begun.elapsed() < EXPORT_TIME {
                thread::sleep(Duration::from_millis(10));
                spans += sink.take();
            }
            ensure!(spans > 0, "the connector exported no spans");
            figures.add("spans_percent", 100.0 * spans as f64 / expected as f64);
            figures.add("spans_lost", expected.saturating_sub(spans) as f64);
        }
        Ok(figures)
    }

    fn walsender(&mut self) -> Result<Process> {
        self.database.wait_streaming(&self.slot, || self.connector.as_mut().map_or(Ok(()), Child::check_running))
    }

    fn address(&self) -> &str {
        self.brokers.leader().address()
    }

    fn end_offset(&self) -> Result<i64> {
        Ok(Connection::open(self.address())?.end_offsets(TOPIC, 1)?[0])
    }

    fn consumer_log(&self) -> PathBuf {
        self.folder.path().join("consumer.log")
    }
}
