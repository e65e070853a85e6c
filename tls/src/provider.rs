//! The cryptography of every TLS connection.

use rustls::crypto::CryptoProvider;

/// The algorithms of ring, which pillion also uses outside TLS. They include no post-quantum key exchange.
#[expect(deprecated, reason = "the successor, aws-lc, would be a second cryptography library in the binary")]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
