//! One look at a cluster and its connectors.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use pillion_cdc::ConnectorConfig;
use pillion_cdc::admin::health;
use pillion_cdc::admin::health::Health;
use pillion_client::{Admin, AdminError, Client, ClusterDescription, ListedOffset, LogDirectory, Offset};
use pillion_console::problems::Problem;
use tokio::time::timeout_at;

use super::console::{self, ConsoleAccess, Overview};
use crate::cli::dead_letter::open_letters;
use crate::cli::group::{GROUPS_MAX, GroupLag, lag_counter, lag_of};
use crate::config::CAPTURE;

/// The most connectors whose databases are read at once.
pub(super) const CONCURRENT_READS_MAX: usize = 32;

/// What there was to see.
pub(super) struct Look {
    /// When it was begun.
    pub(super) at: Instant,
    pub(super) cluster: ClusterDescription,
    /// Of each broker, or why it does not tell.
    pub(super) directories: BTreeMap<i32, Result<Vec<LogDirectory>, String>>,
    pub(super) topics: Vec<Topic>,
    pub(super) groups: Vec<GroupLag>,
    /// Groups beyond [`GROUPS_MAX`].
    pub(super) groups_left_out: usize,
    pub(super) connectors: Vec<Connector>,
    pub(super) console: Option<Overview>,
    pub(super) problems: Vec<Problem>,
}

/// A topic.
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) is_internal: bool,
    pub(super) partitions: i32,
    /// Offsets between the log starts and the high watermarks.
    pub(super) records: i64,
    /// The sum of the high watermarks.
    pub(super) end: i64,
    /// Bytes on all brokers, replicas included.
    pub(super) bytes: u64,
    /// Why its offsets are not known.
    pub(super) problem: Option<String>,
}

/// A connector, and what Postgres and the cluster say of it.
pub(super) struct Connector {
    pub(super) name: String,
    pub(super) config: ConnectorConfig,
    pub(super) health: Result<Health, String>,
    /// Whether reading `health` took the whole time limit.
    pub(super) has_timed_out: bool,
    pub(super) open_letters: Option<u64>,
}

impl Look {
    /// Reads the cluster and the console, after `connectors` have been read. What a single topic or group does not tell is
    /// noted there.
    ///
    /// # Errors
    /// When the cluster does not answer.
    pub(super) async fn take(client: &Client, connectors: Vec<Connector>, console: &ConsoleAccess) -> Result<Self> {
        let (at, admin) = (Instant::now(), client.admin());
        let cluster = admin.describe_cluster().await?;
        let mut directories = BTreeMap::new();
        for broker in &cluster.brokers {
            let described = admin.describe_log_directories(broker.id).await.map_err(|error| error.to_string());
            directories.insert(broker.id, described);
        }
        let topics = topics(&admin, &directories).await?;
        let mut listed = admin.list_groups().await?;
        let groups_left_out = listed.len().saturating_sub(GROUPS_MAX);
        listed.truncate(GROUPS_MAX);
        let mut groups = Vec::with_capacity(listed.len());
        let counter = lag_counter(client);
        for group in listed {
            // One that ended in between is left out.
            groups.extend(lag_of(&admin, &counter, &group.group_id).await.ok());
        }
        let console = console::ask(console, &cluster.cluster_id).await;
        Ok(Self {
            at,
            cluster,
            directories,
            topics,
            groups,
            groups_left_out,
            connectors,
            console,
            problems: Vec::new(),
        })
    }

    /// Reads the connectors' databases concurrently for the next look, and gives each of them `limit`.
    pub(super) async fn read_connectors(
        &self,
        connectors: &[(String, ConnectorConfig)],
        limit: Duration,
    ) -> Result<Vec<Connector>> {
        let reads = stream::iter(connectors).map(|(name, config)| self.read_connector(name, config, limit));
        reads.buffered(CONCURRENT_READS_MAX).try_collect().await
    }

