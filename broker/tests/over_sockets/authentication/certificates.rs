//! A certificate authority for tests.

use std::path::Path;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

pub(crate) const VALID: i32 = 2100;
pub(crate) const EXPIRED: i32 = 2001;

pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key is generated");
        Self(CertifiedIssuer::self_signed(params, key).expect("it signs"))
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate for `localhost` that expires at the start of a year, followed by its key.
    pub(crate) fn issue(&self, common_name: &str, expiry_year: i32) -> String {
        let mut params = CertificateParams::new(["localhost".to_owned()]).expect("the name is valid");
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.not_after = date_time_ymd(expiry_year, 1, 1);
        let key = KeyPair::generate().expect("a key is generated");
        params.signed_by(&key, &self.0).expect("it signs").pem() + &key.serialize_pem()
    }

    /// The configuration of a client that trusts this authority, and presents `identity` if there is one.
    pub(crate) fn client(
        &self,
        version: &'static SupportedProtocolVersion,
        identity: Option<&str>,
    ) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).expect("it is valid");
        let builder = ClientConfig::builder_with_provider(Arc::new(pillion_tls::crypto_provider()));
        let builder =
            builder.with_protocol_versions(&[version]).expect("it is supported").with_root_certificates(roots);
        let Some(pem) = identity.map(str::as_bytes) else { return Arc::new(builder.with_no_client_auth()) };
        let chain = vec![CertificateDer::from_pem_slice(pem).expect("it has a certificate")];
        let key = PrivateKeyDer::from_pem_slice(pem).expect("it has a key");
        Arc::new(builder.with_client_auth_cert(chain, key).expect("they match"))
    }
}

/// Writes a file, and returns its path.
pub(crate) fn file(directory: &Path, name: &str, content: &str) -> String {
    std::fs::write(directory.join(name), content).expect("the file is written");
    directory.join(name).display().to_string()
}
