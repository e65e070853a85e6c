//! The console's settings beyond [`crate::ConsoleConfig`].

use std::net::SocketAddr;
use std::path::PathBuf;

use pillion_broker::MemoryBudget;
use pillion_tls::{KeyStore, ReloadingServerConfig, ServerSettings, Source, TlsError};
use pillion_trace_context::redact;

use crate::config::{ConsoleConfigError, is_address};
use crate::hosts::AllowedHosts;

/// Further settings, for [`crate::Console::start_with`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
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
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    key_password: Option<Password>,
}

#[derive(Clone, PartialEq, Eq)]
struct Password(String);

impl std::fmt::Debug for Password {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("********")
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
    ];

    /// Parses and applies a setting.
    ///
    /// # Errors
    /// [`ConsoleConfigError`]; nothing is changed then.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConsoleConfigError> {
        let refused = |expected| ConsoleConfigError::Value { value: redact::url(value), expected };
        match key {
            Self::ALLOWED_HOSTS if value.trim().is_empty() => self.allowed_hosts = None,
            Self::ALLOWED_HOSTS => {
                let expected = "host names without scheme or port, separated by commas, such as pillion,*.example.com";
                self.allowed_hosts = Some(AllowedHosts::parse(value).ok_or_else(|| refused(expected))?);
            }
            Self::METRICS_LISTEN if value.is_empty() || value == "none" => self.metrics_listen = None,
            Self::METRICS_LISTEN if is_address(value) => self.metrics_listen = Some(value.to_owned()),
            Self::METRICS_LISTEN => return Err(refused("HOST:PORT (port 0 picks a free one), or none")),
            Self::METRICS_PUBLIC => self.are_metrics_public = value.parse().map_err(|_| refused("true or false"))?,
            Self::LOGIN if value.eq_ignore_ascii_case("auto") => self.login = None,
            Self::LOGIN => {
                self.login = Some(value.to_ascii_lowercase().parse().map_err(|_| refused("auto, true or false"))?);
            }
            Self::SSL_CERTIFICATE => self.certificate = (!value.is_empty()).then(|| value.into()),
            Self::SSL_KEY => self.key = (!value.is_empty()).then(|| value.into()),
            Self::SSL_KEY_PASSWORD => self.key_password = (!value.is_empty()).then(|| Password(value.to_owned())),
            _ => return Err(ConsoleConfigError::Unknown(key.to_owned())),
        }
        Ok(())
    }

    /// Reads the certificate and its key, if they are set. A call before [`crate::Console::start_with`] gives a more
    /// precise error than that does. It blocks.
    ///
    /// # Errors
    /// When a file cannot be used, or there is a key without a certificate.
    pub fn check_certificate(&self) -> Result<(), TlsError> {
        self.load_certificate().map(drop)
    }

    /// The `Host` headers that a listener on `address` accepts.
    pub(crate) fn hosts_for(&self, address: SocketAddr) -> AllowedHosts {
        self.allowed_hosts.clone().unwrap_or_else(|| AllowedHosts::default_for(address))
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
        let password = self.key_password.as_ref().map(|password| password.0.as_str());
        let mut settings = ServerSettings::new(store.with_password(password).with_key_password(password));
        settings.alpn_protocols = vec![b"http/1.1".to_vec()];
        ReloadingServerConfig::load(settings).map(Some)
    }
}
