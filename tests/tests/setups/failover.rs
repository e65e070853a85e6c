//! The steps that change the primary: a clean switchover, and a failover that loses commits.

use std::time::Duration;

use anyhow::{Result, ensure};
use rand::RngExt;

use crate::scenario::Scenario;
use crate::setup::Mode;

impl Scenario {
    /// Does what an operator does before a failover: waits until the standby has a usable copy of the slot.
    async fn synchronize_slot(&mut self) -> Result<()> {
        if self.setup.mode == Mode::Polling || self.servers.slot_is_synchronized().await? {
            return Ok(());
        }
        self.finish_transactions().await?;
        self.catch_up().await?;
        let is_failover = "SELECT FROM pg_replication_slots WHERE failover AND NOT temporary";
        ensure!(self.admin.query_opt(is_failover, &[]).await?.is_some(), "the slot is not a failover slot");
        while !self.servers.slot_is_synchronized().await? {
            self.write_to_every_free_key().await?;
            self.catch_up().await?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    pub(crate) async fn switch_over(&mut self) -> Result<()> {
        self.synchronize_slot().await?;
        if self.setup.mode == Mode::Polling {
            // Polling verifies the new primary by the rows that it published last, and stops if they have been pruned.
            self.write_to_every_free_key().await?;
            self.catch_up().await?;
        }
        if self.random.random_bool(0.3) {
            self.kill_connector().await?;
        }
        self.extend().await?;
        self.write().await?;
        self.servers.switch_over().await?;
        self.reconnect().await?;
        self.write().await
    }

    pub(crate) async fn lose_commits(&mut self) -> Result<()> {
        self.synchronize_slot().await?;
        self.finish_transactions().await?;
        self.write().await?;
        self.servers.stop_standby().await?;
        self.write_to_every_free_key().await?;
        self.catch_up().await?;
        // With the connector down, the new primary reuses the lost positions and transaction ids before it is checked.
        if self.random.random_bool(0.5) {
            self.kill_connector().await?;
        }
        self.allowed_stop = Some("lost".to_owned());
        self.servers.fail_over().await?;
        self.reconnect().await?;
        for _ in 0..self.random.random_range(0..8) {
            self.write().await?;
        }
        self.expect_stop().await
    }
}
