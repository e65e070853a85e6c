//! Names the key types that the TLS library lacks, and the commands that replace such a key.

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::public_key::PublicKey;

use crate::ErrorKind;

const RSA: &str = "1.2.840.113549.1.1.1";
const ELLIPTIC_CURVE: &str = "1.2.840.10045.2.1";
const RSA_BITS_MIN: usize = 2_048;
/// The largest RSA keys that sign, and that verify.
const SIGNING_BITS_MAX: usize = 4_096;
pub(crate) const VERIFYING_BITS_MAX: usize = 8_192;

/// The type of a certificate's key, if it is not supported.
pub(crate) fn unsupported_key(certificate: &X509Certificate<'_>, rsa_bits_max: usize) -> Option<String> {
    let key = certificate.public_key();
    let curve = key.algorithm.parameters.as_ref().and_then(|curve| Some(curve.as_oid().ok()?.to_id_string()));
    let algorithm = key.algorithm.algorithm.to_id_string();
    let name = match (algorithm.as_str(), curve.as_deref()) {
        (RSA, _) => {
            let Ok(PublicKey::RSA(rsa)) = key.parsed() else { return Some("malformed RSA".to_owned()) };
            let bits = 8 * rsa.modulus.iter().skip_while(|byte| **byte == 0).count();
            return (!(RSA_BITS_MIN..=rsa_bits_max).contains(&bits)).then(|| format!("RSA with {bits} bits"));
        }
        // P-256, P-384 and Ed25519.
        (ELLIPTIC_CURVE, Some("1.2.840.10045.3.1.7" | "1.3.132.0.34")) | ("1.3.101.112", _) => return None,
        (ELLIPTIC_CURVE, Some("1.3.132.0.35")) => "ECDSA with P-521",
        (ELLIPTIC_CURVE, Some("1.3.132.0.10")) => "ECDSA with secp256k1",
        (ELLIPTIC_CURVE, Some(other)) => return Some(format!("ECDSA with the curve {other}")),
        (ELLIPTIC_CURVE, None) => "ECDSA with explicit curve parameters",
        ("1.2.840.10040.4.1", _) => "DSA",
        ("1.2.840.113549.1.1.10", _) => "RSA-PSS",
        ("1.3.101.113", _) => "Ed448",
        (other, _) => other,
    };
    Some(name.to_owned())
}

/// The error for a private key that cannot sign. Its certificate, which is among `certificates`, names its type.
pub(crate) fn unusable_private_key(certificates: &[CertificateDer<'_>]) -> ErrorKind {
    let mut parsed = certificates.iter().filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    let problem = match parsed.find_map(|(_, certificate)| unsupported_key(&certificate, SIGNING_BITS_MAX)) {
        Some(name) => format!("the key's type, {name}, is not supported"),
        None => "the private key is corrupt or of an unsupported type".to_owned(),
    };
    ErrorKind::Invalid(format!(
        "{problem}; use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519. Create a key and a signing \
         request with `openssl req -newkey rsa:3072 -nodes -keyout NEW.key -out NEW.csr`, and have your CA sign it"
    ))
}
