//! The version of the workers that `pillion generate worker` writes, and of those that are running.

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::schema::WORKER_SEQUENCE;
use crate::postgres::quoting::literal;

/// The version in the first line of each worker. Raise it in all of them with any change that running ones should get.
pub const WORKER_VERSION: u32 = 4;
/// A worker notes its version every ten seconds.
pub(super) const RUNNING_SECONDS: u32 = 30;

/// The oldest version among the running workers. It is `None` if no worker has noted a version.
///
/// # Errors
/// If the database cannot be used.
pub async fn oldest_worker_version(config: &SubscriptionConfig) -> Result<Option<u32>> {
    let database = Database::connect(config).await?;
    let query = format!(
        "SELECT (last_value % 1000)::int FROM pg_sequences
         WHERE schemaname = {} AND sequencename = {} AND last_value / 1000 > extract(epoch FROM now()) - {RUNNING_SECONDS}",
        literal(&config.table.schema),
        literal(&format!("{}{WORKER_SEQUENCE}", config.table.name))
    );
    database.value(&query).await
}
