//! A private key with its certificate chain.

use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};

use crate::algorithms::unusable_private_key;
use crate::source::{Format, Hidden};
use crate::{CertificateInfo, ErrorKind, Source, TlsError, pem, pkcs12};

/// Longest chain that is assembled from the unordered certificates of a PKCS#12 store.
const CHAIN_LENGTH_MAX: usize = 10;

/// The location of a private key and its certificate chain, and their passwords.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyStore {
    chain: Source,
    /// `None` if the key is stored with the chain.
    key: Option<Source>,
    password: Option<Hidden<String>>,
    key_password: Option<Hidden<String>>,
}

/// The bytes of a key store at one moment.
#[derive(Hash)]
pub(crate) struct Content {
    chain: Vec<u8>,
    key: Option<Vec<u8>>,
}

impl KeyStore {
    /// A PKCS#12 store, or PEM with both the key and the chain.
    #[must_use]
    pub fn new(source: Source) -> Self {
        Self { chain: source, key: None, password: None, key_password: None }
    }

    /// A PEM certificate chain, which starts with the key's own certificate, and a separate PEM key.
    #[must_use]
    pub fn from_parts(chain: Source, key: Source) -> Self {
        Self { key: Some(key), ..Self::new(chain) }
    }

    /// Sets `ssl.keystore.password`, for a PKCS#12 store. It is also used for a PEM key that has no key password.
    #[must_use]
    pub fn with_password(self, password: Option<&str>) -> Self {
        Self { password: password.map(|password| Hidden(password.to_owned())), ..self }
    }

    /// Sets `ssl.key.password`, for an encrypted PEM key. It is also used for a store that has no store password.
    #[must_use]
    pub fn with_key_password(self, password: Option<&str>) -> Self {
        Self { key_password: password.map(|password| Hidden(password.to_owned())), ..self }
    }

    /// Reads and decrypts the key and the chain. The validity period is not checked.
    ///
    /// # Errors
    /// [`TlsError`] if either is unreadable or missing, a password is wrong, or the two do not match.
    pub fn load(&self) -> Result<Identity, TlsError> {
        self.parse(&self.read()?)
    }

    pub(crate) fn source(&self) -> &Source {
        &self.chain
    }

    pub(crate) fn error(&self, kind: ErrorKind) -> TlsError {
        self.chain.error(kind)
    }

    pub(crate) fn read(&self) -> Result<Content, TlsError> {
        Ok(Content { chain: self.chain.read()?, key: self.key.as_ref().map(Source::read).transpose()? })
    }

    pub(crate) fn parse(&self, content: &Content) -> Result<Identity, TlsError> {
        if self.chain.format(&content.chain)? == Format::Der {
            let password = self.password.as_ref().or(self.key_password.as_ref()).map(|password| password.0.as_str());
            let entries = pkcs12::open(&content.chain, password, "ssl.keystore.password");
            let mut entries = entries.map_err(|kind| self.error(kind))?;
            if self.key.is_some() {
                entries.keys = vec![self.pem_key(content)?];
            }
            return Identity::from_entries(&entries).map_err(|kind| self.error(kind));
        }
        let chain = pem::certificates(&content.chain).map_err(|kind| self.error(kind))?;
        if chain.is_empty() {
            return Err(self.error(ErrorKind::NoCertificate));
        }
        let key = signing_key(&self.pem_key(content)?, &chain[..1]).map_err(|kind| self.key_source().error(kind))?;
        Identity::new(chain, key).map_err(|kind| self.error(kind))
    }

    fn key_source(&self) -> &Source {
        self.key.as_ref().unwrap_or(&self.chain)
    }

    fn pem_key(&self, content: &Content) -> Result<PrivateKeyDer<'static>, TlsError> {
        let password = self.key_password.as_ref().or(self.password.as_ref()).map(|password| password.0.as_str());
        let text = content.key.as_ref().unwrap_or(&content.chain);
        pem::private_key(text, password).map_err(|kind| self.key_source().error(kind))
    }
}

