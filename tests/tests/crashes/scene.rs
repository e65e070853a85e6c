//! Postgres, a broker behind a proxy, a connector and writers.

use std::time::Duration;

use anyhow::{Context, Result};
use pillion_test_kit::{PATIENCE, Pillion, Program, wait_for};
use pillion_test_postgres::Server;
use pillion_tests::cluster::{Cluster, Kind};
use pillion_tests::proxy::{END_TXN, Fault, PRODUCE, Trap};
use pillion_tests::reader::Reader;
use pillion_tests::writers::Writers;

/// Partitions of the events' topic.
const PARTITIONS: i32 = 2;
const WRITERS: usize = 5;
/// Between two transactions of a writer.
const PAUSE: Duration = Duration::from_millis(2);

/// `pillion cdc` from a database to a broker.
pub(crate) fn connector(postgres: &str, bootstrap: &str, settings: &[&str]) -> Result<Program> {
    let partitions = format!("topic.creation.default.partitions={PARTITIONS}");
    Pillion::connector(postgres, bootstrap).halting().arg("--auto-init").set(settings).set([partitions]).spawn()
}

/// All of it at work.
pub(crate) struct Scene {
    pub(crate) postgres: Server,
    pub(crate) broker: Cluster,
    pub(crate) connector: Program,
    pub(crate) writers: Writers,
    pub(crate) reader: Reader,
    /// What every connector is told.
    settings: Vec<&'static str>,
}

impl Scene {
    /// Everything runs, and events arrive.
    pub(crate) async fn set() -> Result<Self> {
        Self::set_with(&[]).await
    }

    /// The same with settings of Postgres.
    pub(crate) async fn set_with(settings: &[&str]) -> Result<Self> {
        let (postgres, broker) = (Server::start_with(settings).await?, Cluster::start(&Kind::first()?).await?);
        let url = postgres.url();
        let connector = connector(&url, &broker.proxy.address().to_string(), &[])?;
        wait_for_slot(&postgres).await.with_context(|| connector.log())?;
        let writers = Writers::start(&url, WRITERS, PAUSE);
        let reader = Reader::of(&broker.address(), PARTITIONS)?;
        let mut scene = Self { postgres, broker, connector, writers, reader, settings: Vec::new() };
        scene.events_arrive(50).await?;
        Ok(scene)
    }

    /// Holds the EndTxn of a transaction that is still open. A first attempt to produce may commit, so this forces a retry.
    pub(crate) async fn hold_open_transaction(&mut self) -> Result<Trap> {
        let first_attempt = self.broker.proxy.trap(PRODUCE, 3, Fault::Hold);
        self.until_sprung(&first_attempt).await?;
        let trap = self.broker.proxy.trap(END_TXN, 1, Fault::Hold);
        self.broker.proxy.cut();
        self.until_sprung(&trap).await?;
        Ok(trap)
    }

