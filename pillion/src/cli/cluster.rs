//! Connects a command to a cluster: the address, the security settings, and the error when no broker is there.

use std::io::{ErrorKind, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use pillion_cdc::ConnectorConfig;
use pillion_client::{Client, ClientConfig, ClientError, ConnectionError};

use super::duration;
use super::flags::{BOOTSTRAP_ALIASES, ConfigurationFlags};
use super::security::profiles::{Profile, Profiles};
use super::security::{HEADING, SecurityFlags};
use super::text::escaped;
use crate::config;

const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

/// The cluster that a command connects to: pillion's broker or any Kafka cluster.
#[derive(Debug, Args)]
pub(super) struct ClusterFlags {
    /// Broker addresses, separated by commas [env: PILLION_BOOTSTRAP] [default: the current profile, or 127.0.0.1:9092]
    #[arg(short, long, aliases = BOOTSTRAP_ALIASES, value_name = "HOST[:PORT]", help_heading = HEADING)]
    bootstrap: Option<String>,
    /// Use the address and credentials of a saved profile (see `pillion profile`) [env: PILLION_PROFILE]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    profile: Option<String>,
    /// Timeout of each request, such as 500ms or 1m; a plain number is in seconds
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::timeout, help_heading = HEADING)]
    timeout: Duration,
    /// Retry a refused connection until --timeout, for a broker that is still starting
    #[arg(long, help_heading = HEADING)]
    retry: bool,
    #[command(flatten)]
    security: SecurityFlags,
}

/// A cluster's settings after flags, environment and profile are combined.
pub(super) struct Cluster {
    pub(super) config: ClientConfig,
    /// The profile that supplied the address.
    profile: Option<String>,
    /// Whether a refused connection is retried until the request timeout.
    pub(super) retries: bool,
}

/// Notes on standard error that a listing of `what` may be incomplete, if ACLs restrict the user.
pub(super) async fn note_restriction(client: &Client, what: &str) {
    if client.admin().is_restricted().await {
        let _ = writeln!(std::io::stderr(), "note: only the {what} that the ACLs let you describe are listed");
    }
}

impl ClusterFlags {
    /// The timeout of one request.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// As [`Self::resolve`], but a configuration's address takes the place of the current profile and the default.
    /// Returns `None` if an address or a profile is given.
    pub(super) fn resolve_at(&self, servers: Vec<String>) -> Result<Option<Cluster>> {
        let variables = ["PILLION_BOOTSTRAP", "PILLION_PROFILE"].map(variable);
        if variables.iter().chain([&self.bootstrap, &self.profile]).any(Option::is_some) {
            return Ok(None);
        }
        let (security, request_timeout) = (self.security.read(None, &servers.join(","))?, self.timeout);
        let config = ClientConfig { bootstrap_servers: servers, security, request_timeout, ..ClientConfig::default() };
        Ok(Some(Cluster { config, profile: None, retries: self.retry }))
    }

    /// Combines flags, environment and profile. The current profile applies only when no address is given, and
    /// `PILLION_PROFILE` only without `-b`, so that credentials do not go to another cluster by accident.
    pub(super) fn resolve(&self) -> Result<Cluster> {
        let from_environment = variable("PILLION_BOOTSTRAP");
        let named = self.profile.clone().or_else(|| variable("PILLION_PROFILE").filter(|_| self.bootstrap.is_none()));
        let profile = match &named {
            Some(name) => Some(Profiles::load()?.get(name)?.clone()),
            None if self.bootstrap.is_none() && from_environment.is_none() => Profiles::load()?.current()?.cloned(),
            None => None,
        };
        let of_profile = profile.as_ref().filter(|_| self.bootstrap.is_none());
        let bootstrap = self.bootstrap.as_deref().or(of_profile.map(Profile::bootstrap));
        let bootstrap = bootstrap.or(from_environment.as_deref()).unwrap_or(DEFAULT_BOOTSTRAP);
        ensure!(!bootstrap.contains('@'), "--bootstrap: {}", config::CREDENTIALS_IN_ADDRESS);
        if let Some(profile) = of_profile.filter(|_| named.is_none() && std::io::stderr().is_terminal()) {
            writeln!(std::io::stderr(), "Using profile {} ({})", profile.name, escaped(bootstrap))?;
        }
        let mut config = ClientConfig {
            bootstrap_servers: config::bootstrap_servers(bootstrap).split(',').map(str::to_owned).collect(),
            security: self.security.read(profile.as_ref(), bootstrap)?,
            request_timeout: self.timeout,
            ..ClientConfig::default()
        };
        ConfigurationFlags::default().process().log_in(&config.bootstrap_servers, &mut config.security);
        Ok(Cluster { config, profile: of_profile.map(|profile| profile.name.clone()), retries: self.retry })
    }
}

impl Cluster {
    /// The cluster that a connector publishes to.
    pub(super) fn of_connector(connector: &ConnectorConfig) -> Self {
        let config = ClientConfig {
            bootstrap_servers: connector.bootstrap_servers.clone(),
            security: connector.security.clone(),
            ..ClientConfig::default()
        };
        Self { config, profile: None, retries: false }
    }

    /// Connects; the error says what to do.
    pub(super) async fn connect(&self) -> Result<Client> {
        self.try_connect().await.map_err(|error| self.explain(error))
    }

    /// Connects, for a caller that handles the error.
    pub(super) async fn try_connect(&self) -> Result<Client, ClientError> {
        Client::connect(ClientConfig { fail_if_unreachable: !self.retries, ..self.config.clone() }).await
    }

    /// Puts the cause of a failed connection first, and adds the fix.
    pub(super) fn explain(&self, error: ClientError) -> anyhow::Error {
        let servers = self.config.bootstrap_servers.join(",");
        let address = match &self.profile {
            Some(name) => format!("check the address in profile {name} (`pillion profile show {name}`)"),
            None => "give the broker's address with -b HOST:PORT".to_owned(),
        };
        let (ClientError::Connection(cause) | ClientError::NoBootstrapServer { source: Some(cause), .. }) = &error
        else {
            return error.into();
        };
        let is_project = super::project::Candidate::find().is_some();
        let start = if is_project { "`pillion dev` or `pillion run`" } else { "`pillion broker`" };
        match cause {
            ConnectionError::Connect { source, .. } if source.kind() == ErrorKind::ConnectionRefused => anyhow!(
                "connection refused at {servers}: no broker is listening there. Start one with {start}, or {address}"
            ),
            ConnectionError::Resolve { address: name, .. } => {
                anyhow!("the host name in {name} cannot be resolved. Correct the name, or {address}")
            }
            ConnectionError::UnsupportedApi { api: "SaslHandshake", .. } => anyhow!(
                "the broker at {servers} does not support SASL. Remove security.protocol and the sasl.* settings, or {address}"
            ),
            _ => error.into(),
        }
    }
}

/// An environment variable, unless it is empty. An env file with CRLF line endings leaves a carriage return in it.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!value.is_empty()).then_some(value)
}

/// Completes the address of a web console, which may be pasted as a URL.
pub(super) fn console_address(text: &str) -> Result<String, !> {
    let address = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://")).unwrap_or(text);
    Ok(config::with_port(address.trim_end_matches('/'), 9180))
}

/// The error for a user who lacks a permission on the cluster. Kafka's own message is a dump of the request.
pub(super) fn not_authorized(to_change: &str, to_list: &str) -> anyhow::Error {
    anyhow!(
        "this user is not authorized (CLUSTER_AUTHORIZATION_FAILED); connect as a super user, or as a user with \
         {to_change} on the cluster ({to_list} suffices to list)"
    )
}
