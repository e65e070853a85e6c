//! PKCS#12 stores (RFC 7292) and encrypted PKCS#8 keys (RFC 5958).

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use pkcs8::ObjectIdentifier;
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{self, Encode, Tag, TagNumber};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::ErrorKind;

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const SHROUDED_KEY_BAG: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");
const SCRYPT: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.11591.4.11");

/// The decrypted content of a binary store.
pub(crate) struct Entries {
    pub(crate) keys: Vec<PrivateKeyDer<'static>>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// The certificates that count when the store is used as a trust store.
    pub(crate) trusted: Vec<CertificateDer<'static>>,
}

/// Opens a PKCS#12 store, or a single binary certificate. Errors name `password_setting`.
pub(crate) fn open(
    content: &[u8],
    password: Option<&str>,
    password_setting: &'static str,
) -> Result<Entries, ErrorKind> {
    if x509_parser::parse_x509_certificate(content).is_ok() {
        let certificates = vec![CertificateDer::from(content.to_vec())];
        return Ok(Entries { keys: Vec::new(), trusted: certificates.clone(), certificates });
    }
    let archive = decrypt(content, password).map_err(|error| match error {
        Error::MacError(_) | Error::Pkcs5Error(_) | Error::UnpadError => password_error(password, password_setting),
        Error::UnsupportedEncryptionScheme | Error::UnsupportedMacAlgorithm | Error::InvalidParameters => {
            unsupported("export the store again with the defaults of `openssl pkcs12 -export` or `keytool`")
        }
        _ => ErrorKind::Invalid("the content is not a complete PKCS#12 store; expected PEM or PKCS#12".to_owned()),
    })?;
    // Like Java, trust a key's own certificate but not its issuers, unless they were imported as trusted entries.
    let trusted =
        archive.certs.iter().filter(|bag| archive.keys.is_empty() || bag.trusted || bag.local_key_id.is_some());
    Ok(Entries {
        trusted: trusted.map(|bag| bag.cert.as_der().to_vec().into()).collect(),
        keys: archive.keys.iter().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())).collect(),
        certificates: archive.certs.iter().map(|bag| bag.cert.as_der().to_vec().into()).collect(),
    })
}

/// Decrypts an `EncryptedPrivateKeyInfo`.
///
/// Keys for Kafka are often encrypted with PKCS#12's own scheme (`openssl pkcs8 -v1 PBE-SHA1-3DES`), because older
/// Java versions read no other. Only the PKCS#12 library implements it, and that library also limits the work that
/// key derivation may demand. The key is therefore decrypted as the only entry of a store.
pub(crate) fn decrypt_key(encrypted: &[u8], password: Option<&str>) -> Result<PrivateKeyDer<'static>, ErrorKind> {
    let failed = || password_error(password, "ssl.key.password");
    let store = store_with_key(encrypted).map_err(|_| failed())?;
    let archive = decrypt(&store, password).map_err(|error| match error {
        Error::UnsupportedEncryptionScheme | Error::InvalidParameters => {
            unsupported("convert the key with `openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD.key -out NEW.key`")
        }
        _ => failed(),
    })?;
    let bag = archive.keys.first().ok_or_else(failed)?;
    Ok(PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into()))
}

/// Refuses scrypt, whose parameters may demand a gigabyte of memory. Java does not read it either.
fn decrypt(store: &[u8], password: Option<&str>) -> Result<Pkcs12Archive, Error> {
    if store.windows(SCRYPT.as_bytes().len()).any(|bytes| bytes == SCRYPT.as_bytes()) {
        return Err(Error::UnsupportedEncryptionScheme);
    }
    Pkcs12Archive::from_pkcs12(store, password.unwrap_or_default())
}

/// A PKCS#12 store without a MAC that holds one encrypted key.
fn store_with_key(encrypted: &[u8]) -> der::Result<Vec<u8>> {
    let encode = |tag, content: &[u8]| AnyRef::new(tag, content)?.to_der();
    let typed = |kind: ObjectIdentifier, value: &[u8]| {
        let explicit = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
        encode(Tag::Sequence, &[kind.to_der()?, encode(explicit, value)?].concat())
    };
    let data_with = |entry: &[u8]| typed(DATA, &encode(Tag::OctetString, &encode(Tag::Sequence, entry)?)?);
    let authenticated_safe = data_with(&data_with(&typed(SHROUDED_KEY_BAG, encrypted)?)?)?;
    let version = 3u8.to_der()?;
    encode(Tag::Sequence, &[version, authenticated_safe].concat())
}

fn password_error(password: Option<&str>, setting: &'static str) -> ErrorKind {
    if password.is_some() { ErrorKind::WrongPassword(setting) } else { ErrorKind::PasswordMissing(setting) }
}

fn unsupported(fix: &str) -> ErrorKind {
    ErrorKind::Invalid(format!("the encryption algorithm or its iteration count is not supported; {fix}"))
}
