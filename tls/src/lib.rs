//! Key stores, trust stores, and TLS server configurations that follow certificate rotation.
//!
//! ```text
//! Source (file or text) → KeyStore, TrustStore → Identity, RootCertStore
//!                         ServerSettings       → ReloadingServerConfig → rustls::ServerConfig
//! ```
//! A store is PEM or PKCS#12. The format is detected from the content, never from the file name.
//! Loading reads files and derives keys from passwords, so it must not run on an event loop.
//!
//! **Invariant:** no password or private key appears in debug output, a log or an error.

mod algorithms;
mod certificate;
mod client;
mod error;
mod expiry;
mod key_store;
mod pem;
mod pkcs12;
mod protocols;
mod provider;
mod reloading;
mod server;
mod source;
mod trust;
mod trust_store;
mod unverified;
mod verifier;

pub use certificate::CertificateInfo;
pub use client::{ClientSettings, ReloadingClientConfig, TrustSource};
pub use error::{ErrorKind, TlsError};
pub use expiry::{Expiring, Store, expiring};
pub use key_store::{Identity, KeyStore, identity};
pub use protocols::Protocols;
pub use provider::crypto_provider;
pub use server::{ClientAuth, ReloadingServerConfig, ServerSettings};
pub use source::Source;
pub use trust::Trust;
pub use trust_store::TrustStore;
pub use unverified::{server_with_new_key, unverifying_client};
pub use verifier::Verifier;

#[cfg(test)]
mod tests;
