//! PostgreSQL as the arbiter of a replica set: the broker's trait on top of the connector's connection code.

use pillion_broker::{
    Arbiter, ArbiterError, ArbiterFuture, ArbiterReading, ArbiterRow, ArbiterServer, BrokerConfig, SwapOutcome,
};
use pillion_cdc::{PostgresUrl, ReplicaSetRow, ReplicaSetTable, ReplicaSetTableError, ServerHistory};

/// The version of a new set's row. Any other row that is inserted replaces one that the database has lost.
const FIRST_VERSION: i64 = 1;

/// The row of the set that `cluster.name` names, in the database of `cluster.postgres`.
pub(crate) struct PostgresArbiter(ReplicaSetTable);

impl PostgresArbiter {
    /// For a command, which does not act on the row, and so need not wait for synchronous standbys to read it.
    pub(crate) fn of_operator(url: PostgresUrl, config: &BrokerConfig) -> Self {
        Self(ReplicaSetTable::new(url, config.cluster_name()))
    }

    pub(crate) fn of_member(url: PostgresUrl, config: &BrokerConfig) -> Self {
        let table = ReplicaSetTable::new(url, config.cluster_name());
        // With this setting no repair follows a failover, so a member must not act on a row that one could undo.
        let is_lossless = config.settings().contains(&("cluster.postgres.lossless", true.to_string()));
        Self(if is_lossless { table.awaiting_standbys() } else { table })
    }

    /// Creates the table if it is missing. Members that have lost it wait for a restore instead.
    pub(crate) async fn create_table(&self) -> anyhow::Result<()> {
        Ok(self.0.create_table().await?)
    }
}

impl Arbiter for PostgresArbiter {
    fn read(&self) -> ArbiterFuture<'_, ArbiterReading> {
        let server_of = |ServerHistory { system_id, timeline }| ArbiterServer { system_id, timeline };
        Box::pin(async move {
            let (server, row) = self.0.read().await.map_err(|error| ArbiterError::new(error.to_string()))?;
            let row = row.map(|row| ArbiterRow {
                version: row.version,
                server: server_of(row.server),
                document: row.document,
            });
            Ok(ArbiterReading { server: server_of(server), row })
        })
    }

    fn swap(&self, expected_version: Option<i64>, row: ArbiterRow) -> ArbiterFuture<'_, SwapOutcome> {
        let row = table_row(row);
        Box::pin(async move {
            outcome(match expected_version {
                None if row.version != FIRST_VERSION => self.0.reinsert(&row).await,
                _ => self.0.swap(expected_version, &row).await,
            })
        })
    }

    fn amend(&self, stored: ArbiterRow, document: String) -> ArbiterFuture<'_, SwapOutcome> {
        Box::pin(async move { outcome(self.0.amend(&table_row(stored), document).await) })
    }
}

fn table_row(row: ArbiterRow) -> ReplicaSetRow {
    let ArbiterRow { version, server: ArbiterServer { system_id, timeline }, document } = row;
    ReplicaSetRow { version, server: ServerHistory { system_id, timeline }, document }
}

fn outcome(is_written: Result<bool, ReplicaSetTableError>) -> Result<SwapOutcome, ArbiterError> {
    match is_written {
        Ok(true) => Ok(SwapOutcome::Written),
        Ok(false) => Ok(SwapOutcome::Conflict),
        Err(error) => Err(ArbiterError::new(error.to_string())),
    }
}
