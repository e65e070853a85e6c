//! What SCRAM is bound to (RFC 5929, `tls-server-end-point`): whoever stands between with a certificate of their own has a
//! proof that no server takes.

use rustls::pki_types::CertificateDer;

/// The hash of a certificate by that of its own signature, where MD5 and SHA-1 count as SHA-256 (RFC 5929, 4.1); None
/// for signatures that have none, such as Ed25519.
pub(crate) fn end_point(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    let (_, certificate_fields) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let signature = certificate_fields.signature_algorithm.algorithm.to_id_string();
    let algorithm = match signature.as_str() {
        // RSA with MD5, SHA-1 and SHA-256; ECDSA with SHA-1 and SHA-256 (RFC 8017, A.2.4; RFC 5758, 3.2).
        "1.2.840.113549.1.1.4"
        | "1.2.840.113549.1.1.5"
        | "1.2.840.113549.1.1.11"
        | "1.2.840.10045.4.1"
        | "1.2.840.10045.4.3.2" => &ring::digest::SHA256,
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &ring::digest::SHA384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &ring::digest::SHA512,
        _ => return None,
    };
    Some(ring::digest::digest(algorithm, certificate).as_ref().to_vec())
}

#[cfg(test)]
mod tests;
