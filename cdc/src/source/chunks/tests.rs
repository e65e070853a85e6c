//! Partitions that are created or dropped while the connector reads the catalogs or a chunk.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use pillion_test_postgres::Server;

use super::Reader;
use crate::capture::snapshot::{Failure, Read, Wait};
use crate::catalog::{CapturedTable, TableTracker};
use crate::config::ConnectorConfig;
use crate::postgres::Control;
use crate::preflight::captured;

const TABLES: &str = "CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE low PARTITION OF events FOR VALUES FROM (0) TO (10)";
const ATTACH: &str = "CREATE TABLE high (id int PRIMARY KEY); INSERT INTO high VALUES (10);
    ALTER TABLE events ATTACH PARTITION high FOR VALUES FROM (10) TO (20)";

struct Setup {
    server: Server,
    config: ConnectorConfig,
    control: Control,
    tracker: TableTracker,
}

impl Setup {
    async fn new() -> Result<Setup> {
        let server = Server::start().await?;
        let mut config = ConnectorConfig::new(server.url().parse().unwrap(), Vec::new());
        config.tables = vec!["public.events".parse().unwrap()];
        let control = Control::connect(&config.postgres).await?;
        control.client().batch_execute(TABLES).await?;
        let mut tracker = captured::tracker(&config);
        tracker.reload(control.client()).await?;
        Ok(Setup { server, config, control, tracker })
    }

    fn table(&self) -> CapturedTable {
        let tables = self.tracker.tables();
        tables.describe(&tables.catalog.tables[0])
    }

    /// Reloads the tables, and commits `migration` just before the first query that reads `catalog`.
    async fn reload_during(&mut self, catalog: &str, migration: &str) -> Result<()> {
        let client = self.server.connect().await?;
        client.batch_execute(&format!("BEGIN; {migration}; LOCK {catalog}")).await?;
        let commit = async {
            while client.query("SELECT FROM pg_locks WHERE NOT granted", &[]).await?.is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            client.batch_execute("COMMIT").await
        };
        let commit = tokio::time::timeout(Duration::from_secs(60), commit);
        let (reloaded, committed) = tokio::join!(self.tracker.reload(self.control.client()), commit);
        reloaded?;
        Ok(committed??)
    }
}

#[tokio::test]
async fn a_partition_that_is_dropped_during_a_reload_is_not_a_member() -> Result<()> {
    let mut setup = Setup::new().await?;
    let before = setup.table().partitions;
    setup.control.client().batch_execute(ATTACH).await?;
    setup.reload_during("pg_replication_slots", "DROP TABLE high").await?;
    assert_eq!(setup.table().partitions, before);
    Ok(())
}

#[tokio::test]
async fn the_removal_of_a_partition_that_was_created_during_a_reload_is_noticed() -> Result<()> {
    let mut setup = Setup::new().await?;
    setup.reload_during("pg_policy", ATTACH).await?;
    assert_eq!(setup.table().partitions.len(), 2);
    setup.control.client().batch_execute("DROP TABLE high").await?;
    assert!(setup.tracker.is_stale(setup.control.client()).await?);
    Ok(())
}

#[tokio::test]
async fn only_an_audit_reads_a_partition_before_its_table_lists_it() -> Result<()> {
    let mut setup = Setup::new().await?;
    setup.control.client().batch_execute(ATTACH).await?;
    let mut reader = Reader::new(&setup.config, &setup.config.postgres, None);
    let mut snapshot = Read::first(Arc::new(setup.table()), Wait::Nothing);
    let audit = Read { allows_new_partitions: true, ..snapshot.clone() };
    assert_eq!(reader.read(&audit).await.unwrap().rows.len(), 1);
    assert_eq!(reader.read(&snapshot).await.err(), Some(Failure::TableChanged));

    setup.tracker.reload(setup.control.client()).await?;
    snapshot.table = Arc::new(setup.table());
    assert_eq!(reader.read(&snapshot).await.unwrap().rows.len(), 1);
    Ok(())
}
