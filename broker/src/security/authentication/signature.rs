//! The public keys of a key set (RFC 7518, RFC 8037), and the libraries that verify each algorithm's signatures.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use p521::ecdsa::signature::Verifier;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

#[derive(Clone)]
pub(super) enum Key {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// A key with the name of its only algorithm.
    Curve(&'static str, UnparsedPublicKey<Vec<u8>>),
    /// The key of ES512, whose curve ring lacks.
    P521(Box<p521::ecdsa::VerifyingKey>),
}

impl Key {
    /// Returns `None` for a symmetric key, a malformed one, and one of an unknown type.
    pub(super) fn of_jwk(jwk: &Value) -> Option<Self> {
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(jwk[name].as_str()?).ok();
        // Providers differ in whether a number has leading zeros.
        let number = |name: &str| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
        let point = |size: usize| {
            let padded = |name| number(name).and_then(|it| Some([vec![0; size.checked_sub(it.len())?], it].concat()));
            Some([vec![4], padded("x")?, padded("y")?].concat())
        };
        let curve = |name, algorithm: &'static dyn VerificationAlgorithm, key| {
            Self::Curve(name, UnparsedPublicKey::new(algorithm, key))
        };
        Some(match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => Self::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? }),
            ("EC", Some("P-256")) => curve("ES256", &signature::ECDSA_P256_SHA256_FIXED, point(32)?),
            ("EC", Some("P-384")) => curve("ES384", &signature::ECDSA_P384_SHA384_FIXED, point(48)?),
            ("EC", Some("P-521")) => Self::P521(p521::ecdsa::VerifyingKey::from_sec1_bytes(&point(66)?).ok()?.into()),
            ("OKP", Some("Ed25519")) => curve("EdDSA", &signature::ED25519, bytes("x")?),
            _ => return None,
        })
    }

    /// Whether signatures of an algorithm are made with a key of this type.
    pub(super) fn supports(&self, algorithm: &str) -> bool {
        match self {
            Self::Rsa(_) => rsa(algorithm).is_some(),
            Self::Curve(name, _) => *name == algorithm,
            Self::P521(_) => algorithm == "ES512",
        }
    }

    pub(super) fn verifies(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        self.supports(algorithm)
            && match self {
                Self::Rsa(key) => rsa(algorithm).is_some_and(|scheme| key.verify(scheme, message, signature).is_ok()),
                Self::Curve(_, key) => key.verify(message, signature).is_ok(),
                Self::P521(key) => p521::ecdsa::Signature::from_slice(signature)
                    .is_ok_and(|parsed| key.verify(message, &parsed).is_ok()),
            }
    }
}

fn rsa(algorithm: &str) -> Option<&'static RsaParameters> {
    match algorithm {
        "RS256" => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => Some(&signature::RSA_PSS_2048_8192_SHA256),
        "PS384" => Some(&signature::RSA_PSS_2048_8192_SHA384),
        "PS512" => Some(&signature::RSA_PSS_2048_8192_SHA512),
        _ => None,
    }
}
