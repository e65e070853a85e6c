//! Verifies a peer's certificate, for clients and for servers.
//!
//! rustls verifies chains. These cases, which Java and OpenSSL accept and rustls does not, are decided here:
//!
//! - The peer's certificate is in the trust store, byte for byte.
//! - It has version 1, and a CA in the trust store signed it directly.
//! - It has no DNS name among its alternative names, and its common name is the host's (RFC 6125, section 6.4.4).
//!
//! Every signature is verified by rustls' webpki, with rustls' algorithms.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    SignatureScheme, WantsVerifier,
};
use webpki::RawPublicKeyEntity;
use x509_parser::asn1_rs::ToDer;
use x509_parser::certificate::{X509Certificate, X509CertificateParser};
use x509_parser::extensions::GeneralName;
use x509_parser::nom::Parser;
use x509_parser::x509::X509Version;

use crate::expiry::note_issuers;
use crate::trust::{MARK_AS_CA, Trust, is_self_issued};

#[derive(Clone, Copy)]
enum Peer {
    Server,
    Client,
}

/// A client's verifier of servers.
#[derive(Debug)]
pub struct Verifier {
    /// `None` accepts every certificate.
    trust: Option<Trust>,
    checks_host_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Accepts the certificates that `trust` vouches for.
    #[must_use]
    pub fn new(trust: Trust, checks_host_name: bool) -> Self {
        Self { trust: Some(trust), checks_host_name, ..Self::accepting_any_certificate() }
    }

    /// Only verifies that the server has its certificate's key, as PostgreSQL's `sslmode=require` asks.
    #[must_use]
    pub fn accepting_any_certificate() -> Self {
        Self { trust: None, checks_host_name: false, algorithms: algorithms() }
    }

    /// Continues a configuration with this verifier.
    #[must_use]
    pub fn install(
        self,
        builder: ConfigBuilder<ClientConfig, WantsVerifier>,
    ) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(self))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trust) = &self.trust else { return Ok(ServerCertVerified::assertion()) };
        verify_without_chain(trust, certificate, intermediates, Peer::Server, now)
            .unwrap_or_else(|| {
                let parsed = ParsedCertificate::try_from(certificate)?;
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &trust.roots,
                    intermediates,
                    now,
                    self.algorithms.all,
                )
            })
            .map_err(|error| explained(error, trust, certificate, intermediates))?;
        if self.checks_host_name {
            verify_host(trust, certificate, intermediates, host)?;
        }
        note_issuers(intermediates.iter().chain([certificate]));
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// A server's verifier of clients.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trust: Trust,
    /// `None` if the trust store has no CA certificate.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    is_mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    pub(crate) fn new(trust: Trust, is_mandatory: bool) -> Self {
        let (roots, provider) = (Arc::new(trust.roots.clone()), Arc::new(crate::crypto_provider()));
        let chains = WebPkiClientVerifier::builder_with_provider(roots, provider).build().ok();
        Self { trust, chains, is_mandatory, algorithms: algorithms() }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.issuers
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match (verify_without_chain(&self.trust, certificate, intermediates, Peer::Client, now), &self.chains) {
            (Some(verified), _) => verified.map(|()| ClientCertVerified::assertion()),
            (None, Some(chains)) => chains.verify_client_cert(certificate, intermediates, now),
            (None, None) => Err(CertificateError::UnknownIssuer.into()),
        }
        .inspect(|_| note_issuers(intermediates.iter().chain([certificate])))
        .map_err(|error| explained(error, &self.trust, certificate, intermediates))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    crate::crypto_provider().signature_verification_algorithms
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

/// A refusal whose message continues the words "the peer's certificate".
fn refusal(problem: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(std::io::Error::other(problem))))
}

/// Adds the reason and the fix to the error for an unknown issuer that is in the trust store, but may not issue.
fn explained(error: Error, trust: &Trust, der: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Error {
    if error != CertificateError::UnknownIssuer.into() {
        return error;
    }
    let problem = std::iter::once(der).chain(intermediates).find_map(|der| {
        let presented = parse(der).ok()?;
        let trusted = trust.non_issuers().find(|trusted| trusted.subject().as_raw() == presented.issuer().as_raw())?;
        let name = trusted.subject().to_string();
        Some(if is_self_issued(&presented) {
            format!(
                "differs from the trusted one for {name:?}; if it was renewed, put the new one into the trust store"
            )
        } else {
            format!("is issued by {name:?}, whose trusted certificate is not marked as a CA's. {MARK_AS_CA}")
        })
    });
    problem.map_or(error, |problem| refusal(problem).into())
}

/// A certificate of version 1. One with extensions is malformed, and they would not be enforced.
fn version_1<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    let (rest, certificate) = X509CertificateParser::new().with_deep_parse_extensions(false).parse(der).ok()?;
    (rest.is_empty() && certificate.version() == X509Version::V1 && certificate.extensions().is_empty())
        .then_some(certificate)
}

/// The result for a certificate that is in the trust store or has version 1; `None` for any other.
fn verify_without_chain(
    trust: &Trust,
    der: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    peer: Peer,
    now: UnixTime,
) -> Option<Result<(), Error>> {
    if trust.listed.iter().any(|listed| listed == der) {
        return Some(parse(der).and_then(|certificate| verify_use(&certificate, peer, now)));
    }
    let certificate = version_1(der)?;
    Some(verify_issuer(trust, &certificate, intermediates, now).and_then(|()| verify_use(&certificate, peer, now)))
}

