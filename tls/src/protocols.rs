//! The TLS versions and cipher suites that are enabled, by the names that Java uses.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::version::{TLS12, TLS13};
use rustls::{ConfigBuilder, ConfigSide, SupportedCipherSuite, SupportedProtocolVersion, WantsVerifier, WantsVersions};

use crate::TlsError;

const VERSIONS_KEY: &str = "ssl.enabled.protocols";
const SUITES_KEY: &str = "ssl.cipher.suites";

/// Versions that old configurations list and that are never negotiated.
const OBSOLETE_VERSIONS: [&str; 5] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2", "SSLv2Hello"];

/// Enabled TLS versions and cipher suites. The default is TLS 1.2 and 1.3 with every supported suite.
#[derive(Debug, Clone, PartialEq)]
pub struct Protocols {
    versions: Vec<&'static SupportedProtocolVersion>,
    suites: Vec<SupportedCipherSuite>,
}

impl Eq for Protocols {}

impl Default for Protocols {
    fn default() -> Self {
        Self { versions: vec![&TLS13, &TLS12], suites: ring::DEFAULT_CIPHER_SUITES.to_vec() }
    }
}

impl Protocols {
    /// Parses the comma-separated values of `ssl.enabled.protocols` and `ssl.cipher.suites`. An empty list means
    /// the default. Obsolete versions and unsupported suites are ignored, as long as something usable remains.
    ///
    /// # Errors
    /// [`TlsError`] for an unknown version, or if no enabled version has an enabled cipher suite.
    pub fn parse(versions: &str, cipher_suites: &str) -> Result<Self, TlsError> {
        let mut protocols = Self::default();
        let is_listed = |list, name: &str| names(list).any(|listed| listed.eq_ignore_ascii_case(name));
        let is_known = |name: &str| {
            ["TLSv1.2", "TLSv1.3"].iter().chain(&OBSOLETE_VERSIONS).any(|known| known.eq_ignore_ascii_case(name))
        };
        if names(versions).next().is_some() {
            let name = |version| if version == &TLS13 { "TLSv1.3" } else { "TLSv1.2" };
            protocols.versions.retain(|version| is_listed(versions, name(*version)));
        }
        if protocols.versions.is_empty() || !names(versions).all(is_known) {
            return Err(TlsError::invalid(
                VERSIONS_KEY,
                format!("expected TLSv1.2, TLSv1.3 or both, not {versions:?}"),
            ));
        }
        protocols.suites.retain(|suite| protocols.versions.contains(&suite.version()));
        let supported: Vec<_> = protocols.suites.iter().map(java_name).collect();
        if names(cipher_suites).next().is_some() {
            protocols.suites.retain(|suite| is_listed(cipher_suites, &java_name(suite)));
        }
        if protocols.suites.is_empty() {
            let reason =
                format!("no listed suite is supported with the enabled TLS versions; use {}", supported.join(", "));
            return Err(TlsError::invalid(SUITES_KEY, reason));
        }
        protocols.versions.retain(|version| protocols.suites.iter().any(|suite| suite.version() == *version));
        Ok(protocols)
    }

    /// Starts a rustls configuration from `ServerConfig::builder_with_provider` or its client counterpart.
    ///
    /// # Errors
    /// [`TlsError`] if rustls refuses the combination.
    pub fn builder<Side: ConfigSide>(
        &self,
        with_provider: fn(Arc<CryptoProvider>) -> ConfigBuilder<Side, WantsVersions>,
    ) -> Result<ConfigBuilder<Side, WantsVerifier>, TlsError> {
        let provider = CryptoProvider { cipher_suites: self.suites.clone(), ..crate::crypto_provider() };
        let builder = with_provider(Arc::new(provider)).with_protocol_versions(&self.versions);
        builder.map_err(|error| TlsError::invalid(SUITES_KEY, error.to_string()))
    }
}

fn names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty())
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}
