//! TLS for peers that authenticate each other afterwards, with a proof that covers the session's exported key.

use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ServerConfig};

use crate::protocols::Protocols;
use crate::verifier::Verifier;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A server with a new key, which exists only in memory.
///
/// # Errors
/// If the system has no random numbers.
pub fn server_with_new_key() -> Result<Arc<ServerConfig>> {
    let generated = rcgen::generate_simple_self_signed(["pillion".to_owned()])?;
    let key = PrivateKeyDer::try_from(generated.signing_key.serialize_der())?;
    let builder = Protocols::default().builder(ServerConfig::builder_with_provider)?.with_no_client_auth();
    Ok(Arc::new(builder.with_single_cert(vec![generated.cert.der().clone()], key)?))
}

/// A client that accepts any certificate.
///
/// # Errors
/// If the default protocols cannot be used.
pub fn unverifying_client() -> Result<Arc<ClientConfig>> {
    let builder = Protocols::default().builder(ClientConfig::builder_with_provider)?;
    Ok(Arc::new(Verifier::accepting_any_certificate().install(builder).with_no_client_auth()))
}