/// A private key with the certificate chain that was issued for it.
#[derive(Debug, Clone)]
pub struct Identity {
    key: Hidden<Arc<CertifiedKey>>,
    certificate: CertificateInfo,
}

impl Identity {
    fn new(chain: Vec<CertificateDer<'static>>, key: Arc<dyn SigningKey>) -> Result<Self, ErrorKind> {
        let corrupt = || ErrorKind::Invalid("a certificate is not valid X.509; the content is corrupt".to_owned());
        let parsed: Option<Vec<_>> = chain.iter().map(|certificate| CertificateInfo::parse(certificate)).collect();
        let certificate = parsed.ok_or_else(corrupt)?.into_iter().next().ok_or(ErrorKind::NoCertificate)?;
        // rustls' own comparison refuses a version 1 certificate, which it can present all the same.
        let (_, parsed) = x509_parser::parse_x509_certificate(&chain[0]).map_err(|_| corrupt())?;
        if key.public_key().is_none_or(|public| *public != *parsed.public_key().raw) {
            return Err(ErrorKind::KeyMismatch);
        }
        Ok(Self { key: Hidden(Arc::new(CertifiedKey::new(chain, key))), certificate })
    }

    /// The first key of a store that has a certificate, with the certificates of its issuers.
    fn from_entries(entries: &pkcs12::Entries) -> Result<Self, ErrorKind> {
        let mut error = if entries.keys.is_empty() { ErrorKind::NoPrivateKey } else { ErrorKind::NoCertificate };
        for key in &entries.keys {
            let key = signing_key(key, &entries.certificates)?;
            for certificate in &entries.certificates {
                match Self::new(vec![certificate.clone()], key.clone()) {
                    Ok(leaf) => return Self::new(leaf.chain_from(&entries.certificates), key),
                    // A mismatch is expected for every certificate but one, so any other cause says more.
                    Err(ErrorKind::KeyMismatch) if matches!(error, ErrorKind::Invalid(_)) => {}
                    Err(kind) => error = kind,
                }
            }
        }
        Err(error)
    }

    fn chain_from(&self, candidates: &[CertificateDer<'static>]) -> Vec<CertificateDer<'static>> {
        let mut chain = self.chain().to_vec();
        let mut last = self.certificate.clone();
        while chain.len() < CHAIN_LENGTH_MAX && last.issuer() != last.subject() {
            let unused = candidates.iter().filter(|candidate| !chain.contains(candidate));
            let mut parsed = unused.filter_map(|candidate| Some((candidate, CertificateInfo::parse(candidate)?)));
            let Some((issuer, info)) = parsed.find(|(_, info)| info.subject() == last.issuer()) else { break };
            chain.push(issuer.clone());
            last = info;
        }
        chain
    }

    /// The subject and validity of the key's own certificate.
    #[must_use]
    pub fn certificate(&self) -> &CertificateInfo {
        &self.certificate
    }

    /// The key's own certificate, followed by those of its issuers.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.key.0.cert
    }

    /// A resolver that presents this identity, for a rustls client or server configuration.
    #[must_use]
    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(self.key.0.clone()))
    }
}

/// A key with its chain, which starts with the key's own certificate.
///
/// # Errors
/// [`ErrorKind`] if the key is not supported, or the two do not match.
pub fn identity(chain: Vec<CertificateDer<'static>>, key: &PrivateKeyDer<'_>) -> Result<Identity, ErrorKind> {
    let key = signing_key(key, &chain)?;
    Identity::new(chain, key)
}

fn signing_key(key: &PrivateKeyDer<'_>, certificates: &[CertificateDer<'_>]) -> Result<Arc<dyn SigningKey>, ErrorKind> {
    any_supported_type(key).map_err(|_| unusable_private_key(certificates))
}
