//! Describes TLS errors for people. rustls prints most of them as the names of its enum variants.

use std::error::Error;
use std::{fmt, io};

use rustls::CertificateError;

use crate::causes;

const REISSUE: &str = "`openssl x509 -req -in REQUEST.csr -CA ca.pem -CAkey ca.key -sha256 -days 365 -extfile FILE`";
/// The most names of a certificate that are listed.
const NAMES_MAX: usize = 5;

/// A TLS error whose message is a plain sentence, with the fix if there is one.
#[derive(Debug, Clone)]
pub struct TlsFailure(pub rustls::Error);

impl TlsFailure {
    /// The TLS error among the causes of `error`.
    pub fn find(error: &(dyn Error + 'static)) -> Option<Self> {
        causes::chain(error).find_map(|cause| {
            // The source of an I/O error skips the error that it wraps.
            if let Some(wrapped) = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
                return Self::find(wrapped);
            }
            cause.downcast_ref::<Self>().cloned().or_else(|| cause.downcast_ref().cloned().map(Self))
        })
    }

    /// `error` with the message of its [`TlsFailure`], if it has one.
    #[must_use]
    pub fn explain(error: io::Error) -> io::Error {
        Self::find(&error).map(|failure| io::Error::new(error.kind(), failure)).unwrap_or(error)
    }

    /// Whether no trusted certificate vouches for the peer's.
    #[must_use]
    pub fn is_untrusted(&self) -> bool {
        matches!(&self.0, rustls::Error::InvalidCertificate(error) if is_untrusted(error))
    }
}

impl Error for TlsFailure {}

impl fmt::Display for TlsFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use rustls::Error::*;
        match &self.0 {
            InvalidCertificate(error) => write!(f, "the peer's certificate {}", certificate_problem(error)),
            NoCertificatesPresented => f.write_str("the peer sent no certificate"),
            AlertReceived(alert) => write!(f, "the peer sent the alert \"{}\"", words(alert)),
            PeerIncompatible(reason) => write!(
                f,
                "the peer supports none of the enabled TLS versions, cipher suites or key types ({})",
                words(reason)
            ),
            PeerMisbehaved(reason) => write!(f, "the peer violated the TLS protocol ({})", words(reason)),
            InvalidMessage(reason) => write!(f, "the peer sent a message that is not valid TLS ({})", words(reason)),
            InconsistentKeys(_) => f.write_str("the private key does not match the certificate"),
            General(message) => f.write_str(message),
            other => f.write_str(&words(other)),
        }
    }
}

fn is_untrusted(error: &CertificateError) -> bool {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => true,
        // webpki reports this for a self-signed certificate of `openssl req -x509`.
        CertificateError::Other(other) => words(&other.0) == "ca used as end entity",
        _ => false,
    }
}

fn certificate_problem(error: &CertificateError) -> String {
    use CertificateError::*;
    match error {
        BadSignature => "has a signature that the trusted certificate of its issuer does not verify".to_owned(),
        _ if is_untrusted(error) => "is neither trusted itself nor signed by a trusted CA certificate".to_owned(),
        Expired | ExpiredContext { .. } => "has expired; renew it".to_owned(),
        NotValidYet | NotValidYetContext { .. } => "is not valid yet; check the clocks".to_owned(),
        NotValidForNameContext { expected, presented } => {
            // webpki wraps each name, as in `DnsName("a")`.
            let names = presented.iter().take(NAMES_MAX).map(|name| {
                let inner = name.strip_suffix(')').and_then(|name| name.split_once('('));
                inner.map_or(name.as_str(), |(_, name)| name.trim_matches('"'))
            });
            let names = if presented.is_empty() { "no host name".to_owned() } else { Vec::from_iter(names).join(", ") };
            format!("is not valid for {}; it lists {names}", expected.to_str())
        }
        InvalidPurpose | InvalidPurposeContext { .. } => format!(
            "has an extended key usage that does not allow this role. Reissue it with {REISSUE}, where FILE has the \
             line extendedKeyUsage=serverAuth,clientAuth"
        ),
        UnsupportedSignatureAlgorithmContext { .. } | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            format!(
                "uses an unsupported algorithm, such as SHA-1, DSA or P-521. Use RSA, P-256, P-384 or Ed25519 keys, and \
             reissue it with {REISSUE}"
            )
        }
        // Pillion's own verifier describes its refusals.
        Other(other) if other.0.is::<io::Error>() => other.0.to_string(),
        Other(other) if words(&other.0) == "unsupported cert version" => format!(
            "has X.509 version 1, which is not supported here. Reissue it with {REISSUE}, where FILE has the line \
             subjectAltName=DNS:HOST"
        ),
        Other(other) => format!("is not valid ({})", words(&other.0)),
        other => format!("is not valid ({})", words(other)),
    }
}

/// The name of an enum variant in lower-case words, without its fields.
fn words(variant: &impl fmt::Debug) -> String {
    let (mut words, mut is_in_word) = (String::new(), false);
    for character in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if is_in_word && character.is_ascii_uppercase() {
            words.push(' ');
        }
        is_in_word = !character.is_ascii_uppercase();
        words.push(character.to_ascii_lowercase());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrapped_error_is_found_and_described_without_the_names_of_variants() {
        let presented = vec![r#"DnsName("a")"#.to_owned(), "IpAddress(::1)".to_owned(), "CN=c".to_owned()];
        let name = CertificateError::NotValidForNameContext { expected: "b".try_into().unwrap(), presented };
        for (error, expected) in [
            (rustls::Error::AlertReceived(rustls::AlertDescription::UnknownCA), "alert \"unknown ca\""),
            (rustls::PeerIncompatible::NoCipherSuitesInCommon.into(), "(no cipher suites in common)"),
            (CertificateError::BadEncoding.into(), "is not valid (bad encoding)"),
            (name.into(), "is not valid for b; it lists a, ::1, CN=c"),
        ] {
            let text = TlsFailure::explain(io::Error::other(io::Error::other(error))).to_string();
            assert!(text.ends_with(expected), "{text}");
        }
    }
}
