//! A client's TLS settings: the trusted CA certificates, its own certificate, and whether host names are checked.

use std::fmt;
use std::sync::Arc;

use pillion_tls::{KeyStore, TrustStore};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use super::CertificateError;

/// What a TLS session is begun with.
#[derive(Clone)]
pub(crate) struct TlsSettings(pub(crate) Arc<ClientConfig>);

impl TlsSettings {
    /// Reads the stores. Without `authorities` the system's CA certificates are trusted.
    ///
    /// # Errors
    /// [`CertificateError`].
    pub(crate) fn new(
        authorities: Option<&TrustStore>,
        identity: Option<&KeyStore>,
        verifies_host_name: bool,
    ) -> Result<Self, CertificateError> {
        let provider = Arc::new(ring::default_provider());
        let roots = Arc::new(roots(authorities)?);
        let versions = ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
        let key = "ssl.ca.location";
        let unusable = |error: &dyn fmt::Display| CertificateError::Unusable { key, reason: error.to_string() };
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|error| unusable(&error))?;
        let builder = versions.map_err(|error| unusable(&error))?.dangerous();
        let builder = if verifies_host_name {
            builder.with_custom_certificate_verifier(verifier)
        } else {
            builder.with_custom_certificate_verifier(Arc::new(AnyHostName { verifier, provider }))
        };
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some(store) => builder.with_client_cert_resolver(store.load()?.resolver()),
        };
        Ok(Self(Arc::new(config)))
    }
}

impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsSettings")
    }
}

fn roots(authorities: Option<&TrustStore>) -> Result<RootCertStore, CertificateError> {
    if let Some(store) = authorities {
        return Ok(store.load()?);
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() { Err(CertificateError::NoSystemCertificates) } else { Ok(roots) }
}

/// Verifies everything about a certificate but the host it is for (`ssl.endpoint.identification.algorithm=none`).
#[derive(Debug)]
struct AnyHostName {
    verifier: Arc<WebPkiServerVerifier>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for AnyHostName {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        use rustls::CertificateError::{NotValidForName, NotValidForNameContext};
        // The chain is verified before the name is, so this error says that the chain is good.
        match self.verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            Err(rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
