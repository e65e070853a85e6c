//! The subject and the validity period of an X.509 certificate.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::time::ASN1Time;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use crate::ErrorKind;

/// The attribute types that RFC 2253 has keywords for.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The subject and validity period of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    subject: String,
    issuer: String,
    not_before: ASN1Time,
    not_after: ASN1Time,
}

impl CertificateInfo {
    /// Parses a DER certificate without verifying it. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        Some(Self {
            subject: distinguished_name(certificate.subject())?,
            issuer: distinguished_name(certificate.issuer())?,
            not_before: certificate.validity().not_before,
            not_after: certificate.validity().not_after,
        })
    }

    /// The subject in RFC 2253 form, as Java's `X500Principal.getName()` prints it: `CN=alice,OU=shop,O=Example`.
    #[must_use]
    pub fn subject(&self) -> &str {
        &self.subject
    }

    /// The issuer, in the same form as the subject.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// The end of the validity period.
    #[must_use]
    pub fn expires_at(&self) -> SystemTime {
        system_time(self.not_after)
    }

    pub(crate) fn check_validity(&self, now: SystemTime) -> Result<(), ErrorKind> {
        let subject = self.subject.escape_debug().to_string();
        if now > self.expires_at() {
            Err(ErrorKind::Expired { subject, date: self.not_after.to_string() })
        } else if now < system_time(self.not_before) {
            Err(ErrorKind::NotYetValid { subject, date: self.not_before.to_string() })
        } else {
            Ok(())
        }
    }
}

fn system_time(time: ASN1Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}

fn distinguished_name(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.iter() {
        parts.push(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let Some((keyword, value)) = keyword.zip(text(attribute.attr_value())) {
        return Some(format!("{keyword}={}", escape(&value)));
    }
    Some(format!("{}=#{}", keyword.unwrap_or(&oid), hex::encode(attribute.attr_value().to_der_vec().ok()?)))
}

/// Decodes a string value. Invalid text is not repaired, so that two different names never become equal.
fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String => String::from_utf8(value.data.to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::T61String | Tag::GeneralString => {
            Some(value.data.iter().copied().map(char::from).collect())
        }
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks::<2>() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

fn escape(value: &str) -> String {
    let padding = [' ', '\r'];
    let inner = value.len() - value.trim_start_matches(padding).len()..value.trim_end_matches(padding).len();
    let mut escaped = String::with_capacity(value.len());
    for (at, character) in value.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
