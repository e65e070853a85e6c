//! A service with its own database. It sends deposits and timers, and handles those of the other service.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use pillion_test_postgres::{Server, start_upgradable};
use pillion_tests::proxy::Proxy;
use rand::rngs::StdRng;
use uuid::Uuid;

use crate::databases::{SETTINGS, address, until_none};
use crate::history::Event;
use crate::workload::{Clients, Role};

/// The service owns its database, and pillion uses its login beside one that only replicates.
pub(super) const ROLES: &str =
    "CREATE ROLE service LOGIN; ALTER DATABASE postgres OWNER TO service; CREATE ROLE relay LOGIN REPLICATION";
const SENDERS: [Role; 3] = [Role::Depositor, Role::Depositor, Role::Scheduler];

pub(super) struct Service {
    /// It also names the connector, the topic and the subscription.
    pub(super) name: &'static str,
    /// `outbox.retention.ms`.
    pub(super) retention_ms: u64,
    pub(super) database: Server,
    /// The records that its topic has had, by partition and offset.
    pub(super) records: BTreeMap<(u32, u64), Event>,
    /// The events of its topic before that was lost and rebuilt.
    former_events: Vec<Event>,
    /// The deposits that PostgreSQL has lost after they took effect. They must be on the list of problems.
    pub(super) lost: Vec<Uuid>,
    /// The published deposits that it has lost earlier. They must not take effect.
    pub(super) skipped: Vec<Uuid>,
    /// The stable addresses are separate, so that the service can write while pillion is disconnected.
    for_pillion: Proxy,
    for_clients: Proxy,
    senders: Clients,
    workers: Clients,
}

impl Service {
    pub(super) async fn create(name: &'static str, retention_ms: u64) -> Result<Self> {
        let database = start_upgradable(&[SETTINGS[0], "search_path=public,pillion"]).await?;
        database.connect().await?.batch_execute(ROLES).await?;
        let (for_pillion, for_clients) = (Proxy::raw(address(&database)).await?, Proxy::raw(address(&database)).await?);
        let (records, lost, senders, workers) = Default::default();
        Ok(Self {
            name,
            retention_ms,
            database,
            records,
            former_events: Vec::new(),
            lost,
            skipped: Vec::new(),
            for_pillion,
            for_clients,
            senders,
            workers,
        })
    }

    /// Its sections of pillion's configuration.
    pub(super) fn sections(&self, other: &Self) -> String {
        let (name, other, url) = (self.name, other.name, url(&self.for_pillion));
        let (retention_ms, replication_url) = (self.retention_ms, url.replace("service@", "relay@"));
        format!(
            "[connector.{name}]
            postgres.url = '{url}'
            postgres.replication.url = '{replication_url}'
            route.topic.replacement = '{name}'
            outbox.retention.ms = {retention_ms}
            [subscription.{name}]
            postgres.url = '{url}'
            topics.pattern = '{other}'
            "
        )
    }

    /// Creates the service's own tables, and starts its clients.
    pub(super) async fn start(&mut self, random: &mut StdRng) -> Result<()> {
        for script in [include_str!("../sender.sql"), include_str!("../receiver.sql"), include_str!("service.sql")] {
            self.execute(&format!("SET ROLE service; {script}")).await?;
        }
        self.start_senders(random);
        self.deploy([0; 2], random).await
    }

    /// Starts a worker for each set of types, and then kills the previous workers.
    pub(super) async fn deploy(&mut self, types: [u32; 2], random: &mut StdRng) -> Result<()> {
        let workers = Clients::paced(&url(&self.for_clients), &types.map(Role::TypedWorker), 400, random);
        std::mem::replace(&mut self.workers, workers).kill().await
    }

    pub(super) async fn stop_workers(&mut self) -> Result<()> {
        self.workers.kill().await
    }

    pub(super) fn start_senders(&mut self, random: &mut StdRng) {
        self.senders = Clients::paced(&url(&self.for_clients), &SENDERS, 400, random);
    }

    /// Returns once nothing more enters the outbox.
    pub(super) async fn stop_senders(&mut self) -> Result<()> {
        self.senders.kill().await?;
        self.disconnect_clients().await?;
        self.for_clients.set_open(true);
        until_none(&self.database, "scheduled_events").await
    }

    /// Returns the error of any client.
    pub(super) async fn stop(&mut self) -> Result<()> {
        self.senders.kill().await.and(self.workers.kill().await)
    }

    pub(super) async fn execute(&self, statements: &str) -> Result<()> {
        Ok(self.database.connect().await?.batch_execute(statements).await?)
    }

    pub(super) async fn disconnect_pillion(&self) -> Result<()> {
        self.for_pillion.set_open(false);
        until_none(&self.database, "pg_stat_activity WHERE application_name LIKE 'pillion%'").await?;
        until_none(&self.database, "pg_replication_slots WHERE active AND slot_type = 'logical'").await
    }

    pub(super) async fn disconnect_clients(&self) -> Result<()> {
        self.for_clients.set_open(false);
        until_none(&self.database, "pg_stat_activity WHERE application_name = 'service'").await
    }

    pub(super) fn reconnect(&self) {
        self.for_clients.set_open(true);
        self.reconnect_pillion();
    }

    pub(super) fn reconnect_pillion(&self) {
        self.for_pillion.set_open(true);
    }

    /// The events that its topic has had. A rebuilt topic may have each of the former topic's events once more.
    pub(super) fn published(&self) -> Result<Vec<Event>> {
        let former = BTreeMap::from_iter(self.former_events.iter().map(|event| (event.id, event)));
        let mut rebuilt = BTreeSet::new();
        let mut events = self.former_events.clone();
        for event in self.records.values() {
            match former.get(&event.id) {
                Some(known) => ensure!(*known == event && rebuilt.insert(event.id), "{event:?} is repeated or changed"),
                None => events.push(event.clone()),
            }
        }
        Ok(events)
    }

    pub(super) fn lose_topic(&mut self) -> Result<()> {
        self.former_events = self.published()?;
        self.records.clear();
        Ok(())
    }

    /// Gives the server a new address for pillion, as a hosted service does after a restore.
    pub(super) async fn change_address(&mut self) -> Result<()> {
        self.for_pillion = Proxy::raw(address(&self.database)).await?;
        Ok(())
    }

    /// Puts another server behind the same addresses, cuts the connections, and returns the former one.
    pub(super) fn replace_database(&mut self, database: Server) -> Server {
        self.for_clients.redirect(address(&database));
        self.for_pillion.redirect(address(&database));
        self.reconnect();
        std::mem::replace(&mut self.database, database)
    }
}

fn url(proxy: &Proxy) -> String {
    format!("postgresql://service@{}/postgres", proxy.address())
}