    async fn read_connector(&self, name: &str, config: &ConnectorConfig, limit: Duration) -> Result<Connector> {
        let mut connector = Connector::ask(name, config.clone(), limit).await;
        // A URL alone describes an outbox connector. If there is none, the process's table connector is meant.
        let mut running = self.console.iter().flat_map(|console| &console.connectors);
        if running.any(|one| one.name == name && one.captures_tables())
            && connector.health.as_ref().is_ok_and(|health| health.slot.is_none() && health.polling.is_none())
        {
            connector.config.set(CAPTURE, "tables")?;
            connector = Connector::ask(name, connector.config, limit).await;
        }
        Ok(connector)
    }

    /// The age of a connector's oldest unpublished change. PostgreSQL's figure stands still while nothing is confirmed.
    pub(super) fn lag(&self, connector: &Connector) -> Option<Duration> {
        let working = self.in_console(&connector.name, &connector.config);
        let of_slot = || connector.health.as_ref().ok()?.slot.as_ref()?.lag;
        working.and_then(|it| it.lag_ms).map(Duration::from_millis).or_else(of_slot)
    }

    /// What the console reports for this connector. Another process may have one of the same name on another slot.
    pub(super) fn in_console(&self, name: &str, config: &ConnectorConfig) -> Option<&console::Connector> {
        let running = &self.console.as_ref()?.connectors;
        running.iter().find(|one| one.name == name && one.may_be(config))
    }
}

impl Connector {
    async fn ask(name: &str, config: ConnectorConfig, limit: Duration) -> Self {
        let deadline = tokio::time::Instant::now() + limit;
        let mut health = match timeout_at(deadline, health::health(&config)).await {
            Ok(health) => health.map_err(|error| format!("{:#}", anyhow::Error::new(error))),
            Err(_) => Err(format!("its database or its cluster did not respond within {limit:?} (--timeout)")),
        };
        let has_timed_out = tokio::time::Instant::now() >= deadline;
        let open_letters = match &mut health {
            Ok(health) => timeout_at(deadline, open_letters(&config, health)).await.ok().flatten(),
            Err(_) => None,
        };
        Self { name: name.to_owned(), config, health, has_timed_out, open_letters }
    }
}

async fn topics(
    admin: &Admin,
    directories: &BTreeMap<i32, Result<Vec<LogDirectory>, String>>,
) -> Result<Vec<Topic>, AdminError> {
    let mut bytes: BTreeMap<&str, u64> = BTreeMap::new();
    let partitions = directories.values().flatten().flatten().flat_map(|directory| &directory.partitions);
    partitions.for_each(|(topic, _, size)| *bytes.entry(topic).or_default() += size);
    let mut topics = Vec::new();
    for listed in admin.list_topics().await? {
        let mut topic = Topic {
            bytes: bytes.get(listed.name.as_str()).copied().unwrap_or(0),
            name: listed.name,
            is_internal: listed.is_internal,
            partitions: listed.partitions,
            records: 0,
            end: 0,
            problem: None,
        };
        // A broker's own topics have fifty partitions that nobody asks about.
        if !topic.is_internal {
            match bounds(admin, &topic.name).await {
                Ok((start, end)) => (topic.records, topic.end) = (end - start, end),
                Err(error) => topic.problem = Some(error.to_string()),
            }
        }
        topics.push(topic);
    }
    Ok(topics)
}

/// The sums of the log starts and of the high watermarks.
async fn bounds(admin: &Admin, topic: &str) -> Result<(i64, i64), AdminError> {
    let sum = |listed: Vec<ListedOffset>| listed.iter().filter_map(|one| one.offset).sum::<i64>();
    let starts = sum(admin.list_offsets_seen(topic, Offset::Earliest).await?);
    Ok((starts, sum(admin.list_offsets_seen(topic, Offset::Latest).await?)))
}
