//! Services that write outbox rows at a steady rate, each row a transaction, and remember when each was committed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

use super::backlog::{AGGREGATE, padding};
use super::database::Database;

/// Connections among which rows are dealt out.
const WRITERS: u64 = 8;

const INSERT: &str = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext) VALUES
    (gen_random_uuid(), $4, $1, 'OrderPlaced', jsonb_build_object('n', $2::bigint, 'pad', $3::text), $5)";

/// A row's number and when its commit was answered.
pub(super) type Committed = (u64, Instant);

/// Running writers.
pub(super) struct Writers {
    tasks: Vec<JoinHandle<Result<Vec<Committed>>>>,
}

impl Writers {
    /// Starts writing the rows of these numbers, `rate` a second: open loop, so that a slow commit makes none later.
    /// Each connection writes the rows of one key.
    ///
    /// # Errors
    /// When Postgres takes no connection.
    pub(super) fn start(database: &Database, numbers: std::ops::Range<u64>, rate: u64) -> Result<Self> {
        Self::start_with(database, numbers, rate, AGGREGATE, WRITERS, false)
    }

    /// As [`Writers::start`], with rows of this aggregate type that are spread over so many keys. A traced
    /// row has a sampled trace context of its own.
    ///
    /// # Errors
    /// When Postgres takes no connection.
    pub(super) fn start_with(
        database: &Database,
        numbers: std::ops::Range<u64>,
        rate: u64,
        aggregate: &str,
        keys: u64,
        is_traced: bool,
    ) -> Result<Self> {
        let clients = (0..WRITERS).map(|_| database.connect()).collect::<Result<Vec<_>>>()?;
        let begun = Instant::now() + Duration::from_millis(50);
        let pad: Arc<str> = padding().into();
        let mut tasks = Vec::new();
        for (writer, client) in clients.into_iter().enumerate() {
            let first = numbers.start;
            let own: Vec<u64> = numbers.clone().skip(writer).step_by(WRITERS as usize).collect();
            let due = move |number: u64| begun + Duration::from_secs_f64((number - first) as f64 / rate as f64);
            tasks.push(database.runtime().spawn(write(
                client,
                aggregate.to_owned(),
                keys,
                is_traced,
                own,
                due,
                Arc::clone(&pad),
            )));
        }
        Ok(Self { tasks })
    }

    /// Whether all rows are written.
    pub(super) fn are_done(&self) -> bool {
        self.tasks.iter().all(JoinHandle::is_finished)
    }

    /// Every row's number with the moment its commit was answered.
    ///
    /// # Errors
    /// When a row could not be written.
    pub(super) fn end(self, database: &Database) -> Result<Vec<Committed>> {
        let mut all = Vec::new();
        for task in self.tasks {
            all.extend(database.runtime().block_on(task)?.context("a row could not be written")?);
        }
        Ok(all)
    }
}

async fn write(
    client: Client,
    aggregate: String,
    keys: u64,
    is_traced: bool,
    numbers: Vec<u64>,
    due: impl Fn(u64) -> Instant,
    pad: Arc<str>,
) -> Result<Vec<Committed>> {
    let insert = client.prepare(INSERT).await?;
    let mut committed = Vec::with_capacity(numbers.len());
    for number in numbers {
        tokio::time::sleep_until(due(number).into()).await;
        let key = format!("key-{}", number % keys);
        let context =
            is_traced.then(|| format!("traceparent=00-{:032x}-{:016x}-01", rand::random::<u128>(), number + 1));
        client.execute(&insert, &[&key, &number.cast_signed(), &&*pad, &aggregate, &context]).await?;
        committed.push((number, Instant::now()));
    }
    Ok(committed)
}
