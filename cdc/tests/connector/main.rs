//! The connector against a real Postgres. What it publishes is recorded in memory: the way to a broker is tested
//! where there is one.

#![allow(clippy::unwrap_used)]

mod captured_tables;
mod changes;
mod channel_binding;
mod column_types;
mod connection_settings;
mod doctor;
mod doctor_server;
mod failover;
mod findings;
mod harmless;
mod hierarchies;
mod interrupted_setup;
mod left_out;
mod no_silent_loss;
mod oversized;
mod polling;
mod polling_continuity;
mod polling_looked_after;
mod privileges;
mod production;
mod prune;
mod reading;
mod recorder;
mod recovery;
mod replica_sets;
mod republish;
mod routing;
mod scheduled;
mod setup;
mod slot_copies;
mod snapshot;
mod table_snapshots;
mod table_swapped;
mod tables;
mod tls;

use std::time::{Duration, Instant};

use anyhow::Result;
use pillion_cdc::setup::{Object, Setup, apply, inspect, outbox_steps, outbox_steps_in_database};
use pillion_cdc::{Connector, ConnectorConfig, ConnectorError, Lsn, StaleState, Status};
use pillion_test_postgres::Server;
use recorder::Recorder;
use tokio::task::JoinHandle;
use tokio_postgres::Client;
use tokio_util::sync::CancellationToken;

/// A connector at work.
struct Running {
    task: JoinHandle<Result<(), ConnectorError>>,
    cancelled: CancellationToken,
    status: Status,
}

fn config(server: &Server) -> ConnectorConfig {
    let mut config = ConnectorConfig::new(server.url().parse().unwrap(), vec!["127.0.0.1:1".to_owned()]);
    config.auto_init = true;
    // A recovery needs a real cluster. tests/tests/recovery has its tests.
    config.set("on.gap", "stop").unwrap();
    config
}

fn with_messages(config: ConnectorConfig) -> ConnectorConfig {
    ConnectorConfig { message_prefix: "outbox".to_owned(), ..config }
}

fn start(connector: impl Into<Connector>, recorder: &Recorder) -> Running {
    let connector = connector.into();
    let cancelled = CancellationToken::new();
    let status = connector.status.clone();
    let task = tokio::spawn(connector.run_with(recorder.clone(), cancelled.clone()));
    Running { task, cancelled, status }
}

impl Running {
    /// Waits until the slot is this connector's: from then on, rows are captured.
    async fn until_streaming(&self) {
        until("streaming", || self.status.snapshot().sessions > 0).await;
    }

    /// The reason for which the status shows a table as left out.
    fn left_out(&self, table: &str) -> Option<String> {
        let stale = self.status.tables().find(|status| status.table.to_string() == table)?.stale?;
        (stale.state == StaleState::LeftOut).then_some(stale.reason)
    }

    async fn until_left_out(&self, table: &str, expected: &str) {
        until(&format!("{table} to be left out"), || self.task.is_finished() || self.left_out(table).is_some()).await;
        let reason = self.left_out(table).unwrap_or_else(|| format!("{:?}", self.status.snapshot().last_error));
        assert!(!self.task.is_finished() && reason.contains(expected), "{table}: {reason}");
    }

    async fn halted(self) -> Result<String> {
        until("a halt", || self.task.is_finished()).await;
        Ok(format!("{:#}", anyhow::Error::from(self.task.await?.unwrap_err())))
    }

    async fn stop(self) -> Result<(), ConnectorError> {
        self.cancelled.cancel();
        self.task.await.expect("no panic")
    }
}

/// Runs a connector until it has published event `number`.
async fn publish_up_to(config: impl Into<Connector>, recorder: &Recorder, number: u64) -> Result<()> {
    let running = start(config, recorder);
    recorder.until_id(&id(number)).await;
    Ok(running.stop().await?)
}

/// Runs a connector until it stops by itself; its error with all causes.
async fn halt(config: impl Into<Connector>, recorder: &Recorder) -> Result<String> {
    start(config, recorder).halted().await
}

/// Waits until a query returns true.
async fn until_true(client: &Client, query: &str) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(60);
    while client.query_opt(query, &[]).await?.is_none_or(|row| row.get::<_, Option<bool>>(0) != Some(true)) {
        assert!(Instant::now() < deadline, "waited in vain for {query}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Creates tables, publication and slot.
async fn init(config: &ConnectorConfig) -> Result<()> {
    set_up(config, &Setup::default()).await
}

/// Applies every step of an outbox, including a slot that the connector would create together with its snapshot.
async fn set_up(config: &ConnectorConfig, choices: &Setup) -> Result<()> {
    let mut config = config.clone();
    config.source_options = pillion_cdc::SourceOptions::default();
    Ok(apply(&config.postgres, &outbox_steps_in_database(&config, choices).await?).await?)
}

/// Applies the steps of a table connector, and returns the reasons why it is refused instead.
async fn set_up_capture(config: &ConnectorConfig, choices: &Setup) -> Result<Vec<String>> {
    let found = inspect(config, choices).await?;
    apply(&config.postgres, &found.steps).await?;
    Ok(found.refusals)
}

/// The statements that a setup prints for an outbox.
fn printed_statements(config: &ConnectorConfig, choices: &Setup) -> Result<Vec<String>> {
    Ok(outbox_steps(config, choices)?.into_iter().flat_map(|step| step.statements).collect())
}

/// Creates only the table of scheduled events.
async fn create_schedule(config: &ConnectorConfig) -> Result<()> {
    let mut steps = outbox_steps_in_database(config, &Setup::default()).await?;
    steps.retain(|step| matches!(step.object, Object::Schedule(_)));
    Ok(apply(&config.postgres, &steps).await?)
}

/// The columns that the router needs, for CREATE TABLE.
const COLUMNS: &str =
    "id uuid, aggregatetype text, aggregateid text, type text, payload jsonb, created_at timestamptz default now()";

async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Inserts one row of `table`, whose id is `00000000-0000-0000-0000-` and the number in twelve digits.
async fn insert(client: &impl tokio_postgres::GenericClient, table: &str, number: u64) -> Result<String> {
    let id = id(number);
    let statement = format!(
        "insert into {table} (id, aggregatetype, aggregateid, type, payload) values ('{id}', 'order', '{}', 'Created', '{{\"n\": {number}}}')",
        number % 7
    );
    client.batch_execute(&statement).await?;
    Ok(id)
}

fn id(number: u64) -> String {
    format!("00000000-0000-0000-0000-{number:012}")
}

/// The server's major version: what this one has not, it is not asked for.
async fn server_version(client: &Client) -> Result<i32> {
    let version = "select current_setting('server_version_num')::int / 10000";
    Ok(client.query_one(version, &[]).await?.try_get(0)?)
}

async fn confirmed_flush(client: &Client) -> Result<Lsn> {
    let query = "select confirmed_flush_lsn::text from pg_replication_slots where slot_name = 'pillion'";
    let text: String = client.query_one(query, &[]).await?.try_get(0)?;
    Ok(text.parse()?)
}

/// The ids of recorded events, in order.
fn ids(recorder: &Recorder) -> Vec<String> {
    let id = |event: &pillion_cdc::router::OutboxEvent| String::from_utf8(event.id().unwrap().to_vec()).unwrap();
    recorder.events().iter().map(id).collect()
}