    /// A database that has its table and perhaps rows; writers are at work before the connector starts, whose settings
    /// these are. Its way to the broker is closed.
    pub(crate) async fn over(postgres: Server, settings: &[&'static str]) -> Result<Self> {
        let broker = Cluster::start(&Kind::first()?).await?;
        let writers = Writers::start(&postgres.url(), WRITERS, PAUSE);
        writers.more(50).await?;
        broker.proxy.set_open(false);
        let connector = connector(&postgres.url(), &broker.proxy.address().to_string(), settings)?;
        let reader = Reader::of(&broker.address(), PARTITIONS)?;
        Ok(Self { postgres, broker, connector, writers, reader, settings: settings.to_vec() })
    }

    /// A connector that makes everything, and nobody who writes yet. Its way to the broker is closed.
    pub(crate) async fn before(postgres: Server) -> Result<Self> {
        let broker = Cluster::start(&Kind::first()?).await?;
        broker.proxy.set_open(false);
        let connector = connector(&postgres.url(), &broker.proxy.address().to_string(), &[])?;
        let writers = Writers::of_keys("none", &postgres.url(), 0, PAUSE);
        let reader = Reader::of(&broker.address(), PARTITIONS)?;
        Ok(Self { postgres, broker, connector, writers, reader, settings: Vec::new() })
    }

    /// What the connector connects to.
    pub(crate) fn bootstrap(&self) -> String {
        self.broker.proxy.address().to_string()
    }

    /// Starts the connector again, after its end.
    pub(crate) fn restart_connector(&mut self) -> Result<()> {
        self.restart_connector_with(&[])
    }

    pub(crate) fn restart_connector_with(&mut self, settings: &[&'static str]) -> Result<()> {
        let settings = [&self.settings, settings].concat();
        self.connector = connector(&self.postgres.url(), &self.bootstrap(), &settings)?;
        Ok(())
    }

    /// SIGKILL of the connector; the proxy's ends of its connections go too.
    pub(crate) async fn kill_connector(&mut self) -> Result<()> {
        self.connector.kill().await?;
        self.broker.proxy.cut();
        Ok(())
    }

    /// Nothing is written any more, and what was has come.
    pub(crate) async fn pause_writers(&mut self) -> Result<()> {
        let none = Writers::of_keys("none", &self.postgres.url(), 0, PAUSE);
        let rows = std::mem::replace(&mut self.writers, none).stop().await?;
        self.reader.read_all(&rows, PATIENCE).await.map(drop)
    }

    /// Other keys are written from now on.
    pub(crate) fn resume_writers(&mut self) {
        self.writers = Writers::of_keys("resumed", &self.postgres.url(), WRITERS, PAUSE);
    }

    /// Other keys are written from now on, some 50 rows a second.
    pub(crate) fn slow_writers(&mut self) {
        self.writers = Writers::of_keys("slow", &self.postgres.url(), 2, Duration::from_millis(100));
    }

    /// Waits until the connector's request reaches the trap. A connector that has exited never sends it.
    pub(crate) async fn until_sprung(&self, trap: &Trap) -> Result<()> {
        let sprung = tokio::time::timeout(PATIENCE, trap.sprung()).await;
        sprung.with_context(|| format!("the connector did not send the expected request:\n{}", self.connector.log()))
    }

    /// Waits until so many more events have come, for as long as some come.
    pub(crate) async fn events_arrive(&mut self, more: usize) -> Result<()> {
        let goal = self.reader.ledger.count() + more;
        let (mut count, mut deadline) = (0, tokio::time::Instant::now() + PATIENCE);
        while self.reader.ledger.count() < goal {
            self.reader.read_for(Duration::from_millis(20)).await?;
            if self.reader.ledger.count() > count {
                (count, deadline) = (self.reader.ledger.count(), tokio::time::Instant::now() + PATIENCE);
            }
            anyhow::ensure!(tokio::time::Instant::now() < deadline, "no events come:\n{}", self.connector.log());
        }
        Ok(())
    }

    /// The slot's confirmed position.
    pub(crate) async fn confirmed(&self) -> Result<u64> {
        let confirmed = "SELECT (confirmed_flush_lsn - '0/0')::bigint FROM pg_replication_slots WHERE NOT temporary";
        Ok(self.postgres.connect().await?.query_one(confirmed, &[]).await?.get::<_, i64>(0).cast_unsigned())
    }

    /// More is written and arrives; then everything that was committed has come once and in order.
    pub(crate) async fn end(mut self) -> Result<()> {
        self.events_arrive(100).await?;
        let rows = self.writers.stop().await?;
        self.reader.expect(&rows, PATIENCE).await.with_context(|| self.connector.log())
    }
}

/// Waits until somebody streams.
pub(crate) async fn wait_for_slot(postgres: &Server) -> Result<()> {
    let client = postgres.connect().await?;
    wait_for("a connector to stream", || async {
        let active = "SELECT 1 FROM pg_replication_slots
            WHERE active AND NOT temporary AND confirmed_flush_lsn IS NOT NULL AND to_regclass('outbox') IS NOT NULL";
        Ok(client.query_opt(active, &[]).await?.map(drop))
    })
    .await
}

/// What a command prints.
pub(crate) async fn pillion(arguments: &[&str]) -> Result<String> {
    Pillion::default().args(arguments).succeed().await
}
