//! Certificates and private keys in PEM text.
//!
//! Line breaks are optional, because a value continued over several lines of a properties file has none.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::{ErrorKind, pkcs12};

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// The text between a BEGIN line and its END line.
struct Section<'a> {
    label: &'a str,
    body: &'a str,
}

impl Section<'_> {
    fn decode(&self) -> Result<Vec<u8>, ErrorKind> {
        // Environment files and JSON often carry line breaks as a backslash and a letter.
        let body = self.body.replace("\\r", "").replace("\\n", "");
        let base64: String = body.split(|c: char| c.is_whitespace() || c == '\\').collect();
        // rustls decodes in constant time, but only under labels that it knows.
        let canonical = format!("{BEGIN}CERTIFICATE{DASHES}\n{base64}\n-----END CERTIFICATE{DASHES}\n");
        match CertificateDer::from_pem_slice(canonical.as_bytes()) {
            Ok(der) => Ok(der.to_vec()),
            Err(_) => Err(ErrorKind::Invalid("a PEM section is not valid base64; the content is corrupt".to_owned())),
        }
    }
}

/// PEM is ASCII, so dropping zero bytes also reads the UTF-16 that PowerShell's redirection writes.
fn text(content: &[u8]) -> String {
    content.iter().filter(|byte| **byte != 0).copied().map(char::from).collect()
}

fn sections(mut text: &str) -> Result<Vec<Section<'_>>, ErrorKind> {
    let incomplete = || ErrorKind::Invalid("a PEM section has no matching END line; it is incomplete".to_owned());
    let mut sections = Vec::new();
    while let Some((_, rest)) = text.split_once(BEGIN) {
        let (label, rest) = rest.split_once(DASHES).ok_or_else(incomplete)?;
        let (body, rest) = rest.split_once(DASHES).ok_or_else(incomplete)?;
        let end = rest.strip_prefix("END ").and_then(|rest| rest.strip_prefix(label)?.strip_prefix(DASHES));
        text = end.ok_or_else(incomplete)?;
        sections.push(Section { label, body });
    }
    Ok(sections)
}

/// The certificates in the order of the text. Other sections, and text outside of sections, are ignored.
pub(crate) fn certificates(content: &[u8]) -> Result<Vec<CertificateDer<'static>>, ErrorKind> {
    let text = text(content);
    let sections = sections(&text)?;
    let certificates = sections.iter().filter(|section| section.label == "CERTIFICATE");
    certificates.map(|section| section.decode().map(CertificateDer::from)).collect()
}

/// The first private key: PKCS#8, encrypted PKCS#8, PKCS#1 or SEC 1.
pub(crate) fn private_key(content: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, ErrorKind> {
    let text = text(content);
    for section in sections(&text)? {
        return match section.label {
            "RSA PRIVATE KEY" | "EC PRIVATE KEY" if section.body.contains("Proc-Type:") => Err(ErrorKind::Invalid(
                "the key is encrypted in OpenSSL's legacy format; convert it with \
                 `openssl pkcs8 -topk8 -in OLD.key -out NEW.key`"
                    .to_owned(),
            )),
            "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(section.decode()?.into())),
            "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(section.decode()?.into())),
            "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(section.decode()?.into())),
            // It is refused with the other unsupported key types.
            "DSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(Vec::new().into())),
            "ENCRYPTED PRIVATE KEY" => pkcs12::decrypt_key(&section.decode()?, password),
            _ => continue,
        };
    }
    Err(ErrorKind::NoPrivateKey)
}
