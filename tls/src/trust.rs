//! The certificates that a peer is verified against, sorted by what each may vouch for.
//!
//! rustls lets every trusted certificate issue others. Here only a CA certificate does, as in Java and OpenSSL.
//! Otherwise a client whose own certificate is in the trust store could sign itself any user name.

use rustls::pki_types::CertificateDer;
use rustls::{DistinguishedName, RootCertStore};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

use crate::algorithms::{VERIFYING_BITS_MAX, unsupported_key};
use crate::expiry::Store;
use crate::{ErrorKind, TlsError, TrustStore};

/// The fix for a CA certificate that is not marked as one. It keeps the name and the key, so issued certificates stay valid.
pub(crate) const MARK_AS_CA: &str = "If it is a CA's, replace it with the output of `openssl x509 -in ca.pem -signkey \
    ca.key -days 3650 -extfile FILE`, where FILE has the line basicConstraints=critical,CA:TRUE";

/// CA certificates, and certificates that a peer may present as they are.
#[derive(Debug, Clone)]
pub struct Trust {
    pub(crate) roots: RootCertStore,
    /// All usable certificates of a store. It is empty for the system's CA certificates.
    pub(crate) listed: Vec<CertificateDer<'static>>,
    /// The issuers by which a client chooses its certificate.
    pub(crate) issuers: Vec<DistinguishedName>,
    /// The reason why a certificate of the store was skipped.
    pub(crate) skipped: Option<String>,
}

impl Trust {
    /// Reads a store. This blocks.
    ///
    /// # Errors
    /// [`TlsError`] if it is unreadable, or has no usable certificate.
    pub fn load(store: &TrustStore) -> Result<Self, TlsError> {
        Self::parse(store, &store.read()?)
    }

    pub(crate) fn parse(store: &TrustStore, content: &[u8]) -> Result<Self, TlsError> {
        Store::Trusted(store.clone()).register();
        Self::of_certificates(store.certificates(content)?).map_err(|kind| store.error(kind))
    }

    /// The system's CA certificates. Returns `None` if there are none.
    #[must_use]
    pub fn of_system(roots: RootCertStore) -> Option<Self> {
        (!roots.is_empty()).then_some(Self { roots, listed: Vec::new(), issuers: Vec::new(), skipped: None })
    }

    /// Trusts the usable ones among `certificates`.
    ///
    /// # Errors
    /// [`ErrorKind`] if there is none.
    pub fn of_certificates(certificates: Vec<CertificateDer<'static>>) -> Result<Self, ErrorKind> {
        let mut trust = Self { roots: RootCertStore::empty(), listed: Vec::new(), issuers: Vec::new(), skipped: None };
        for certificate in certificates {
            match trust.add_issuer(&certificate) {
                Ok(()) => trust.listed.push(certificate),
                Err(problem) => trust.skipped = Some(problem),
            }
        }
        if trust.listed.is_empty() {
            return Err(trust.skipped.map_or(ErrorKind::NoCertificate, ErrorKind::Invalid));
        }
        Ok(trust)
    }

    /// The trust for verifying clients, whose names are user names. A self-signed certificate of version 1 may be a
    /// client's own, so here it issues no others.
    pub(crate) fn for_clients(mut self) -> Self {
        let is_marked = |der: &&CertificateDer<'_>| {
            x509_parser::parse_x509_certificate(der).is_ok_and(|(_, it)| it.version() != X509Version::V1 && is_ca(&it))
        };
        self.roots = RootCertStore::empty();
        self.roots.add_parsable_certificates(self.listed.iter().filter(is_marked).cloned());
        self
    }

    /// The certificates of the store.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        self.listed.iter().filter_map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1))
    }

    /// The certificates of the store that vouch only for themselves.
    pub(crate) fn non_issuers(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        self.certificates().filter(|certificate| {
            let mut names = self.roots.roots.iter().map(|root| DistinguishedName::in_sequence(&root.subject));
            !names.any(|name| name.as_ref() == certificate.subject().as_raw())
        })
    }

    /// The subjects of the self-signed [`Self::non_issuers`] that do not state whether they are a CA's.
    pub(crate) fn unmarked(&self) -> Vec<String> {
        let is_unmarked = |it: &X509Certificate<'_>| is_self_issued(it) && matches!(it.basic_constraints(), Ok(None));
        self.non_issuers().filter(is_unmarked).map(|certificate| certificate.subject().to_string()).collect()
    }

    fn add_issuer(&mut self, der: &CertificateDer<'static>) -> Result<(), String> {
        const CORRUPT: &str = "a certificate is not valid X.509; the content is corrupt";
        let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(|_| CORRUPT)?;
        if let Some(name) = unsupported_key(&certificate, VERIFYING_BITS_MAX) {
            return Err(format!(
                "the certificate for {:?} has a key whose type, {name}, is not supported. Create a CA with `openssl \
                 req -x509 -newkey rsa:3072 -days 3650 -keyout ca.key -out ca.pem`, and reissue the certificates",
                certificate.subject().to_string()
            ));
        }
        let mut issuer = certificate.issuer();
        if is_ca(&certificate) {
            self.roots.add(der.clone()).map_err(|_| CORRUPT)?;
            issuer = certificate.subject();
        }
        if !self.issuers.iter().any(|known| known.as_ref() == issuer.as_raw()) {
            self.issuers.push(issuer.as_raw().to_vec().into());
        }
        Ok(())
    }
}

pub(crate) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Version 1 has no extensions, so there a self-signed certificate counts as a CA's, except [`Trust::for_clients`].
fn is_ca(certificate: &X509Certificate<'_>) -> bool {
    let (Ok(constraints), Ok(usage)) = (certificate.basic_constraints(), certificate.key_usage()) else { return false };
    match (constraints, usage.map(|usage| usage.value.key_cert_sign())) {
        (_, Some(false)) => false,
        (Some(constraints), _) => constraints.value.ca,
        (None, Some(true)) => true,
        (None, None) => certificate.version() == X509Version::V1 && is_self_issued(certificate),
    }
}
