//! A second deployment with production's file and backup URL.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use pillion_test_kit::Pillion;
use pillion_test_postgres::Server;
use rand::RngExt;

use super::service::ROLES;
use super::{Year, command, configured};
use crate::databases::SETTINGS;
use crate::deployment::Node;
use crate::workload::pause;

/// Longer than the heartbeat's timeout and a waiting node's retry.
const REBOOT_MS: u64 = 17_000;

/// Staging starts on new databases or on clones, and production then reboots.
pub(super) async fn deploy_staging(year: &mut Year) -> Result<()> {
    let is_clone: bool = year.random.random();
    let mut servers = Vec::new();
    let mut urls = Vec::new();
    for service in &year.services {
        let server = if is_clone {
            service.database.standby("staging", &[]).await?
        } else {
            Server::start_with(&SETTINGS).await?
        };
        if is_clone {
            server.promote().await?;
        } else {
            server.connect().await?.batch_execute(ROLES).await?;
        }
        let (name, url) = (service.name, |role: &str| server.url().replace("postgres@", &format!("{role}@")));
        urls.extend(["connector", "subscription"].map(|kind| format!("{kind}.{name}.postgres.url={}", url("service"))));
        urls.push(format!("connector.{name}.postgres.replication.url={}", url("relay")));
        servers.push(server);
    }
    if !is_clone {
        command(&year.folder, "setup --apply").set(&urls).succeed().await?;
    }
    command(&year.folder, "backup now").succeed().await?;
    let before = histories(year)?;
    let directory = tempfile::tempdir()?;
    let mut staging = Node::start(configured(&year.folder, Pillion::server("run")).data(&directory).set(&urls))?;
    staging.line_with("own backup.url").await?;
    year.pillion.kill().await?;
    pause(REBOOT_MS).await;
    staging.terminate().await?;
    ensure!(!directory.path().join("orders-0").exists(), "staging has production's topics:\n{}", staging.log());
    ensure!(histories(year)? == before, "staging has written backups:\n{}", staging.log());
    year.pillion.restart()
}

fn histories(year: &Year) -> Result<BTreeSet<std::path::PathBuf>> {
    let entries = std::fs::read_dir(year.folder.path().join("backups"))?;
    Ok(entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect())
}
