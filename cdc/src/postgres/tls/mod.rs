//! TLS to Postgres, for both connections, as libpq's options ask for it.
//!
//! [`TlsSettings`] says what is wanted, [`TlsSettings::client_config`] makes rustls' configuration of it, reading the
//! files anew for each connection so that renewed certificates are taken without a restart.

mod binding;
mod explain;
mod settings;

pub(crate) use binding::end_point;
pub(crate) use explain::{explain, no_tls};
pub(crate) use settings::{ChannelBinding, SettingsError, TlsMode, TlsSettings};

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use pillion_tls::{KeyStore, Source, Store, Trust, TrustStore, Verifier, identity};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use thiserror::Error;

use settings::Roots;

/// Settings that no connection can be made with. The message says what to do.
#[derive(Debug, Error)]
pub(crate) enum TlsError {
    /// No file of root certificates.
    #[error(
        "sslmode={mode} needs the CA certificate that signed the server's certificate. Set sslrootcert to its file, put it at {expected}, or trust the system's CA certificates with sslrootcert=system"
    )]
    NoRoots {
        /// The mode.
        mode: &'static str,
        /// Where libpq, too, looks for it.
        expected: String,
    },
    /// A file that cannot be used.
    #[error("{option} = {path}: {reason}")]
    File {
        /// The option that names it.
        option: &'static str,
        /// Its path.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The system has no certificates.
    #[error(
        "sslrootcert=system is set, but this system has no CA certificates ({0}). Install ca-certificates, or set sslrootcert to a file"
    )]
    System(String),
    /// The client's key is not supported, or belongs to another certificate.
    #[error("the certificate in sslcert and the key in sslkey cannot be used together: {0}")]
    Identity(pillion_tls::ErrorKind),
    /// The protocol versions cannot be enabled.
    #[error("{context}")]
    Rustls {
        /// What was being done.
        context: &'static str,
        /// What rustls says.
        #[source]
        source: rustls::Error,
    },
}

impl TlsSettings {
    /// rustls' configuration, with the files as they are now.
    pub(crate) fn client_config(&self) -> Result<ClientConfig, TlsError> {
        let mut config = self.config_with_certificates()?;
        config.enable_sni = self.sends_server_name();
        Ok(config)
    }

    fn config_with_certificates(&self) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(Arc::new(pillion_tls::crypto_provider()))
            .with_protocol_versions(&self.protocol_versions())
            .map_err(|source| TlsError::Rustls { context: "TLS cannot be set up", source })?;
        let builder = self.verifier()?.install(builder);
        let Some((certificate, key)) = self.client_certificate() else { return Ok(builder.with_no_client_auth()) };
        let chain = certificates("sslcert", &certificate)?;
        Store::Keys(KeyStore::from_parts(Source::file("sslcert", &certificate), Source::file("sslkey", &key)))
            .register();
        let key = read_pem(&key, PrivateKeyDer::from_pem_slice)
            .map_err(|error| file("sslkey", &key, format!("{error}; expected an unencrypted private key in PEM")))?;
        Ok(builder.with_client_cert_resolver(identity(chain, &key).map_err(TlsError::Identity)?.resolver()))
    }

    fn verifier(&self) -> Result<Verifier, TlsError> {
        let mode = self.effective_mode();
        if !mode.checks_authority() {
            return Ok(Verifier::accepting_any_certificate());
        }
        let trust = match self.roots() {
            Roots::System => {
                let (found, mut roots) = (rustls_native_certs::load_native_certs(), RootCertStore::empty());
                roots.add_parsable_certificates(found.certs);
                let reasons: Vec<String> = found.errors.iter().map(ToString::to_string).collect();
                Trust::of_system(roots).ok_or_else(|| TlsError::System(reasons.join("; ")))?
            }
            Roots::File(path) => {
                Store::Trusted(TrustStore::new(Source::file("sslrootcert", &path))).register();
                Trust::of_certificates(certificates("sslrootcert", &path)?)
                    .map_err(|problem| file("sslrootcert", &path, problem.to_string()))?
            }
            Roots::Missing(expected) => {
                return Err(TlsError::NoRoots { mode: mode.name(), expected: expected.display().to_string() });
            }
        };
        Ok(Verifier::new(trust, mode == TlsMode::VerifyFull))
    }
}

fn certificates(option: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read = read_pem(path, |bytes| CertificateDer::pem_slice_iter(bytes).collect::<Result<Vec<_>, _>>());
    match read {
        Ok(found) if found.is_empty() => {
            Err(file(option, path, "the file contains no certificate; expected PEM".to_owned()))
        }
        Ok(found) => Ok(found),
        Err(error) => Err(file(option, path, format!("{error}; expected a readable PEM file"))),
    }
}

/// Reads a PEM file of at most 4 MiB and parses it. The error never quotes the file, which may be a private key.
fn read_pem<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, pem::Error>) -> Result<T, String> {
    const BYTES_MAX: u64 = 4 << 20;
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 > BYTES_MAX {
        return Err("it is larger than 4 MiB".to_owned());
    }
    parse(&bytes).map_err(|error| match error {
        pem::Error::IllegalSectionStart { .. } => "a BEGIN line is malformed".to_owned(),
        other => other.to_string(),
    })
}

fn file(option: &'static str, path: &Path, reason: String) -> TlsError {
    TlsError::File { option, path: path.display().to_string(), reason }
}
