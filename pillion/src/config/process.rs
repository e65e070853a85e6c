//! How a command finds the process that runs with the same configuration: its broker, console and data directory.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use pillion_broker::{ListenerConfig, SecurityProtocol};
use pillion_client::{SaslMechanism, SecurityConfig};
use pillion_console::ConsoleConfig;

use super::layers::{Layers, Said};
use super::{address, file, keys, listeners, security};

pub(crate) struct Process {
    /// `None` if the console is off, or has a random port.
    pub(crate) console: Option<String>,
    /// The same for `ui.metrics.listen`.
    pub(crate) probes: Option<String>,
    pub(crate) data_directory: PathBuf,
    /// The configured listeners with a fixed port.
    listeners: Vec<Listener>,
}

struct Listener {
    address: String,
    /// The address of its socket on this machine.
    local: String,
    advertised: Option<String>,
    /// `None` if the configuration has no credentials for it.
    security: Option<SecurityConfig>,
}

impl Process {
    /// Invalid settings are left to the process to report.
    pub(crate) fn of(layers: &Layers) -> Self {
        let (said, mut console) = (layers.said(), ConsoleConfig::default());
        let _ = layers.value(ConsoleConfig::LISTEN).map(|value| console.set(ConsoleConfig::LISTEN, value));
        let read = |given| {
            listeners::read(given, said.plain.get(keys::ADVERTISED_LISTENERS), listeners::resolvable_host_name).ok()
        };
        let configured = said.plain.get(keys::LISTENERS).and_then(read).unwrap_or_default().listeners;
        Self {
            console: console.listen.as_deref().and_then(connectable),
            probes: layers.value("ui.metrics.listen").and_then(connectable),
            data_directory: layers.value(keys::LOG_DIRS).unwrap_or(keys::DEFAULT_DATA_DIR).into(),
            listeners: configured.iter().filter_map(|listener| Listener::of(listener, &said)).collect(),
        }
    }

    pub(crate) fn first_address(&self) -> Option<&str> {
        self.listeners.first().map(|listener| &*listener.address)
    }

    /// Whether this is the address of one of its listeners. With TLS, that is the advertised name.
    pub(crate) fn listens_at(&self, address: &str) -> bool {
        self.listeners.iter().any(|listener| listener.address == address)
    }

    /// Lets a client of one of its listeners bypass the advertised address. Call it after the credentials have been chosen.
    pub(crate) fn redirect(&self, servers: &mut Vec<String>, security: &mut SecurityConfig) {
        if let Some(listener) = self.listeners.iter().find(|listener| *servers == [listener.address.as_str()]) {
            listener.direct(servers, security);
        }
    }

    /// Points a client without `bootstrap.servers` at the first listener that it can use. Returns false if there is
    /// none, because it lacks credentials.
    pub(crate) fn direct(&self, servers: &mut Vec<String>, security: &mut SecurityConfig) -> bool {
        let Some(first) = self.listeners.first() else { return true };
        if security.protocol() != SecurityConfig::default().protocol() {
            first.direct(servers, security);
            return true;
        }
        for listener in &self.listeners {
            if let Some(credentials) = &listener.security {
                security.clone_from(credentials);
                listener.direct(servers, security);
                return true;
            }
        }
        first.direct(servers, security);
        false
    }
}

impl Listener {
    /// A command in the broker's container may be unable to reach the advertised address.
    fn direct(&self, servers: &mut Vec<String>, security: &mut SecurityConfig) {
        *servers = vec![self.address.clone()];
        if let Some(advertised) = &self.advertised {
            security.redirect(advertised.clone(), self.local.clone());
        }
    }

    fn of(listener: &ListenerConfig, said: &Said) -> Option<Self> {
        let (_, protocol) = security::protocols(&said.plain).into_iter().find(|(name, _)| *name == listener.name)?;
        let local = connectable(&listener.bind)?;
        let mut address = local.clone();
        let port = pillion_settings::address::split(&address)?.1;
        let advertised = listener.advertised.as_ref().map(|advertised| address::with_port(advertised, port));
        // The certificate is for the advertised name.
        if protocol.uses_tls()
            && let Some(advertised) = &advertised
        {
            address.clone_from(advertised);
        }
        let given = |key: &str| said.of_broker.get(key).or(said.plain.get(key)).map(|it| it.value.clone());
        let prefix = format!("listener.name.{}.", listener.name.to_lowercase());
        Some(Self {
            address,
            local,
            advertised,
            security: client(protocol, &|key| given(&format!("{prefix}{key}")).or_else(|| given(key))),
        })
    }
}

/// A listener's value of a key.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A client that trusts the broker's own certificate, and logs in as a configured user.
fn client(protocol: SecurityProtocol, value: Lookup<'_>) -> Option<SecurityConfig> {
    let mut client = SecurityConfig::default();
    if protocol.uses_tls() {
        if !protocol.uses_sasl() && value("ssl.client.auth").is_some_and(|it| it.eq_ignore_ascii_case("required")) {
            return None;
        }
        client.set(keys::SECURITY_PROTOCOL, "SSL").ok()?;
        // The other members of a replica set have other certificates.
        let is_member = value("cluster.security.protocol").is_some() && value("ssl.truststore.location").is_some();
        let store = if is_member { "truststore" } else { "keystore" };
        for (own, trusted) in
            [("location", "location"), ("password", "password"), ("certificate.chain", "certificates")]
        {
            if let Some(value) = value(&format!("ssl.{store}.{own}")) {
                client.set(&format!("ssl.truststore.{trusted}"), &value).ok()?;
            }
        }
        client.tls_client_config().ok()?;
    }
    if protocol.uses_sasl() {
        let enabled = value("sasl.enabled.mechanisms")?.to_uppercase();
        let mechanisms = [SaslMechanism::ScramSha512, SaslMechanism::ScramSha256, SaslMechanism::Plain];
        let mechanism = mechanisms.into_iter().find(|mechanism| enabled.contains(mechanism.name()))?;
        let (name, password) = unrestricted_user(value)?;
        client = client.with_credentials(mechanism, &name, &password);
    }
    Some(client)
}

/// The name and password of the first listed user who has the connector's permissions.
fn unrestricted_user(value: Lookup<'_>) -> Option<(String, String)> {
    let [list, authorizer, super_users] =
        ["sasl.scram.users", "authorizer.class.name", "super.users"].map(|key| value(key).unwrap_or_default());
    let file =
        value("sasl.scram.users.file").and_then(|path| file::read_text(Path::new(&path)).ok()).unwrap_or_default();
    let is_super = |name: &str| super_users.split(';').any(|user| user.trim().strip_prefix("User:") == Some(name));
    let entries = list.split(',').chain(file.split(['\n', '\r'])).filter_map(|entry| entry.split_once('='));
    entries
        .map(|(name, password)| (name.trim().to_owned(), password.trim().to_owned()))
        .find(|(name, _)| !name.starts_with(['#', ';', '/']) && (authorizer.is_empty() || is_super(name)))
}

/// The address at which this machine reaches a socket that is bound to `bind`.
fn connectable(bind: &str) -> Option<String> {
    match bind.parse::<SocketAddr>() {
        _ if bind.ends_with(":0") => None,
        Ok(address) => Some(crate::own_broker::local(address).to_string()),
        Err(_) => Some(bind.to_owned()),
    }
}
