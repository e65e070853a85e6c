//! PostgreSQL as the arbiter of a replica set: the broker's trait on top of the connector's connection code.

use pillion_broker::{
    Arbiter, ArbiterError, ArbiterFuture, ArbiterReading, ArbiterRow, ArbiterServer, BrokerConfig, SwapOutcome,
};
use pillion_cdc::{PostgresUrl, ReplicaSetRow, ReplicaSetTable, ServerHistory};

/// The row of the set that `cluster.name` names, in the database of `cluster.postgres`.
pub(crate) struct PostgresArbiter(ReplicaSetTable);

impl PostgresArbiter {
    /// For a command, which only reads the members' addresses and their secret.
    pub(crate) fn of_operator(url: PostgresUrl, config: &BrokerConfig) -> Self {
        Self(ReplicaSetTable::new(url, config.cluster_name()))
    }

    pub(crate) fn of_member(url: PostgresUrl, config: &BrokerConfig) -> Self {
        let table = ReplicaSetTable::new(url, config.cluster_name());
        // With this setting no repair follows a failover, so a member must not act on a row that one could undo.
        let is_lossless = config.settings().contains(&("cluster.postgres.lossless", true.to_string()));
        Self(if is_lossless { table.awaiting_standbys() } else { table })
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
        let ArbiterRow { version, server: ArbiterServer { system_id, timeline }, document } = row;
        let row = ReplicaSetRow { version, server: ServerHistory { system_id, timeline }, document };
        Box::pin(async move {
            match self.0.swap(expected_version, &row).await {
                Ok(true) => Ok(SwapOutcome::Written),
                Ok(false) => Ok(SwapOutcome::Conflict),
                Err(error) => Err(ArbiterError::new(error.to_string())),
            }
        })
    }
}
