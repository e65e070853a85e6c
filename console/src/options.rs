//! The console's settings beyond [`crate::ConsoleConfig`].

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use pillion_broker::MemoryBudget;
use pillion_settings::masking::Secret;
use pillion_settings::{
    Kind, Parser, Setting, Table, choice_in_any_case, exact_boolean, field, number, password, text,
};
use pillion_tls::{KeyStore, ReloadingServerConfig, ServerSettings, Source, TlsError};

use crate::config::{ConsoleConfigError, address, set};
use crate::hosts::AllowedHosts;

/// Further settings, for [`crate::Console::start_with`]. New options of the console are added here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleOptions {
    pub(crate) allowed_hosts: Option<AllowedHosts>,
    pub(crate) metrics_listen: Option<String>,
    /// The process's memory budget, of which the console uses its pool. `None` stands for [`MemoryBudget::detect`].
    pub memory_budget: Option<MemoryBudget>,
    /// `ui.login`: whether requests need a user of the cluster. `None` leaves the choice to the caller, and is off if
    /// the caller makes none.
    pub login: Option<bool>,
    /// Whether the process is not ready until [`Watched::started`](crate::Watched::started) is called. The console responds
    /// before the caller can register the broker and the connectors, and would otherwise report an empty process as ready.
    pub awaits_start: bool,
    /// Whether the metrics listener names topics and groups although the console has a login.
    pub(crate) are_metrics_public: bool,
    /// `ui.allow.event.actions`.
    pub(crate) allows_event_actions: bool,
    /// `ui.stuck.time.ms`. Zero turns the rule off.
    pub(crate) stuck_time: Duration,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    key_password: Option<Secret>,
}

const STUCK_TIME: &str = "ui.stuck.time.ms";
const ALLOW_EVENT_ACTIONS: &str = "ui.allow.event.actions";

type Row = Setting<ConsoleOptions>;

#[rustfmt::skip]
pub(crate) static SETTINGS: Table<ConsoleOptions> = Table::new(|| vec![
    Row::new(ConsoleOptions::METRICS_LISTEN, address().or_none("none").or_none("").map(Option::flatten),
        "none", field!(metrics_listen),
        "the address of a second listener that serves only /healthz, /readyz, /problemz and /metrics, for probes and Prometheus"),
    Row::new(ConsoleOptions::METRICS_PUBLIC, exact_boolean().verbatim(), "false", field!(are_metrics_public),
        "whether ui.metrics.listen serves the series that name topics and groups although the console has a login"),
    Row::new(ConsoleOptions::LOGIN, choice_in_any_case(&[("auto", None), ("true", Some(true)), ("false", Some(false))]).verbatim(),
        "auto", field!(login),
        "whether the web console requires a user of the cluster and applies that user's ACLs; auto turns it on if this process's broker has authentication or an authorizer"),
    Row::new(ConsoleOptions::SSL_CERTIFICATE, path("a PEM or PKCS#12 file"), "", field!(certificate),
        "the certificate chain that turns on HTTPS for ui.listen; it is reloaded when the file changes"),
    Row::new(ConsoleOptions::SSL_KEY, path("a PEM file"), "", field!(key),
        "the private key of the console's certificate, unless the certificate's file holds it"),
    Row::new(ConsoleOptions::SSL_KEY_PASSWORD, password("a password").verbatim().map(|text| Secret::new(&text)).or_none(""),
        "", field!(key_password), "the password of the console's encrypted key or PKCS#12 file"),
    Row::new(ConsoleOptions::ALLOWED_HOSTS, hosts().or_none(""), "", field!(allowed_hosts),
        "the Host names that both listeners accept in addition to localhost and IP addresses"),
    Row::new(STUCK_TIME, number::<u64>(0..=31_536_000_000).duration(1), "900000", field!(stuck_time),
        "the time after which a waiting event is a critical problem: in a subscription's table, in a failing handler, as an open dead letter, or for a consumer group whose long-running members have gone; 0 turns this off"),
    Row::new(ALLOW_EVENT_ACTIONS, exact_boolean().verbatim(), "true", field!(allows_event_actions),
        "whether the web console may retry, discard and redeliver events, and replay and dismiss dead letters, without ui.allow.writes; unless the console has a login, this applies only on a loopback address that no proxy serves; ui.allow.writes=false turns the default off"),
]);

