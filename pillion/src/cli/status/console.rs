//! What a pillion's console tells of its process, by HTTP.
//!
//! Invariant: a console that is not there, or is something else, is no error.

use std::net::SocketAddr;
use std::time::Duration;

use pillion_cdc::{ConnectorConfig, PostgresUrl};
use pillion_client::{ClientConfig, SecurityConfig};
use pillion_console::documents::{Backups, CapturedTable, Pause, Schedule, Subscription};
use pillion_console::problems::Problem;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::config;
use crate::http_exchange::{self, HttpAnswer};

/// From connecting to the whole answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// The statuses of a console that requires a login, and of one that requires TLS.
const UNAUTHORIZED: u16 = 401;
const UPGRADE_REQUIRED: u16 = 426;

/// The part of `/api/overview` that is shown.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Overview {
    pub(super) version: String,
    pub(super) process: Option<Process>,
    pub(super) broker: Option<Broker>,
    pub(super) connectors: Vec<Connector>,
    pub(super) subscriptions: Vec<Subscription>,
    pub(super) backups: Option<Backups>,
    pub(super) problems: Vec<Problem>,
    /// Whether the process has started so recently that `problems` may be incomplete.
    #[serde(default)]
    pub(super) is_checking: bool,
    #[serde(skip)]
    pub(super) captured: CapturedTables,
}

impl Overview {
    /// The tables of scheduled events, each with its connector's name.
    pub(super) fn schedules(&self) -> impl Iterator<Item = (&String, &Schedule)> {
        self.connectors.iter().filter_map(|one| Some((&one.name, one.schedule.as_ref()?)))
    }
}

/// The first page of `/api/captured-tables`.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct CapturedTables {
    pub(super) total: usize,
    /// How many of the total are stale.
    pub(super) stale: usize,
    pub(super) tables: Vec<CapturedTable>,
}

/// The process.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Process {
    pub(super) started_ms: i64,
    pub(super) resident_bytes: u64,
    pub(super) cpu_seconds: f64,
}

/// Its broker.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Broker {
    pub(super) cluster_id: String,
    pub(super) received_bytes: u64,
    pub(super) sent_bytes: u64,
    pub(super) connections: u64,
    #[serde(rename = "offlinePartitions")]
    pub(super) offline_partitions: u64,
}

/// One of its connectors.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Connector {
    pub(super) name: String,
    pub(super) state: String,
    database: String,
    pub(super) slot_name: String,
    pub(super) lag_ms: Option<u64>,
    pub(super) lag_bytes: Option<u64>,
    pub(super) retained_bytes: Option<u64>,
    pub(super) prune_error: Option<String>,
    /// `outbox` or `tables`.
    capture: String,
    pub(super) published: u64,
    pub(super) lacks_trace_context: bool,
    pub(super) last_error: Option<String>,
    pub(super) paused: Option<Pause>,
    schedule: Option<Schedule>,
    /// When a person paused it in the web console.
    pub(super) suspended_since_ms: Option<i64>,
}

/// Whether a URL that the console shows names this database, for any user.
pub(super) fn is_database(shown: &str, url: &PostgresUrl) -> bool {
    shown.rsplit('@').next() == url.to_string().rsplit('@').next()
}

impl Connector {
    pub(super) fn is(&self, config: &ConnectorConfig) -> bool {
        self.slot_name == config.slot && is_database(&self.database, &config.postgres)
    }

    /// As [`is`](Self::is), but the process may know the database's server by another address.
    pub(super) fn may_be(&self, config: &ConnectorConfig) -> bool {
        let database = self.database.rsplit('/').next().unwrap_or_default();
        let is_same = self.slot_name == config.slot && config.postgres.to_string().ends_with(&format!("/{database}"));
        self.captures_tables() == config.capture.is_enabled() && is_same
    }

    pub(super) fn shown_state(&self) -> String {
        match (&self.paused, self.suspended_since_ms) {
            (_, Some(_)) => "paused",
            (Some(_), None) => "failed",
            (None, None) => &self.state,
        }
        .to_owned()
    }

