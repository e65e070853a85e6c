//! The console's settings, by their dotted names.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use hyper::Uri;
use pillion_broker::MemoryBudget;
use pillion_settings::masking::Secret;
use pillion_settings::{
    Description, Form, Kind, Parser, Setting, Table, choice_in_any_case, exact_boolean, field, number, password, text,
};
use pillion_tls::{KeyStore, ReloadingServerConfig, ServerSettings, Source, TlsError};
use pillion_trace_context::redact;
use thiserror::Error;

use crate::hosts::AllowedHosts;

/// The console's settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleConfig {
    /// `ui.listen`: where it listens; `None` for `none`, which switches it off. Default 127.0.0.1:9180: this machine only.
    pub listen: Option<String>,
    /// Whether somebody chose `listen`. The default gives way when it is taken; what was chosen does not.
    pub is_listen_given: bool,
    /// `ui.allow.writes`: whether the console may produce records, replay dead letters, manage topics, reset offsets
    /// and pause connectors. Default no.
    pub allow_writes: bool,
    /// `ui.trace.url`: where a trace is shown, with `{traceId}` in the place of its id, as
    /// `http://localhost:16686/trace/{traceId}`. Default none: ids are shown without a link.
    pub trace_url: Option<String>,
    /// `ui.sagas.url`: base address, without a slash at its end, of the service that answers `GET /sagas?state=…` and
    /// `GET /orders/{id}`, as `http://localhost:8081`. Default none: the page's sagas explain what they are for.
    pub sagas_url: Option<String>,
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
    /// Whether the metrics and the causes of failed health checks need no login, as when the console has one only by default.
    pub has_open_monitoring: bool,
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

/// A setting that cannot be.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConsoleConfigError {
    /// Not a setting of the console.
    #[error("`{0}` is not a console setting")]
    Unknown(String),
    /// A value that is not taken.
    #[error("`{value}`: expected {expected}")]
    Value {
        /// What was given, with the credentials of a URL masked.
        value: String,
        /// What it may be.
        expected: &'static str,
    },
}

const SSL_CERTIFICATE: &str = "ui.ssl.certificate.location";
const SSL_KEY: &str = "ui.ssl.key.location";

type Row = Setting<ConsoleConfig>;

#[rustfmt::skip]
static SETTINGS: Table<ConsoleConfig> = Table::new(|| vec![
    Row::new(ConsoleConfig::LISTEN, address().or_none("none"), ConsoleConfig::DEFAULT_LISTEN, field!(listen),
        "the address for metrics, health checks and the web console; loopback only by default; if the default port is in use, a free port is chosen"),
    Row::new("ui.metrics.listen", address().or_none("none").or_none("").map(Option::flatten),
        "none", field!(metrics_listen),
        "the address of a second listener that serves only /healthz, /readyz, /problemz and /metrics, for probes and Prometheus"),
    Row::new("ui.metrics.public", exact_boolean().verbatim(), "false", field!(are_metrics_public),
        "whether ui.metrics.listen serves the series that name topics and groups although the console has a login"),
    Row::new("ui.login", choice_in_any_case(&[("auto", None), ("true", Some(true)), ("false", Some(false))]).verbatim(),
        "auto", field!(login),
        "whether the web console requires a user of the cluster and applies that user's ACLs; auto turns it on if the cluster has logins, or if other machines can reach the console"),
    Row::new(SSL_CERTIFICATE, path("a PEM or PKCS#12 file"), "", field!(certificate),
        "the certificate chain that turns on HTTPS for ui.listen; it is reloaded when the file changes"),
    Row::new(SSL_KEY, path("a PEM file"), "", field!(key),
        "the private key of the console's certificate, unless the certificate's file holds it"),
    Row::new("ui.ssl.key.password", password("a password").verbatim().map(|text| Secret::new(&text)).or_none(""),
        "", field!(key_password), "the password of the console's encrypted key or PKCS#12 file"),
    Row::new("ui.allowed.hosts", hosts().or_none(""), "", field!(allowed_hosts),
        "the Host names that both listeners accept in addition to localhost and IP addresses"),
    Row::new("ui.stuck.time.ms", number::<u64>(0..=31_536_000_000).duration(1), "900000", field!(stuck_time),
        "the time after which a waiting event is a critical problem: in a subscription's table, in a failing handler, as an open dead letter, or for a consumer group whose long-running members have gone; 0 turns this off"),
    Row::new("ui.allow.event.actions", exact_boolean().verbatim(), "true", field!(allows_event_actions),
        "whether the web console may retry, discard and redeliver events, and replay and dismiss dead letters, without ui.allow.writes; unless the console has a login, this applies only on a loopback address that no proxy serves; ui.allow.writes=false turns the default off"),
    Row::new(ConsoleConfig::ALLOW_WRITES, exact_boolean().verbatim(), "false", field!(allow_writes),
        "whether the web console may make every change: produce records, create, configure and delete topics, reset offsets and pause connectors, in addition to those of ui.allow.event.actions"),
    Row::new(ConsoleConfig::TRACE_URL, text("an http or https URL with {traceId} in it").verbatim().matching(is_trace_url).or_none(""),
        "", field!(trace_url),
        "the link target for trace ids in the web console, such as http://localhost:16686/trace/{traceId}"),
    Row::new(ConsoleConfig::SAGAS_URL, base_address().or_none(""), "", field!(sagas_url),
        "the service whose sagas the web console shows; it must serve GET /sagas?state=… and GET /orders/{id} like the example's order service; without it, no sagas are shown"),
]);

