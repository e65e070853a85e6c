//! The application: random transactions and schema changes.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};

use super::TABLES;

/// Ordinary statements use the keys below this one, and large transactions those from it on.
const KEYS: u32 = 300;
/// This bounds the work of a run on a machine where the connector starts slowly.
const TRANSACTIONS_PER_KILL_MAX: usize = 40;
/// The errors of transactions that collide, or whose session is ended by a crash.
const EXPECTED_ERRORS: [SqlState; 4] = [
    SqlState::UNIQUE_VIOLATION,
    SqlState::T_R_DEADLOCK_DETECTED,
    SqlState::T_R_SERIALIZATION_FAILURE,
    SqlState::QUERY_CANCELED,
];

/// Runs transactions until `is_over` is set or the server crashes. A large one inserts and deletes `large_rows` rows.
pub(super) async fn write(client: Client, mut random: StdRng, large_rows: u32, is_over: &Cell<bool>) -> Result<()> {
    for _ in 0..TRANSACTIONS_PER_KILL_MAX {
        if is_over.get() || client.is_closed() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..15))).await;
        let sql = transaction(&mut random, large_rows);
        match random.random_range(0..12) {
            0 => execute(&client, &format!("{sql} ROLLBACK")).await?,
            1 => commit_invisibly(&client, &sql, Duration::from_millis(random.random_range(10..80))).await?,
            _ => execute(&client, &format!("{sql} COMMIT")).await?,
        }
    }
    Ok(())
}

/// Commits to the WAL, and then waits for a synchronous standby that does not exist. Until that wait is cancelled, the
/// transaction is streamed but no query sees it.
async fn commit_invisibly(client: &Client, sql: &str, delay: Duration) -> Result<()> {
    if !try_execute(client, &format!("{sql} SET LOCAL synchronous_commit = on")).await? {
        return Ok(());
    }
    let mut commit = std::pin::pin!(execute(client, "COMMIT"));
    loop {
        if let Ok(result) = tokio::time::timeout(delay, &mut commit).await {
            return result;
        }
        // This fails while the server is down, and then so does the commit.
        let _ = client.cancel_token().cancel_query(NoTls).await;
    }
}

async fn execute(client: &Client, sql: &str) -> Result<()> {
    try_execute(client, sql).await.map(drop)
}

/// Returns whether the statements succeeded. After an expected error, it rolls the transaction back.
async fn try_execute(client: &Client, sql: &str) -> Result<bool> {
    let Err(error) = client.batch_execute(sql).await else { return Ok(true) };
    if error.code().is_some_and(|code| !EXPECTED_ERRORS.contains(code) && !code.code().starts_with("57P")) {
        return Err(error).with_context(|| sql.to_owned());
    }
    // A late cancellation may hit the rollback too.
    while client.batch_execute("ROLLBACK").await.is_err_and(|error| error.code() == Some(&SqlState::QUERY_CANCELED)) {}
    Ok(false)
}

/// A transaction without its last statement.
fn transaction(random: &mut StdRng, large_rows: u32) -> String {
    let mut sql = "BEGIN;".to_owned();
    for _ in 0..random.random_range(1..=4) {
        let statement = statement(random, large_rows);
        sql += &match random.random_range(0..12) {
            0 => format!(" SAVEPOINT s; {statement}; ROLLBACK TO s;"),
            1 => format!(" SAVEPOINT s; {statement}; RELEASE s;"),
            2 => format!(" {statement}; SELECT pg_sleep(0.02);"),
            _ => format!(" {statement};"),
        };
    }
    sql
}

fn statement(random: &mut StdRng, large_rows: u32) -> String {
    let table = table(random);
    let (id, other, amount) = (random.random_range(0..KEYS), random.random_range(0..KEYS), random.random::<u16>());
    // Seventy repetitions are stored out of line, so an update that leaves them alone does not send them.
    let body = format!("repeat(md5('{amount}'), {})", if random.random_bool(0.3) { 70 } else { 1 });
    let region = if random.random() { "eu" } else { "us" };
    let insert = |first: u32, count: u32, body: &str| {
        format!(
            "INSERT INTO {table} (id, region, amount, body) SELECT id, '{region}', {amount}, {body} \
             FROM generate_series({first}, {}) AS id ON CONFLICT DO NOTHING",
            first + count - 1
        )
    };
    let update = |change: &str, rows: &str| format!("UPDATE {table} SET version = DEFAULT, {change} WHERE id {rows}");
    match random.random_range(0..400) {
        0 => format!("TRUNCATE {table}; {}", insert(id / 2, KEYS / 2, &body)),
        1 => format!("{}; DELETE FROM {table} WHERE id >= {KEYS}", insert(KEYS, large_rows, "NULL")),
        2..80 => insert(id, 2, &body),
        80..130 => format!("DELETE FROM {table} WHERE id = {id}"),
        130..210 => {
            format!("DELETE FROM {table} WHERE id = {other}; {}", update(&format!("id = {other}"), &format!("= {id}")))
        }
        210..250 => update(&format!("region = '{region}'"), &format!("= {id}")),
        250..280 => update(&format!("body = {body}"), &format!("= {id}")),
        280..300 => update(&format!("amount = '{amount}'"), &format!("BETWEEN {id} AND {id} + 20")),
        _ => update(&format!("amount = '{amount}'"), &format!("= {id}")),
    }
}

pub(super) fn table(random: &mut StdRng) -> &'static str {
    TABLES.choose(random).unwrap()
}

/// Adds, drops or retypes a column between two updates. None of these changes a value without an event: a new column is
/// null in existing rows, and values are compared as text. `number` must differ from call to call.
pub(super) async fn alter(client: &Client, random: &mut StdRng, number: usize) -> Result<()> {
    let table = table(random);
    let added = "SELECT attname::text FROM pg_attribute WHERE attrelid = $1::text::regclass AND attname LIKE 'added%'";
    let Ok(added) = client.query(added, &[&table]).await else { return Ok(()) };
    let change = match (random.random_range(0..3), added.first()) {
        (0, _) => {
            let kind = ["integer", "bigint", "text"].choose(random).unwrap();
            format!("ALTER amount TYPE {kind} USING amount::{kind}")
        }
        (1, Some(column)) => format!("DROP {}", column.get::<_, &str>(0)),
        _ => format!("ADD added_{number} integer; ALTER TABLE {table} ALTER added_{number} SET DEFAULT {number}"),
    };
    let update = format!("UPDATE {table} SET version = DEFAULT WHERE id % 100 = {}", number % 100);
    execute(client, &format!("BEGIN; LOCK {table}; {update}; ALTER TABLE {table} {change}; {update}; COMMIT")).await
}
