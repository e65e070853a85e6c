//! TLS between the members of a replica set. It only encrypts, and so needs no CA: each side then proves that it has the
//! set's secret, and that proof is valid for this session alone.

use std::sync::Arc;

use rustls::{ClientConfig, ServerConfig};

use super::SecurityConfigError;

/// Both sides of a member's TLS connections.
pub(crate) struct PeerTls {
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) client: Arc<ClientConfig>,
}

impl PeerTls {
    /// Generates a key for this process.
    pub(crate) fn new() -> Result<Self, SecurityConfigError> {
        let generate =
            || Ok(Self { server: pillion_tls::server_with_new_key()?, client: pillion_tls::unverifying_client()? });
        generate().map_err(|error: Box<dyn std::error::Error + Send + Sync>| {
            SecurityConfigError::new("cluster.listener", format!("cannot set up TLS: {error}"))
        })
    }
}
