//! One seed from start to verdict: it creates the set-up, runs the steps, and judges the topics and every stop.
//!
//! The connector may stop in four situations, each with a message that names the cause:
//! - row-level security hides rows from a role that reads the table (the role then gets BYPASSRLS and the seed continues);
//! - a table was rewritten during an interrupted snapshot, or while it is polled without a transaction column;
//! - a partition or child is unlogged or unpublished;
//! - a failover lost published commits.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, timeout};
use tokio_postgres::Client;

use crate::connector::Connector;
use crate::model::Model;
use crate::servers::{IdleServers, Servers};
use crate::setup::{Failover, Layout, Mode, Setup};
use crate::steps::{self, Step};
use crate::tables::Tables;
use crate::topics::Topics;
use crate::writers::{RowSource, Transaction};

/// How long the connector may take to publish everything or to stop.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(30);
/// This is shorter than the time after which a shutdown turns into a kill, so a blocked shutdown fails the seed.
const STEP_TIMEOUT: Duration = Duration::from_secs(55);
pub(crate) const ROW_SECURITY: &str = "row-level security";

/// The connector stopped for an allowed reason, which ends the seed.
#[derive(Debug)]
struct AllowedStop(String);

impl fmt::Display for AllowedStop {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "stopped as allowed ({})", self.0)
    }
}

impl std::error::Error for AllowedStop {}

pub(crate) struct Scenario {
    pub(crate) setup: Setup,
    pub(crate) connector: Connector,
    pub(crate) topics: Topics,
    pub(crate) servers: Servers,
    /// A superuser's session for DDL and short transactions.
    pub(crate) admin: Client,
    pub(crate) tables: Tables,
    pub(crate) rows: RowSource,
    pub(crate) unfinished: Vec<Transaction>,
    pub(crate) model: Model,
    /// Each step reseeds this, so a step that depends on timing does not change later ones.
    pub(crate) random: StdRng,
    /// The words that the message must contain, once a stop is allowed.
    pub(crate) allowed_stop: Option<String>,
    /// Whether row-level security still applies to the connector's role.
    pub(crate) rows_are_hidden: bool,
    /// Whether the connector has published everything at least once.
    pub(crate) has_caught_up: bool,
    journal: Vec<String>,
    started: Instant,
}

impl Scenario {
    pub(crate) async fn create(setup: &Setup, idle: &mut IdleServers) -> Result<Scenario> {
        let started = Instant::now();
        let (servers, topics) = tokio::try_join!(Servers::start(setup, idle), Topics::start())?;
        let tables = Tables::new(setup);
        Ok(Scenario {
            setup: setup.clone(),
            connector: Connector::new(setup, servers.url(), topics.bootstrap(), tables.include_list()),
            topics,
            admin: servers.connect().await?,
            servers,
            tables,
            rows: RowSource::new(setup),
            unfinished: Vec::new(),
            model: Model::default(),
            random: StdRng::seed_from_u64(!setup.seed),
            allowed_stop: None,
            rows_are_hidden: setup.hides_rows(),
            has_caught_up: false,
            journal: Vec::new(),
            started,
        })
    }

    /// Returns the outcome, or an error with the steps and the logs.
    pub(crate) async fn run(mut self, idle: &mut IdleServers) -> Result<String> {
        let outcome = match self.run_steps().await.map_err(anyhow::Error::downcast::<AllowedStop>) {
            Ok(()) => Ok(format!("{} rows", self.model.expected_count())),
            Err(Ok(stop)) => {
                let checked = timeout(STEP_TIMEOUT, self.check_stop()).await.context("checking the stop timed out");
                checked.and_then(|checked| checked).map(|()| stop.to_string())
            }
            Err(Err(error)) => Err(error),
        };
        self.connector.kill().await?;
        let outcome = outcome.map_err(|error| {
            anyhow!(
                "{error:#}\n--- steps\n{}\n{}\n{}",
                self.journal.join("\n"),
                self.connector.logs(),
                self.servers.logs()
            )
        })?;
        if std::env::var_os("VERBOSE").is_some_and(|verbose| !verbose.is_empty()) {
            println!("--- steps of seed {}\n{}\n{}", self.setup.seed, self.journal.join("\n"), self.connector.logs());
        }
        // A prepared transaction would keep the database from being dropped.
        self.finish_transactions().await?;
        self.servers.release(idle).await?;
        Ok(outcome)
    }

    async fn run_steps(&mut self) -> Result<()> {
        let mut plan = StdRng::seed_from_u64(self.random.random());
        for step in steps::draw(&self.setup, &mut plan) {
            self.random = StdRng::seed_from_u64(plan.random());
            self.journal.push(format!("{:6.2}s {step:?}", self.started.elapsed().as_secs_f64()));
            let result = timeout(STEP_TIMEOUT, self.perform(step)).await;
            result.with_context(|| format!("{step:?} did not finish within {STEP_TIMEOUT:?}"))??;
            if step != Step::Verify {
                self.judge_stop().await?;
            }
        }
        Ok(())
    }

    pub(crate) fn note(&mut self, text: impl fmt::Display) {
        self.journal.push(format!("          {text}"));
    }

    /// Runs SQL as the superuser, and records it in the journal.
    pub(crate) async fn execute(&mut self, sql: &str) -> Result<()> {
        self.note(sql);
        self.admin.batch_execute(sql).await.context("the test's SQL failed")
    }