fn path(expected: &str) -> Parser<Option<PathBuf>> {
    text(expected).verbatim().map(PathBuf::from).or_none("")
}

fn hosts() -> Parser<AllowedHosts> {
    let expected = "host names separated by commas; *.example.com matches subdomains, and * every name";
    Parser::new(Kind::Text, expected, AllowedHosts::parse)
        .reporting("host names without scheme or port, separated by commas, such as pillion,*.example.com")
}

impl Default for ConsoleOptions {
    fn default() -> Self {
        SETTINGS.with_defaults(Self {
            allowed_hosts: None,
            metrics_listen: None,
            memory_budget: None,
            login: None,
            awaits_start: false,
            are_metrics_public: false,
            allows_event_actions: false,
            stuck_time: Duration::ZERO,
            certificate: None,
            key: None,
            key_password: None,
        })
    }
}

impl ConsoleOptions {
    /// The host names that requests may use, in addition to `localhost` and IP addresses.
    pub const ALLOWED_HOSTS: &'static str = "ui.allowed.hosts";
    /// The address of a listener that serves only `/healthz`, `/readyz` and `/metrics`.
    pub const METRICS_LISTEN: &'static str = "ui.metrics.listen";
    /// Whether the metrics listener serves the series of topics and groups when the console has a login.
    pub const METRICS_PUBLIC: &'static str = "ui.metrics.public";
    /// Whether requests need a user of the cluster.
    pub const LOGIN: &'static str = "ui.login";
    /// The certificate chain that turns on HTTPS. The file holds the key too, unless [`Self::SSL_KEY`] is set.
    pub const SSL_CERTIFICATE: &'static str = "ui.ssl.certificate.location";
    /// The private key of the certificate.
    pub const SSL_KEY: &'static str = "ui.ssl.key.location";
    /// The password of an encrypted key or of a PKCS#12 file.
    pub const SSL_KEY_PASSWORD: &'static str = "ui.ssl.key.password";
    /// The names of the settings that [`ConsoleOptions::set`] accepts.
    pub const KEYS: &'static [&'static str] = &[
        Self::ALLOWED_HOSTS,
        Self::METRICS_LISTEN,
        Self::METRICS_PUBLIC,
        Self::LOGIN,
        Self::SSL_CERTIFICATE,
        Self::SSL_KEY,
        Self::SSL_KEY_PASSWORD,
        STUCK_TIME,
        ALLOW_EVENT_ACTIONS,
    ];

    /// Parses and applies a setting.
    ///
    /// # Errors
    /// [`ConsoleConfigError`]; nothing is changed then.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConsoleConfigError> {
        set(&SETTINGS, self, key, value)
    }

    /// Reads the certificate and its key, if they are set. A call before [`crate::Console::start_with`] gives a more
    /// precise error than that does. It blocks.
    ///
    /// # Errors
    /// When a file cannot be used, or there is a key without a certificate.
    pub fn check_certificate(&self) -> Result<(), TlsError> {
        self.load_certificate().map(drop)
    }

    /// The `Host` headers that a listener on `address` accepts. `configured` is that address as it was written.
    pub(crate) fn hosts_for(&self, address: SocketAddr, configured: Option<&str>) -> AllowedHosts {
        self.allowed_hosts.clone().unwrap_or_else(|| AllowedHosts::default_for(address, configured))
    }

    pub(crate) fn load_certificate(&self) -> Result<Option<ReloadingServerConfig>, TlsError> {
        let source = |key, path: &Option<PathBuf>| path.as_ref().map(|path| Source::file(key, path));
        let store = match (source(Self::SSL_CERTIFICATE, &self.certificate), source(Self::SSL_KEY, &self.key)) {
            (Some(chain), Some(key)) => KeyStore::from_parts(chain, key),
            (Some(both), None) => KeyStore::new(both),
            (None, None) if self.key_password.is_none() => return Ok(None),
            (None, _) => {
                let reason = "it is missing, although a key or its password is set; set it to turn on HTTPS";
                return Err(TlsError::invalid(Self::SSL_CERTIFICATE, reason));
            }
        };
        let password = self.key_password.as_ref().map(Secret::expose);
        let mut settings = ServerSettings::new(store.with_password(password).with_key_password(password));
        settings.alpn_protocols = vec![b"http/1.1".to_vec()];
        ReloadingServerConfig::load(settings).map(Some)
    }
}