/// Checks the validity period and the extended key usage.
fn verify_use(certificate: &X509Certificate<'_>, peer: Peer, now: UnixTime) -> Result<(), Error> {
    let usage = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    let is_allowed = usage.is_none_or(|usage| match peer {
        Peer::Server => usage.value.server_auth,
        Peer::Client => usage.value.client_auth,
    });
    verify_period(certificate, now)?;
    if is_allowed { Ok(()) } else { Err(CertificateError::InvalidPurpose.into()) }
}

fn verify_period(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let (validity, now) = (certificate.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet.into())
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired.into())
    } else {
        Ok(())
    }
}

/// Verifies that a trusted CA signed a version 1 certificate. Longer chains and name constraints are refused.
fn verify_issuer(
    trust: &Trust,
    certificate: &X509Certificate<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Error> {
    let unsupported = || CertificateError::Other(OtherError(Arc::new(webpki::Error::UnsupportedCertVersion)));
    let declared = &certificate.signature_algorithm;
    let parameters = declared.parameters.iter().flat_map(|parameters| parameters.to_der_vec().unwrap_or_default());
    let identifier: Vec<u8> =
        declared.algorithm.to_der_vec().unwrap_or_default().into_iter().chain(parameters).collect();
    let candidates = algorithms().all.iter().filter(|algorithm| *algorithm.signature_alg_id() == *identifier);
    let candidates: Vec<_> = candidates.copied().collect();
    if candidates.is_empty() || *declared != certificate.tbs_certificate.signature {
        let (signature_algorithm_id, supported_algorithms) = (identifier, Vec::new());
        let error =
            CertificateError::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, supported_algorithms };
        return Err(error.into());
    }
    let (signed, signature) = (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
    let mut error = if intermediates.is_empty() { CertificateError::UnknownIssuer } else { unsupported() };
    for root in &trust.roots.roots {
        if DistinguishedName::in_sequence(&root.subject).as_ref() != certificate.issuer().as_raw() {
            continue;
        }
        let key = webpki::spki_for_anchor(root);
        let is_current = |issuer: X509Certificate<'_>| {
            issuer.subject().as_raw() == certificate.issuer().as_raw()
                && issuer.public_key().raw == key.as_ref()
                && verify_period(&issuer, now).is_ok()
        };
        if root.name_constraints.is_some() {
            error = unsupported();
        } else if !is_signed(&key, &candidates, signed, signature) {
            error = CertificateError::BadSignature;
        } else if trust.listed.is_empty() || trust.certificates().any(is_current) {
            return Ok(());
        } else {
            error =
                refusal("is signed by a CA certificate that has expired or is not valid yet; renew that one".into());
        }
    }
    Err(error.into())
}

fn is_signed(
    key: &SubjectPublicKeyInfoDer<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    RawPublicKeyEntity::try_from(key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

fn verify_tls12_signature(
    message: &[u8],
    der: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(certificate) = version_1(der) else {
        return crypto::verify_tls12_signature(message, der, signed, algorithms);
    };
    let key = certificate.public_key().raw.into();
    let mut of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    if of_scheme.any(|(_, algorithms)| is_signed(&key, algorithms, message, signed.signature())) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

fn verify_tls13_signature(
    message: &[u8],
    der: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    match version_1(der) {
        Some(old) => {
            crypto::verify_tls13_signature_with_raw_key(message, &old.public_key().raw.into(), signed, algorithms)
        }
        None => crypto::verify_tls13_signature(message, der, signed, algorithms),
    }
}

/// Checks that a verified certificate is for `host`. The error lists the names that it is for.
fn verify_host(
    trust: &Trust,
    der: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    host: &ServerName<'_>,
) -> Result<(), Error> {
    if ParsedCertificate::try_from(der).and_then(|parsed| verify_server_name(&parsed, host)).is_ok() {
        return Ok(());
    }
    let certificate = parse(der)?;
    let names = certificate.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)?;
    let names = names.map_or(&[][..], |names| &names.value.general_names);
    let mut presented: Vec<String> = names.iter().filter_map(host_name).collect();
    let has_dns_name = names.iter().any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(..)));
    let common_name = certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    if let Some(name) = common_name.filter(|_| !has_dns_name && allows_common_names(trust, intermediates)) {
        if matches!(host, ServerName::DnsName(host) if is_match(name, host.as_ref())) {
            return Ok(());
        }
        presented.push(format!("CN={}", name.escape_debug()));
    }
    Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into())
}

fn host_name(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.escape_debug().to_string()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(std::net::IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(Into::into)).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

/// Public CAs vouch only for alternative names, and webpki does not apply name constraints to a common name.
fn allows_common_names(trust: &Trust, intermediates: &[CertificateDer<'_>]) -> bool {
    let is_unconstrained = |der| parse(der).is_ok_and(|issuer| matches!(issuer.name_constraints(), Ok(None)));
    !trust.listed.is_empty()
        && trust.roots.roots.iter().all(|root| root.name_constraints.is_none())
        && intermediates.iter().all(is_unconstrained)
}

/// A wildcard stands for the first label of a name that has at least three.
fn is_match(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, of_host))) => domain.contains('.') && domain.eq_ignore_ascii_case(of_host),
        _ => pattern.eq_ignore_ascii_case(host),
    }
}