    /// Creates the tables and the slot, and starts the connector.
    pub(crate) async fn initialize(&mut self) -> Result<()> {
        for statement in self.tables.create(&mut self.random) {
            self.execute(&statement).await?;
        }
        if self.setup.mode != Mode::Replication {
            for _ in 0..self.random.random_range(1..12) {
                self.write().await?;
            }
            return self.start_connector();
        }
        if self.setup.two_phase_slot {
            let slot = self.setup.name();
            self.execute(&format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput', false, true)"))
                .await?;
        }
        let init = self.connector.run(&["outbox", "init", "--apply"], Some(&self.servers.superuser_url())).await?;
        ensure!(init.succeeded, "outbox init failed: {}", init.text.lines().last().unwrap_or_default());
        if self.setup.two_phase_slot {
            // Somebody else created the slot, so it has to be adopted once. It must not predate the publication.
            let slot = self.setup.name();
            self.execute(&format!("SELECT pg_replication_slot_advance('{slot}', pg_current_wal_lsn())")).await?;
            self.connector.start(&["--adopt-slot"])?;
            self.write_to_every_free_key().await?;
            self.catch_up().await?;
            self.connector.kill().await?;
        }
        self.start_connector()
    }

    pub(crate) fn start_connector(&mut self) -> Result<()> {
        if !self.connector.is_started() {
            self.note("start the connector");
        }
        self.connector.start(&[])
    }

    pub(crate) async fn kill_connector(&mut self) -> Result<()> {
        self.judge_stop().await?;
        self.note("kill the connector");
        self.connector.kill().await
    }

    /// Fails if the connector has stopped: with [`AllowedStop`] if the reason is allowed.
    pub(crate) async fn judge_stop(&mut self) -> Result<()> {
        let Some(reason) = self.connector.stop_reason().await? else { return Ok(()) };
        if self.rows_are_hidden && self.setup.mode != Mode::Replication && reason.contains(ROW_SECURITY) {
            self.note("the connector stopped for row-level security");
            self.check_doctor(false).await?;
            self.execute(&format!("ALTER ROLE {} BYPASSRLS", self.setup.name())).await?;
            self.rows_are_hidden = false;
            return self.start_connector();
        }
        match &self.allowed_stop {
            Some(words) if reason.contains(words) => Err(AllowedStop(words.clone()).into()),
            Some(words) => bail!("the connector stopped without saying \"{words}\": {reason}"),
            None => bail!("the connector stopped: {reason}"),
        }
    }

    /// Starts the connector if necessary, and waits until every committed row is published.
    pub(crate) async fn catch_up(&mut self) -> Result<()> {
        if self.setup.mode == Mode::Snapshot && !self.has_caught_up {
            // Creating a slot waits for the running transactions.
            self.finish_transactions().await?;
        }
        self.start_connector()?;
        let (deadline, mut checked) = (Instant::now() + PUBLISH_TIMEOUT, 0);
        loop {
            self.judge_stop().await?;
            let records = self.topics.poll().await?;
            if records.len() >= self.model.expected_count() || Instant::now() > deadline {
                self.has_caught_up = true;
                return self.model.check_complete(records);
            }
            if records.len() > checked {
                checked = records.len();
                self.model.check(records)?;
            }
        }
    }

    /// Waits for the stop that the situation requires.
    pub(crate) async fn expect_stop(&mut self) -> Result<()> {
        self.start_connector()?;
        let deadline = Instant::now() + PUBLISH_TIMEOUT;
        while Instant::now() < deadline {
            self.judge_stop().await?;
            self.model.check(self.topics.poll().await?)?;
        }
        bail!("the connector did not stop, although it should have said {:?}", self.allowed_stop)
    }

    /// A stop must not have lost or repeated anything, and a plain restart must not get past it.
    async fn check_stop(&mut self) -> Result<()> {
        self.note("the connector stopped for an allowed reason");
        if let Err(error) = self.expect_stop().await {
            error.downcast::<AllowedStop>().map_err(|error| error.context("after a restart"))?;
        }
        let is_about_a_child = self.setup.mode != Mode::Polling && self.setup.layout != Layout::Plain;
        if is_about_a_child
            && self.allowed_stop.as_deref() != Some("rewritten")
            && self.setup.failover != Failover::LosesCommits
        {
            self.check_doctor(false).await?;
        }
        self.model.check(&self.topics.read_to_end().await?)
    }

    /// Doctor must agree with the connector.
    async fn check_doctor(&self, should_pass: bool) -> Result<()> {
        let doctor = self.connector.run(&["doctor"], None).await?;
        ensure!(doctor.succeeded == should_pass, "doctor disagrees with the connector:\n{}", doctor.text);
        Ok(())
    }

    /// The end of a seed. A last restart and a last row for every key bring out what the stored progress would repeat.
    pub(crate) async fn verify(&mut self) -> Result<()> {
        self.finish_transactions().await?;
        self.catch_up().await?;
        self.kill_connector().await?;
        self.write_to_every_free_key().await?;
        self.catch_up().await?;
        // After the snapshot, nothing reads the table, so doctor may or may not object to row-level security.
        if !(self.rows_are_hidden && self.setup.mode == Mode::Snapshot) {
            self.check_doctor(true).await?;
        }
        self.kill_connector().await?;
        self.model.check_complete(&self.topics.read_to_end().await?)
    }
}
