//! The SCRAM mechanisms (RFC 5802, RFC 7677): their messages and their keys.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;

use super::credentials::CredentialRecord;

/// Kafka's range for the iteration count.
pub(crate) const ITERATIONS_MIN: i32 = 4_096;
pub(crate) const ITERATIONS_MAX: i32 = 16_384;
/// The longest first message. It is kept until the second one arrives.
const MESSAGE_BYTES_MAX: usize = 2_048;
const MALFORMED: &str = "the message is malformed";

/// A SCRAM mechanism, with its code in Kafka's protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ScramMechanism {
    Sha256 = 1,
    Sha512 = 2,
}

impl ScramMechanism {
    pub(crate) const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub(crate) fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| *mechanism as i8 == code)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    fn sign(self, key: &[u8], message: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), message)
    }

    fn hash(self, bytes: &[u8]) -> digest::Digest {
        digest::digest(self.algorithms().0.digest_algorithm(), bytes)
    }

    /// The credential for a password that the client has salted.
    pub(crate) fn credential(self, salted_password: &[u8], salt: &[u8], iterations: i32) -> CredentialRecord {
        CredentialRecord {
            salt: Bytes::copy_from_slice(salt),
            stored_key: Bytes::copy_from_slice(self.hash(self.sign(salted_password, b"Client Key").as_ref()).as_ref()),
            server_key: Bytes::copy_from_slice(self.sign(salted_password, b"Server Key").as_ref()),
            iterations,
        }
    }

    /// The credential for a password. This takes milliseconds.
    pub(super) fn derive(self, password: &str, salt: &[u8], iterations: i32) -> CredentialRecord {
        let (hmac, pbkdf2) = self.algorithms();
        let mut salted = vec![0; hmac.digest_algorithm().output_len()];
        let rounds = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(pbkdf2, rounds, salt, password.as_bytes(), &mut salted);
        self.credential(&salted, salt, iterations)
    }

    /// Whether a credential was derived from `password`. This takes milliseconds.
    pub(super) fn verify(self, credential: &CredentialRecord, password: &str) -> bool {
        self.derive(password, &credential.salt, credential.iterations).stored_key.ct_eq(&credential.stored_key).into()
    }
}

/// The client's first message.
pub(crate) struct ClientFirst<'a> {
    pub(crate) user: String,
    /// The GS2 header, which the final message repeats.
    header: &'a str,
    /// The rest of the message.
    bare: &'a str,
    nonce: &'a str,
}

impl<'a> ClientFirst<'a> {
    pub(crate) fn parse(message: &'a [u8]) -> Result<Self, &'static str> {
        let text = str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX).ok_or(MALFORMED)?;
        let rest = text.strip_prefix("n,").or_else(|| text.strip_prefix("y,")).ok_or(MALFORMED)?;
        let (authorization_id, bare) = rest.split_once(',').ok_or(MALFORMED)?;
        let mut attributes = bare.split(',');
        let user = attributes.next().and_then(|user| unescape(user.strip_prefix("n=")?)).ok_or(MALFORMED)?;
        let nonce = attributes.next().and_then(|nonce| nonce.strip_prefix("r="));
        let is_printable = |nonce: &&str| !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic());
        let nonce = nonce.filter(is_printable).ok_or(MALFORMED)?;
        if !authorization_id.is_empty()
            && authorization_id.strip_prefix("a=").and_then(unescape).as_ref() != Some(&user)
        {
            return Err("the authorization id differs from the user name");
        }
        if attributes.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err("delegation tokens are not supported");
        }
        Ok(Self { user, header: &text[..text.len() - bare.len()], bare, nonce })
    }

    /// Returns the server's first message, and the state for the client's final one.
    pub(crate) fn challenge(self, mechanism: ScramMechanism, credential: CredentialRecord) -> (Bytes, Challenged) {
        let nonce = format!("{}{}", self.nonce, URL_SAFE_NO_PAD.encode(rand::random::<[u8; 24]>()));
        let challenge = format!("r={nonce},s={},i={}", STANDARD.encode(&credential.salt), credential.iterations);
        let (binding, transcript) = (STANDARD.encode(self.header), format!("{},{challenge}", self.bare));
        let (user, client_nonce_length) = (self.user, self.nonce.len());
        (challenge.into(), Challenged { user, mechanism, credential, binding, nonce, client_nonce_length, transcript })
    }
}

/// Decodes a `saslname`, in which `=2C` is a comma and `=3D` an equals sign.
fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut decoded = parts.next()?.to_owned();
    for part in parts {
        decoded.push(if part.starts_with("2C") { ',' } else { part.starts_with("3D").then_some('=')? });
        decoded.push_str(&part[2..]);
    }
    (!decoded.is_empty() && !decoded.contains('\0')).then_some(decoded)
}

/// An exchange that waits for the client's proof.
pub(crate) struct Challenged {
    pub(super) user: String,
    mechanism: ScramMechanism,
    credential: CredentialRecord,
    binding: String,
    nonce: String,
    /// The length of the client's part of `nonce`.
    client_nonce_length: usize,
    /// The first two messages, which the proof covers.
    transcript: String,
}

impl Challenged {
    /// Verifies the client's final message, and returns the server's. `None` means that the proof is wrong.
    pub(crate) fn verify(&self, message: &[u8]) -> Result<Option<Bytes>, &'static str> {
        let (covered, proof) =
            str::from_utf8(message).ok().and_then(|text| text.rsplit_once(",p=")).ok_or(MALFORMED)?;
        let proof = STANDARD.decode(proof).map_err(|_| MALFORMED)?;
        let mut attributes = covered.split(',');
        if attributes.next().and_then(|binding| binding.strip_prefix("c=")) != Some(&self.binding) {
            return Err("the channel binding differs from the first message");
        }
        match attributes.next().and_then(|nonce| nonce.strip_prefix("r=")) {
            Some(nonce) if nonce == self.nonce => {}
            // librdkafka before 2.6.1 repeats its own nonce in front. The proof still covers the broker's.
            Some(nonce) if nonce.strip_suffix(&self.nonce) == Some(&self.nonce[..self.client_nonce_length]) => {}
            _ => return Err("the nonce is not the one that the broker sent"),
        }
        let signed = format!("{},{covered}", self.transcript);
        let signature = self.mechanism.sign(&self.credential.stored_key, signed.as_bytes());
        if proof.len() != signature.as_ref().len() {
            return Err(MALFORMED);
        }
        let client_key: Vec<u8> = proof.iter().zip(signature.as_ref()).map(|(left, right)| left ^ right).collect();
        let is_valid: bool = self.mechanism.hash(&client_key).as_ref().ct_eq(&self.credential.stored_key).into();
        let server_signature = self.mechanism.sign(&self.credential.server_key, signed.as_bytes());
        Ok(is_valid.then(|| format!("v={}", STANDARD.encode(server_signature)).into()))
    }
}
