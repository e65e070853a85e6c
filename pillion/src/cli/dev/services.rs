//! The services of `pillion dev` as a test sees them: their databases, their scheduled events, and their unfinished events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use pillion_cdc::schedule::advance_recurring;
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_cdc::{Connector, Lsn, PostgresUrl, RecurringEvent, SourceMode, TableName, subscription};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;

use super::database::{connect, quoted};
use crate::sidecar::{Parts, Work};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The longest time that one check of all services may take.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// The time that a connector gets to reach a position before everything is checked again.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(250);

/// The connectors and subscriptions on the embedded server.
pub(super) struct Services {
    /// The server's URL without a database.
    server: String,
    connectors: Vec<(String, Connector)>,
    subscriptions: Vec<Arc<SubscriptionConfig>>,
    /// The number of dead letters that an earlier wait has reported.
    reported_dead_letters: AtomicU64,
}

/// A check fails with a description of the unfinished work.
type Check<T = ()> = Result<T>;

impl Services {
    pub(super) fn of(parts: &Parts, server: &str, is_embedded: impl Fn(&PostgresUrl) -> bool) -> Self {
        let (mut connectors, mut subscriptions) = (Vec::new(), Vec::new());
        for work in parts.iter() {
            match work {
                Work::Connector(connector) if is_embedded(&connector.config.postgres) => {
                    connectors.push((connector.name().to_owned(), connector.handle()));
                }
                Work::Subscription(config, _) if is_embedded(&config.postgres) => {
                    subscriptions.push(Arc::clone(config))
                }
                _ => {}
            }
        }
        Self { server: server.to_owned(), connectors, subscriptions, reported_dead_letters: AtomicU64::new(0) }
    }

    /// The URL and the schema of each service, by its name.
    pub(super) fn addresses(&self) -> BTreeMap<&str, Value> {
        let senders = self.connectors.iter().map(|(name, config)| (name, &config.postgres, config.tables.first()));
        let receivers = self.subscriptions.iter().map(|config| (&config.name, &config.postgres, Some(&config.table)));
        let address = |url: &PostgresUrl, table: Option<&TableName>| {
            let schema = table.map_or("public", |table| &table.schema);
            json!({ "url": format!("{}{}", self.server, url.database()), "schema": schema })
        };
        senders.chain(receivers).map(|(name, url, table)| (name.as_str(), address(url, table))).collect()
    }

    /// Makes the matching scheduled events due, in their order, and then the next run of each matching recurring event.
    /// It also ends the matching postponements and pauses, and returns the number of all these.
    pub(super) async fn make_due(&self, event_type: Option<&str>, key: Option<&str>) -> Result<u64> {
        let mut count = 0;
        for (_, config) in &self.connectors {
            let client = self.connect(&config.postgres).await?;
            let (type_column, key_column) = (quoted(&config.router.event_type), quoted(&config.router.event_key));
            for table in timer_tables(config) {
                let update = format!(
                    "UPDATE {table} e SET deliver_at = now() - chosen.later * interval '1 microsecond'
                     FROM (SELECT seq, row_number() OVER (ORDER BY deliver_at DESC, seq DESC) AS later FROM {table}
                        WHERE deliver_at > now() AND ($1::text IS NULL OR {type_column}::text = $1)
                            AND ($2::text IS NULL OR {key_column}::text = $2)) chosen
                     WHERE e.seq = chosen.seq"
                );
                count += client.execute(&update, &[&event_type, &key]).await?;
            }
            let is_match = |event: &RecurringEvent| {
                event_type.is_none_or(|wanted| wanted == event.event_type)
                    && key.is_none_or(|wanted| wanted == event.key)
            };
            count += timeout(CHECK_TIMEOUT, advance_recurring(config, is_match)).await??;
        }
        let (event_type, key) = (event_type.map(str::to_owned), key.map(str::to_owned));
        let postponed = subscription::Selection::Postponed { event_type, key };
        for config in &self.subscriptions {
            let resumed = timeout(CHECK_TIMEOUT, subscription::retry(config, &postponed, 0)).await??;
            count += resumed.count + resumed.resumed_types.len() as u64;
        }
        Ok(count)
    }

    /// Waits until these services, or all if none is named, have handled every event, including those that handlers send.
    pub(super) async fn wait_until_handled(&self, names: &[String], time: Duration) -> Result<()> {
        let known = Vec::from_iter(self.addresses().into_keys());
        ensure!(
            names.iter().all(|name| known.contains(&&**name)),
            "unknown service; the project has {}",
            known.join(", ")
        );
        let is_awaited = |config: &&SubscriptionConfig| match names {
            [] => !config.is_implicit,
            _ => names.contains(&config.name),
        };
        let awaited = Vec::from_iter(self.subscriptions.iter().map(Arc::as_ref).filter(is_awaited));
        let clients = try_join_all(self.connectors.iter().map(|(_, config)| self.connect(&config.postgres))).await?;

        let start = Instant::now();
        while let Err(unfinished) = timeout(CHECK_TIMEOUT, self.check(&awaited, &clients)).await? {
            ensure!(start.elapsed() < time, "not every event was handled within {time:?}: {unfinished:#}");
            sleep(POLL_INTERVAL).await;
        }
        let dead_letters = self.connectors.iter().map(|(_, it)| it.status.snapshot().dead_letters).sum();
        let new =
            dead_letters - self.reported_dead_letters.fetch_max(dead_letters, Ordering::Relaxed).min(dead_letters);
        ensure!(new == 0, "events that could not be published became dead letters: {new}. Pillion's log has the cause");
        Ok(())
    }

