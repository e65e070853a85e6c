//! How a command finds the process that runs with the same configuration: its broker, console and data directory.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use pillion_broker::{ListenerConfig, SecurityProtocol};
use pillion_client::{SaslMechanism, SecurityConfig};
use pillion_console::ConsoleConfig;

use super::layers::{Layers, Said};
use super::{address, file, keys, listeners, security};
use crate::local_login::LocalLogin;

pub(crate) struct Process {
    /// `None` if the console is off, or has a random port.
    pub(crate) console: Option<String>,
    /// The same for `ui.metrics.listen`.
    pub(crate) probes: Option<String>,
    pub(crate) data_directory: PathBuf,
    /// The configured listeners with a fixed port.
    listeners: Vec<Listener>,
    /// The credential of the process, if it runs and this user can read it.
    login: Option<LocalLogin>,
    console_certificate: Option<String>,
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
        let data_directory = PathBuf::from(layers.value(keys::LOG_DIRS).unwrap_or(keys::DEFAULT_DATA_DIR));
        Self {
            login: LocalLogin::find(&data_directory),
            console_certificate: layers.value("ui.ssl.certificate.location").map(str::to_owned),
            console: console.listen.as_deref().and_then(connectable),
            probes: layers.value("ui.metrics.listen").and_then(connectable),
            data_directory,
            listeners: configured.iter().filter_map(|listener| Listener::of(listener, &said)).collect(),
        }
    }

    pub(crate) fn local_login(&self) -> Option<&LocalLogin> {
        self.login.as_ref()
    }

    /// The address of the running process's console, and the settings that log in there with the local credential.
    pub(crate) fn local_console(&self) -> Option<(String, SecurityConfig)> {
        let login = self.login.as_ref()?;
        let mut security = login.security();
        if let Some(certificate) = &self.console_certificate {
            // The certificate is trusted by itself, and need not name the local address.
            security.set("ssl.truststore.location", certificate).ok()?;
            security.set("ssl.endpoint.identification.algorithm", "").ok()?;
        }
        Some((login.console.as_ref()?.0.clone(), security))
    }

    /// Gives a client without credentials the local one, if it connects to this process and needs a login there. Its
    /// connections then go to the internal listener. Returns whether it uses that credential.
    pub(crate) fn log_in(&self, servers: &[String], security: &mut SecurityConfig) -> bool {
        let (Some(login), [server]) = (&self.login, servers) else { return false };
        let has_none = security.protocol() == SecurityConfig::default().protocol();
        if has_none && login.is_closed && login.listener_at(server).is_some() {
            *security = login.security();
            security.redirect(server.clone(), login.address.clone());
        }
        login.is_used_by(security)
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
        if self.log_in(servers, security) {
            return;
        }
        if let Some(listener) = self.listeners.iter().find(|listener| *servers == [listener.address.as_str()]) {
            listener.direct(servers, security);
        }
    }

    /// Points a client without `bootstrap.servers` at the first listener that it can use. Returns false if there is
    /// none, because it lacks credentials.
    pub(crate) fn direct(&self, servers: &mut Vec<String>, security: &mut SecurityConfig) -> bool {
        let Some(first) = self.listeners.first() else {
            self.log_in(servers, security);
            return true;
        };
        if security.protocol() == SecurityConfig::default().protocol() {
            // A configured user comes first, because it is valid on every member of a replica set.
            let usable = self.listeners.iter().find_map(|listener| Some((listener, listener.security.as_ref()?)));
            if let Some((_, credentials)) = usable {
                security.clone_from(credentials);
            }
            usable.map_or(first, |(listener, _)| listener).direct(servers, security);
            return self.log_in(servers, security) || usable.is_some();
        }
        if !self.login.as_ref().is_some_and(|login| login.is_used_by(security)) {
            first.direct(servers, security);
        }
        true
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
        let is_member = value(keys::CLUSTER_POSTGRES).is_some() && value("ssl.truststore.location").is_some();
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
