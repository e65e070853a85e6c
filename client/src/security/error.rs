//! What can be wrong with the settings of [`super::SecurityConfig`], and with the files they name.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use pillion_tls::{ErrorKind, TlsError};
use thiserror::Error;

use super::SecurityConfig;

/// A setting that cannot be. No variant repeats a secret.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SecurityError {
    /// Not one of the keys.
    #[error("`{0}` is not a supported TLS or SASL setting")]
    Unknown(String),
    /// A value that is none of those there are.
    #[error("{key} = `{value}`: expected {expected}")]
    Value {
        /// The key.
        key: &'static str,
        /// What was given; never a secret.
        value: String,
        /// What it may be.
        expected: &'static str,
    },
    /// A value that another one calls for.
    #[error("{key} is missing: {reason}")]
    Missing {
        /// The key.
        key: &'static str,
        /// Who wants it.
        reason: &'static str,
    },
    /// Settings that would be without effect, which a person would not expect.
    #[error("{key} is set, but security.protocol is {protocol}; set it to {wanted}")]
    Unused {
        /// The key.
        key: &'static str,
        /// The protocol in force.
        protocol: &'static str,
        /// Those with which the key has an effect.
        wanted: &'static str,
    },
    /// `sasl.jaas.config` is malformed, or has an unsupported module or option.
    #[error("sasl.jaas.config: {0}; or set sasl.username and sasl.password, or the sasl.oauthbearer.* keys, instead")]
    Jaas(&'static str),
}

/// Certificates or a key that cannot be used.
#[derive(Debug, Clone, Error)]
pub enum CertificateError {
    /// The file cannot be read.
    #[error("{key}: cannot read {path}")]
    Read {
        /// The setting that names it.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's answer.
        #[source]
        source: Arc<io::Error>,
    },
    /// The text holds nothing of the kind.
    #[error("{key}: no {wanted} in PEM form (-----BEGIN …) found{hint}")]
    NotFound {
        /// The setting.
        key: &'static str,
        /// What was looked for.
        wanted: &'static str,
        /// What to do about it; may be empty.
        hint: &'static str,
    },
    /// The text is damaged, or the certificate or key of a kind that is not known.
    #[error("{key} cannot be used: {reason}")]
    Unusable {
        /// The setting.
        key: &'static str,
        /// What is wrong.
        reason: String,
    },
    /// The machine has no certificates of authorities.
    #[error("this machine has no CA certificates; set ssl.ca.location to the cluster's CA certificate (a PEM file)")]
    NoSystemCertificates,
}

impl From<TlsError> for CertificateError {
    fn from(error: TlsError) -> Self {
        let key = SecurityConfig::keys().find(|key| *key == error.setting).unwrap_or("ssl.ca.location");
        let hint = ", and it is not a PKCS#12 store with one";
        match (error.kind, error.path) {
            (ErrorKind::Read(source), Some(path)) => Self::Read { key, path, source },
            (ErrorKind::NoCertificate, _) => Self::NotFound { key, wanted: "certificate", hint },
            (ErrorKind::NoPrivateKey, _) => Self::NotFound { key, wanted: "private key", hint },
            (kind, _) => Self::Unusable { key, reason: kind.to_string() },
        }
    }
}
