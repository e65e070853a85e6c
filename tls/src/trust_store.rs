//! The CA certificates that a peer's certificate is verified against.

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use crate::source::{Format, Hidden};
use crate::{ErrorKind, Source, TlsError, pem, pkcs12};

/// The location of trusted certificates: PEM, PKCS#12, or a single binary certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustStore {
    source: Source,
    password: Option<Hidden<String>>,
}

impl TrustStore {
    /// A store without a password.
    #[must_use]
    pub fn new(source: Source) -> Self {
        Self { source, password: None }
    }

    /// Sets `ssl.truststore.password`, for a PKCS#12 store.
    #[must_use]
    pub fn with_password(self, password: Option<&str>) -> Self {
        Self { password: password.map(|password| Hidden(password.to_owned())), ..self }
    }

    /// Reads the certificates. There is at least one.
    ///
    /// # Errors
    /// [`TlsError`] if the store is unreadable, empty or corrupt, or the password is wrong.
    pub fn load(&self) -> Result<RootCertStore, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates(&self.read()?)? {
            roots
                .add(certificate)
                .map_err(|_| self.error(ErrorKind::Invalid("a certificate is corrupt".to_owned())))?;
        }
        if roots.is_empty() { Err(self.error(ErrorKind::NoCertificate)) } else { Ok(roots) }
    }

    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    pub(crate) fn error(&self, kind: ErrorKind) -> TlsError {
        self.source.error(kind)
    }

    pub(crate) fn read(&self) -> Result<Vec<u8>, TlsError> {
        self.source.read()
    }

    pub(crate) fn certificates(&self, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificates = match self.source.format(content)? {
            Format::Pem => pem::certificates(content),
            Format::Der => {
                let password = self.password.as_ref().map(|password| password.0.as_str());
                pkcs12::open(content, password, "ssl.truststore.password").map(|entries| entries.trusted)
            }
        };
        certificates.map_err(|kind| self.error(kind))
    }
}
