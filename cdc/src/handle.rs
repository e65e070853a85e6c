//! A connector as its tasks and its observers share it.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use tokio::sync::Notify;

use crate::config::ConnectorConfig;
use crate::postgres::Leadership;
use crate::status::Status;

/// A connector for outbox tables or, with `capture=tables`, for ordinary tables. It dereferences to its settings.
///
/// Clones share the status, so keep one to observe a connector that runs.
#[derive(Debug, Clone)]
pub struct Connector {
    /// Its settings.
    pub config: ConnectorConfig,
    /// Its current state and its counters.
    pub status: Status,
    /// Set while it runs in the leader of a replica set.
    pub(crate) leadership: Option<Leadership>,
    /// Notified when a lock has kept its tables from getting their [safeguards](crate::setup::safeguards).
    pub(crate) safeguards_blocked: Arc<Notify>,
}

impl Connector {
    /// A connector that has not run yet.
    pub fn new(config: ConnectorConfig) -> Self {
        Self::with_status(config, Status::default())
    }

    /// A connector that reports to an existing status.
    pub fn with_status(config: ConnectorConfig, status: Status) -> Self {
        Self { config, status, leadership: None, safeguards_blocked: Arc::default() }
    }
}

impl From<ConnectorConfig> for Connector {
    fn from(config: ConnectorConfig) -> Self {
        Self::new(config)
    }
}

impl Deref for Connector {
    type Target = ConnectorConfig;

    fn deref(&self) -> &ConnectorConfig {
        &self.config
    }
}

impl DerefMut for Connector {
    fn deref_mut(&mut self) -> &mut ConnectorConfig {
        &mut self.config
    }
}
