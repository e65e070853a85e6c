//! The services' clients. They use only simple queries, which work through PgBouncer.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, NoTls, SimpleQueryMessage};
use uuid::Uuid;

/// Few enough that workers often compete for a key.
pub(crate) const KEYS: u32 = 8;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Role {
    Depositor,
    Scheduler,
    /// A worker that takes every type.
    Worker,
    /// A worker that requests deposits, timers, and `Type{n}` for each bit `n` of this number.
    TypedWorker(u32),
}

/// Clients that reconnect after an outage. Any other error fails the test.
#[derive(Default)]
pub(crate) struct Clients(JoinSet<Result<()>>);

impl Clients {
    pub(crate) fn start(url: &str, roles: &[Role], random: &mut StdRng) -> Self {
        Self::paced(url, roles, 0, random)
    }

    /// A sender rests for `rest_ms` after each of its steps, and a worker when it finds no event.
    pub(crate) fn paced(url: &str, roles: &[Role], rest_ms: u64, random: &mut StdRng) -> Self {
        let url = format!("{url}?application_name=service");
        Self(roles.iter().map(|role| run(url.clone(), *role, rest_ms, StdRng::from_rng(random))).collect())
    }

    /// Closes their sockets wherever they are in a transaction, as the death of their process would.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        self.0.abort_all();
        while let Some(ended) = self.0.join_next().await {
            if !ended.as_ref().is_err_and(|error| error.is_cancelled()) {
                ended??;
            }
        }
        Ok(())
    }
}

async fn run(url: String, role: Role, rest_ms: u64, mut random: StdRng) -> Result<()> {
    // These SQLSTATE classes are connection exceptions and server shutdowns.
    let is_outage = |error: &Error| {
        error.code().is_none_or(|state| {
            ["08", "57"].contains(&&state.code()[..2]) || *state == SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT
        })
    };
    loop {
        match session(&url, role, rest_ms, &mut random).await {
            Err(error) if !is_outage(&error) => return Err(error).context(format!("a {role:?} failed")),
            _ => pause(rest_ms.max(50)).await,
        }
    }
}

async fn session(url: &str, role: Role, rest_ms: u64, random: &mut StdRng) -> Result<(), Error> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    let work = async {
        let mut next_request = Instant::now();
        loop {
            match role {
                Role::Depositor => deposit(&client, random).await?,
                Role::Scheduler => race_a_timer(&client, random).await?,
                Role::Worker => handle_events(&client, None, rest_ms, random).await?,
                Role::TypedWorker(bits) => {
                    let added = (0..u32::BITS).filter(|bit| bits & 1 << bit != 0).map(|bit| format!(",Type{bit}"));
                    let types = format!("'{{Deposit,Timer{}}}'", String::from_iter(added));
                    if Instant::now() >= next_request {
                        client.batch_execute(&format!("SELECT received_events_request({types})")).await?;
                        next_request = Instant::now() + Duration::from_secs(1);
                    }
                    handle_events(&client, Some(&types), rest_ms, random).await?;
                }
            }
            if rest_ms > 0 && !matches!(role, Role::Worker | Role::TypedWorker(_)) {
                pause(rest_ms).await;
            }
        }
    };
    tokio::select! { ended = connection => ended, failed = work => failed }
}

async fn deposit(client: &Client, random: &mut StdRng) -> Result<(), Error> {
    let (key, count) = (random.random_range(0..KEYS), random.random_range(1..4));
    let calls: Vec<_> = (0..count).map(|_| format!("deposit('{key}', {})", random.random_range(1..1000))).collect();
    transact(client, &calls.join(", "), random).await?;
    pause(random.random_range(0..100)).await;
    Ok(())
}

/// Schedules a timer, and moves or cancels it close to its due time.
async fn race_a_timer(client: &Client, random: &mut StdRng) -> Result<(), Error> {
    let (id, key, delay) =
        (Uuid::from_u128(random.random()), random.random_range(0..KEYS), random.random_range(30..90));
    client.batch_execute(&format!("SELECT schedule('{id}', '{key}', '{delay} ms')")).await?;
    loop {
        pause(random.random_range(delay - 10..delay + 10)).await;
        match random.random_range(0..5) {
            0 => return Ok(()),
            1 | 2 => return transact(client, &format!("cancel('{id}')"), random).await,
            _ => transact(client, &format!("reschedule('{id}', '{delay} ms')"), random).await?,
        }
    }
}

/// Calls functions, holds their locks for a moment, and usually commits.
async fn transact(client: &Client, calls: &str, random: &mut StdRng) -> Result<(), Error> {
    client.batch_execute(&format!("BEGIN; SELECT {calls}")).await?;
    pause(random.random_range(0..8)).await;
    client.batch_execute(if random.random_ratio(1, 8) { "ROLLBACK" } else { "COMMIT" }).await
}

async fn handle_events(client: &Client, types: Option<&str>, rest_ms: u64, random: &mut StdRng) -> Result<(), Error> {
    let limit = [1, 3, 20][random.random_range(0..3)];
    let call = types.map_or(format!("take({limit})"), |types| format!("take_types({types}, {limit})"));
    let take = format!("BEGIN; SELECT seq, attempts, quote_literal(e) FROM received_events_{call} e");
    let (mut statements, mut untried) = (Vec::new(), None);
    for message in client.simple_query(&take).await? {
        let SimpleQueryMessage::Row(row) = message else { continue };
        let [seq, attempts, event] = [0, 1, 2].map(|column| row.get(column).unwrap_or("NULL"));
        statements.push(format!("SELECT handle({event});"));
        if attempts == "0" {
            untried = Some(seq.to_owned());
        }
    }
    if statements.is_empty() {
        client.batch_execute("COMMIT").await?;
        pause(rest_ms.max(20)).await;
        return Ok(());
    }
    // If a key's next event were handed out too, to another worker or in this batch, it could now overtake this one.
    pause(random.random_range(0..4)).await;
    statements.reverse();
    client.batch_execute(&statements.concat()).await?;
    match (random.random_range(0..150), untried) {
        // An event fails only once, because the backoff doubles.
        (0, Some(seq)) => {
            pause(random.random_range(0..400)).await;
            client.batch_execute("ROLLBACK").await?;
            client.batch_execute(&format!("SELECT received_events_fail({seq}, 'declined')")).await
        }
        (1, _) => client.batch_execute("SELECT pg_terminate_backend(pg_backend_pid())").await,
        // The handler hangs until PostgreSQL ends its session.
        (2, _) => {
            client.batch_execute("SET LOCAL idle_in_transaction_session_timeout = 300").await?;
            pause(600).await;
            client.batch_execute("COMMIT").await
        }
        // Each rollback counts as a failure, and so many delays would stop the keys. A new version of the row has no trace of it.
        (0..20, _) => {
            let rows = "SELECT seq FROM received_events WHERE xmax <> '0' FOR UPDATE SKIP LOCKED";
            client.batch_execute("ROLLBACK").await?;
            client.batch_execute(&format!("UPDATE received_events SET attempts = attempts WHERE seq IN ({rows})")).await
        }
        _ => client.batch_execute("COMMIT").await,
    }
}

pub(crate) async fn pause(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}