    /// A handler runs only while its event is in a table. So if the tables were empty, the connectors have published all that
    /// was committed by then, and nothing was delivered meanwhile, no further event can follow.
    async fn check(&self, awaited: &[&SubscriptionConfig], clients: &[Client]) -> Check {
        let delivered = || try_join_all(awaited.iter().map(|config| delivered_offsets(config)));
        let before = delivered().await?;
        try_join_all(awaited.iter().map(|config| check_table(config))).await?;
        let connectors = self.connectors.iter().zip(clients);
        try_join_all(connectors.map(|((name, config), client)| check_connector(name, config, client))).await?;
        ensure!(delivered().await? == before, "the services keep sending events");
        Ok(())
    }

    async fn connect(&self, url: &PostgresUrl) -> Result<Client> {
        Ok(connect(&format!("{}{}", self.server, url.database())).await?.0)
    }
}

fn timer_tables(connector: &Connector) -> Vec<String> {
    let tables = connector.status.schedule_tables().into_iter().map(|status| status.table);
    let mut tables = Vec::from_iter(tables.chain(connector.schedule.table.as_ref().cloned()));
    tables.sort();
    tables.dedup();
    tables.iter().map(|table| format!("{}.{}", quoted(&table.schema), quoted(&table.name))).collect()
}

/// The subscription's offsets, once it has delivered everything in its topics.
async fn delivered_offsets(config: &SubscriptionConfig) -> Check<Vec<Option<i64>>> {
    let offsets = subscription::offsets(config).await?;
    if offsets.partitions.iter().any(|partition| !partition.is_at_end) {
        // A full table is the usual cause, and says more.
        check_table(config).await?;
        bail!("{} has not received all events yet. {}", config.name, offsets.problems.join(" "));
    }
    Ok(offsets.partitions.iter().map(|partition| partition.offset).collect())
}

/// An event of a type for which the service has never had a handler counts as finished.
async fn check_table(config: &SubscriptionConfig) -> Check {
    let name = &config.name;
    // A catch-up moves events into the table, so the types are read first.
    let types = subscription::event_types(config).await?.all;
    let queue = subscription::queue(config, 1).await?;
    if let Some(event) = queue.failing_events.first().or(queue.oldest.as_ref()) {
        let (event_type, key) = (event.event_type.as_ref().unwrap_or(&event.topic), event.key.as_deref().unwrap_or(""));
        match &event.error {
            Some(error) => bail!("{name} fails to handle {event_type} with the key {key:?}: {error}"),
            None if event.postponement().is_some() => {
                bail!("{name} has postponed {event_type} with the key {key:?}. Make it due to end that delay")
            }
            None if queue.holder.is_some() => bail!("{name} is still handling {event_type} with the key {key:?}"),
            None => bail!(
                "{name} has not handled {event_type} with the key {key:?}. Start its worker, or name the services to wait for"
            ),
        }
    }
    match types.iter().find(|event_type| event_type.is_catching_up) {
        Some(event_type) => bail!("{name} has not got the earlier events of {} yet", event_type.name),
        None => Ok(()),
    }
}

async fn check_connector(name: &str, connector: &Connector, client: &Client) -> Check {
    for table in timer_tables(connector) {
        let due = format!("SELECT coalesce(error, '') FROM {table} WHERE deliver_at <= now() LIMIT 1");
        if let Some(row) = client.query_opt(&due, &[]).await? {
            bail!("a scheduled event of {name} is due, but has not been sent. {}", row.try_get::<_, &str>(0)?);
        }
    }
    ensure!(connector.source_options.mode != SourceMode::Polling, "{name} polls, so its progress is unknown");

    // The commit of this message flushes the WAL, and makes the server report its position to the connector.
    let barrier = "SELECT pg_logical_emit_message(true, 'pillion.barrier', '')::text";
    let barrier: Lsn = client.query_one(barrier, &[]).await?.try_get::<_, &str>(0)?.parse()?;
    let start = Instant::now();
    while connector.status.published_lsn() < barrier {
        let cause = connector.status.snapshot().last_error.unwrap_or_default();
        ensure!(start.elapsed() < BARRIER_TIMEOUT, "{name} has not published all events yet. {cause}");
        sleep(POLL_INTERVAL / 4).await;
    }
    Ok(())
}
