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

mod certificate;
mod error;
mod key_store;
mod pem;
mod pkcs12;
mod protocols;
mod server;
mod source;
mod trust_store;

pub use certificate::CertificateInfo;
pub use error::{ErrorKind, TlsError};
pub use key_store::{Identity, KeyStore};
pub use protocols::Protocols;
pub use server::{ClientAuth, ReloadingServerConfig, ServerSettings};
pub use source::Source;
pub use trust_store::TrustStore;

#[cfg(test)]
mod tests;
