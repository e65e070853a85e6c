//! A service's connection pool and tables.

use anyhow::{Context, Result};
use deadpool_postgres::{Manager, Pool};
use tokio_postgres::{Config, NoTls};

/// Every service has an outbox for the events it publishes, and an inbox for the IDs of the events it has handled.
const MESSAGING_TABLES: &str = "
    CREATE TABLE IF NOT EXISTS outbox (
        id uuid PRIMARY KEY,
        aggregatetype varchar(255) NOT NULL,
        aggregateid varchar(255) NOT NULL,
        type varchar(255) NOT NULL,
        payload jsonb,
        tracingspancontext text
    );
    CREATE TABLE IF NOT EXISTS inbox (event_id uuid PRIMARY KEY);";

/// Connects to `DATABASE_URL` and creates the service's tables.
///
/// Each service uses only its own schema, so the two can share a database or have one each.
pub async fn connect(schema: &str, tables: &str) -> Result<Pool> {
    let url =
        std::env::var("DATABASE_URL").context("DATABASE_URL is not set. Use the URL that `pillion dev` prints")?;
    let mut config: Config = url.parse().context("DATABASE_URL is not a PostgreSQL URL")?;
    config.options(format!("-c search_path={schema} -c client_min_messages=warning"));
    let pool = Pool::builder(Manager::new(config, NoTls)).build()?;

    let client = pool.get().await.context("cannot connect to DATABASE_URL")?;
    client.batch_execute(&format!("CREATE SCHEMA IF NOT EXISTS {schema}; {MESSAGING_TABLES} {tables}")).await?;
    Ok(pool)
}