    pub(super) fn captures_tables(&self) -> bool {
        self.capture == "tables"
    }
}

/// The console to ask, and the user to log in as.
pub(in crate::cli) struct ConsoleAccess {
    address: Option<String>,
    /// The cluster's settings, if its password may be sent to this console.
    security: Option<SecurityConfig>,
}

impl ConsoleAccess {
    /// The console at `address`, or else that of the configured process. The latter gets the password only of a local cluster
    /// or of its own broker, because it cannot belong to another.
    pub(in crate::cli) fn new(address: Option<&str>, cluster: &ClientConfig, process: &config::Process) -> Self {
        // The local credential goes only to the console that its process has bound.
        let has_local = process.local_login().is_some_and(|login| login.is_used_by(&cluster.security));
        if has_local || cluster.security.basic_credentials().is_none() {
            let is_meant = |own: &str| address.is_none_or(|given| given.replace("localhost:", "127.0.0.1:") == own);
            match process.local_console().filter(|(own, _)| is_meant(own)) {
                Some((own, security)) => return Self { address: Some(own), security: Some(security) },
                None if has_local => return Self { address: address.map(str::to_owned), security: None },
                None => {}
            }
        }
        let is_own = |server: &String| is_loopback(server) || process.listens_at(server);
        let is_related = address.is_some() || cluster.bootstrap_servers.iter().all(is_own);
        let security = is_related.then(|| cluster.security.clone());
        Self { address: address.map(str::to_owned).or_else(|| process.console.clone()), security }
    }

    pub(super) async fn overview(&self) -> Option<Overview> {
        read(&self.get("/api/overview").await?)
    }

    async fn get(&self, path: &str) -> Option<HttpAnswer> {
        self.send(path, None, PATIENCE).await
    }

    /// Sends a GET request, or a POST with `body`. The password is sent only on request, and only over TLS or loopback.
    pub(in crate::cli) async fn send(&self, path: &str, body: Option<&str>, timeout: Duration) -> Option<HttpAnswer> {
        let address = self.address.as_ref()?;
        let answer = http_exchange::send(address, path, body, timeout).await.ok()?;
        let is_tls = match answer.status {
            UPGRADE_REQUIRED => true,
            UNAUTHORIZED if is_loopback(address) => false,
            _ => return Some(answer),
        };
        http_exchange::send_secured(address, path, body, self.security.as_ref()?, is_tls, timeout).await.ok()
    }
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:") || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}

/// Asks the console; `None` when nothing answers that can be understood, or it is another cluster's.
pub(super) async fn ask(console: &ConsoleAccess, cluster_id: &str) -> Option<Overview> {
    let mut overview = console.overview().await?;
    let is_same_cluster = match &overview.broker {
        Some(broker) => broker.cluster_id == cluster_id,
        // `pillion cdc` has no broker, and describes the cluster that it uses.
        None => read::<serde_json::Value>(&console.get("/api/broker").await?)?["clusterId"] == cluster_id,
    };
    if !is_same_cluster {
        return None;
    }
    if overview.connectors.iter().any(Connector::captures_tables) {
        let answer = console.get("/api/captured-tables?limit=500").await;
        overview.captured = answer.as_ref().and_then(read).unwrap_or_default();
    }
    Some(overview)
}

/// The name and the [shown state](Connector::shown_state) of each configured connector that the console's process runs.
pub(in crate::cli) async fn connector_states(
    console: &ConsoleAccess,
    cluster_id: &str,
    configured: &[(String, ConnectorConfig)],
) -> Vec<(String, String)> {
    let Some(overview) = ask(console, cluster_id).await else { return Vec::new() };
    let is_configured =
        |one: &&Connector| configured.iter().any(|(name, config)| one.name == *name && one.may_be(config));
    overview.connectors.iter().filter(is_configured).map(|one| (one.name.clone(), one.shown_state())).collect()
}

fn read<T: DeserializeOwned>(answer: &HttpAnswer) -> Option<T> {
    (answer.status == 200).then(|| serde_json::from_str(&answer.body).ok())?
}

#[cfg(test)]
mod tests;
