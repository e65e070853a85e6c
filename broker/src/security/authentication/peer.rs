//! TLS between the members of a replica set. It encrypts; the members authenticate each other with the set's secret.

use std::sync::Arc;

use pillion_tls::{
    ClientAuth, ClientSettings, Protocols, ReloadingClientConfig, ReloadingServerConfig, TlsError, TrustSource,
};

use super::SecurityConfigError;
use super::listener::{TlsSettings, key_store, trust_store};
use crate::config::BrokerConfig;
use crate::config::cluster::PEER_LISTENER;

/// Both sides of a member's TLS connections.
pub(crate) struct PeerTls {
    pub(crate) server: ReloadingServerConfig,
    pub(crate) client: Arc<ReloadingClientConfig>,
}

impl PeerTls {
    /// Returns `None` unless `cluster.security.protocol` is SSL. Blocks.
    pub(crate) fn load(config: &BrokerConfig) -> Result<Option<Self>, SecurityConfigError> {
        let Some(client) = Self::load_client(config)? else { return Ok(None) };
        let settings = config.authentication.of_listener(PEER_LISTENER);
        let key_store = key_store(&settings)?.ok_or_else(|| missing("ssl.keystore.location"))?;
        Ok(Some(Self { server: TlsSettings::load(&settings, key_store, ClientAuth::None)?.server, client }))
    }

    /// The connecting side alone, which needs no key store. Blocks.
    pub(crate) fn load_client(
        config: &BrokerConfig,
    ) -> Result<Option<Arc<ReloadingClientConfig>>, SecurityConfigError> {
        if !config.cluster.uses_tls {
            return Ok(None);
        }
        let settings = config.authentication.of_listener(PEER_LISTENER);
        let trust = TrustSource::Store(trust_store(&settings)?.ok_or_else(|| missing("ssl.truststore.location"))?);
        let text = |name| settings.get(name).unwrap_or_default();
        let protocols = Protocols::parse(text("ssl.enabled.protocols"), text("ssl.cipher.suites"))?;
        let settings = ClientSettings { trust, key_store: None, checks_host_name: true, protocols };
        Ok(Some(Arc::new(ReloadingClientConfig::load(settings)?)))
    }

    /// Reads the key store and the trust store again, and returns whether either has changed. Blocks.
    pub(crate) fn reload_if_changed(&self) -> Result<bool, TlsError> {
        let (server, client) = (self.server.reload_if_changed(), self.client.reload_if_changed());
        Ok(server? | client?)
    }
}

fn missing(key: &str) -> SecurityConfigError {
    SecurityConfigError::new("cluster.security.protocol=SSL", format!("set {key} or listener.name.cluster.{key}"))
}
