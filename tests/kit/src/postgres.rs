//! Connections, replication slots and outbox rows. `pillion_test_postgres` starts the server.

use std::fmt::Display;
use std::ops::RangeInclusive;

use anyhow::{Context, Result};
use tokio_postgres::{Client, NoTls};

use crate::waiting::wait_for;

/// Connects to a database URL without TLS.
pub async fn connect(url: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Waits until `count` connectors stream. Rows that are committed before a slot is complete are not published.
pub async fn until_streaming(client: &Client, count: usize) -> Result<()> {
    let slots = "SELECT FROM pg_replication_slots WHERE active AND NOT temporary AND confirmed_flush_lsn IS NOT NULL";
    let are_active = || async { Ok((client.query(slots, &[]).await?.len() == count).then_some(())) };
    wait_for("the connectors to stream", are_active).await
}

/// Outbox rows with random ids, which one statement inserts in the order of their number `n`.
#[derive(Debug, Clone)]
#[must_use]
pub struct Rows {
    table: String,
    aggregate_type: String,
    key: String,
    payload: String,
    numbers: RangeInclusive<u32>,
}

impl Rows {
    /// One row of this aggregate type for the table `outbox`, with the key `1` and the payload `{"number": n}`.
    pub fn of(aggregate_type: &str) -> Self {
        let (table, key, payload) = ("outbox".into(), "'1'".into(), "jsonb_build_object('number', n)".into());
        Self { table, aggregate_type: aggregate_type.to_owned(), key, payload, numbers: 1..=1 }
    }

    /// Sets the table.
    pub fn table(self, table: &str) -> Self {
        Self { table: table.to_owned(), ..self }
    }

    /// Gives all rows this key.
    pub fn key(self, key: impl Display) -> Self {
        self.key_sql(&format!("'{key}'"))
    }

    /// Sets the key to an SQL expression of `n`.
    pub fn key_sql(self, expression: &str) -> Self {
        Self { key: expression.to_owned(), ..self }
    }

    /// Sets the payload to an SQL expression of `n`, which is converted to JSON.
    pub fn payload_sql(self, expression: &str) -> Self {
        Self { payload: format!("to_jsonb({expression})"), ..self }
    }

    /// Inserts a row for each of these numbers.
    pub fn numbered(self, numbers: RangeInclusive<u32>) -> Self {
        Self { numbers, ..self }
    }

    /// Inserts the rows.
    pub async fn insert(&self, client: &Client) -> Result<()> {
        let Self { table, aggregate_type, key, payload, numbers } = self;
        let (first, last) = (numbers.start(), numbers.end());
        let statement = format!(
            "INSERT INTO {table} (id, aggregatetype, aggregateid, type, payload)
             SELECT gen_random_uuid(), '{aggregate_type}', ({key})::text, 'Placed', {payload}
             FROM generate_series({first}, {last}) AS n"
        );
        client.batch_execute(&statement).await.context(statement)
    }
}