/// The console's settings, in the order of the manual.
pub fn console_settings() -> impl Iterator<Item = &'static Description> {
    SETTINGS.descriptions()
}

impl Default for ConsoleConfig {
    fn default() -> Self {
        SETTINGS.with_defaults(Self {
            listen: None,
            is_listen_given: false,
            allow_writes: false,
            trace_url: None,
            sagas_url: None,
            allowed_hosts: None,
            metrics_listen: None,
            memory_budget: None,
            login: None,
            awaits_start: false,
            has_open_monitoring: false,
            are_metrics_public: false,
            allows_event_actions: false,
            stuck_time: Duration::ZERO,
            certificate: None,
            key: None,
            key_password: None,
        })
    }
}

impl ConsoleConfig {
    /// Where it listens unless told otherwise.
    pub const DEFAULT_LISTEN: &'static str = "127.0.0.1:9180";
    /// Where it listens.
    pub const LISTEN: &'static str = "ui.listen";
    /// Whether it may change anything.
    pub const ALLOW_WRITES: &'static str = "ui.allow.writes";
    /// Where traces are shown.
    pub const TRACE_URL: &'static str = "ui.trace.url";
    /// Who knows of sagas.
    pub const SAGAS_URL: &'static str = "ui.sagas.url";

    /// Takes a text as the value of a setting.
    ///
    /// # Errors
    /// [`ConsoleConfigError`]; nothing is changed then.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConsoleConfigError> {
        let row = SETTINGS.find(key).ok_or_else(|| ConsoleConfigError::Unknown(key.to_owned()))?;
        let shown = || if row.is_secret() { redact::MASK.to_owned() } else { redact::url(value) };
        row.set(self, value).map_err(|_| ConsoleConfigError::Value { value: shown(), expected: row.reported() })?;
        self.is_listen_given |= key == Self::LISTEN;
        Ok(())
    }

    /// Reads the certificate and its key, if they are set. A call before [`crate::Console::start`] gives a more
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
        let store = match (source(SSL_CERTIFICATE, &self.certificate), source(SSL_KEY, &self.key)) {
            (Some(chain), Some(key)) => KeyStore::from_parts(chain, key),
            (Some(both), None) => KeyStore::new(both),
            (None, None) if self.key_password.is_none() => return Ok(None),
            (None, _) => {
                let reason = "it is missing, although a key or its password is set; set it to turn on HTTPS";
                return Err(TlsError::invalid(SSL_CERTIFICATE, reason));
            }
        };
        let password = self.key_password.as_ref().map(Secret::expose);
        let mut settings = ServerSettings::new(store.with_password(password).with_key_password(password));
        settings.alpn_protocols = vec![b"http/1.1".to_vec()];
        ReloadingServerConfig::load(settings).map(Some)
    }
}

fn path(expected: &str) -> Parser<Option<PathBuf>> {
    text(expected).form(Form::Path).verbatim().map(PathBuf::from).or_none("")
}

fn hosts() -> Parser<AllowedHosts> {
    let expected = "host names separated by commas; *.example.com matches subdomains, and * every name";
    Parser::new(Kind::Text, expected, AllowedHosts::parse)
        .form(Form::List(','))
        .reporting("host names without scheme or port, separated by commas, such as pillion,*.example.com")
}

fn address() -> Parser<String> {
    let parser = text("HOST:PORT (port 0 picks a free port), or none").verbatim().matching(is_address);
    parser.reporting("HOST:PORT (port 0 picks a free one), or none")
}

fn base_address() -> Parser<String> {
    let parser = text("an http URL without user or query, such as http://localhost:8081").verbatim();
    parser.matching(is_base_address).map(|url| url.trim_end_matches('/').to_owned())
}

fn is_address(value: &str) -> bool {
    pillion_settings::address::valid_port(value).is_some()
}

/// Nothing but a web page: the page makes a link of it.
fn is_trace_url(value: &str) -> bool {
    (value.starts_with("http://") || value.starts_with("https://")) && value.contains("{traceId}")
}

/// An address to put a path behind: by plain HTTP, and nothing in it that the page must not show.
fn is_base_address(value: &str) -> bool {
    let is_http = |uri: &Uri| uri.scheme_str() == Some("http") && uri.host().is_some_and(|host| !host.is_empty());
    !value.contains(['@', '#']) && value.parse::<Uri>().is_ok_and(|uri| is_http(&uri) && uri.query().is_none())
}

#[cfg(test)]
mod tests;
