//! SIGHUP: file, environment and flags are read again, and what can be changed while the process runs is.
//!
//! Invariant: a configuration with a problem changes nothing; what differs and cannot be changed is named in a warning.

pub(crate) mod log_level;

use anyhow::{Context, Result};
use pillion_broker::RunningBroker;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::{Configuration, FixedSettings};

/// Reads the configuration as it was read at the start.
pub(crate) type Reread = Box<dyn Fn() -> Result<Configuration> + Send>;

/// Waits for SIGHUP, and says how to read the configuration anew.
pub(crate) struct Reloading {
    hangup: Signal,
    reread: Reread,
    started_with: FixedSettings,
}

impl Reloading {
    /// Listens from now on.
    ///
    /// # Errors
    /// When the system lets nobody listen.
    pub(crate) fn new(reread: Reread, started_with: FixedSettings) -> Result<Self> {
        Ok(Self { hangup: signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?, reread, started_with })
    }

    /// Waits for the next SIGHUP. Dropping the future takes nothing.
    pub(crate) async fn asked(&mut self) {
        if self.hangup.recv().await.is_none() {
            std::future::pending().await
        }
    }

    /// Reads the configuration and changes what can be changed.
    pub(crate) async fn reload(&self, broker: Option<&RunningBroker>) {
        let configuration = match (self.reread)() {
            Ok(configuration) => configuration,
            Err(error) => {
                return tracing::error!("the configuration was not reloaded: {error:#}");
            }
        };
        configuration.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        log_level::reload(configuration.log_level.as_deref());
        let mut held_back = match (broker, configuration.broker) {
            (Some(broker), Some(config)) => match broker.reload(config).await {
                Ok(held_back) => held_back,
                Err(error) => {
                    return tracing::error!(
                        error = &error as &dyn std::error::Error,
                        "the configuration was not reloaded"
                    );
                }
            },
            _ => Vec::new(),
        };
        held_back.extend(self.started_with.differing(&configuration.fixed));
        if held_back.is_empty() {
            tracing::info!("the configuration was reloaded");
        } else {
            tracing::warn!(
                keys = held_back.join(","),
                "the configuration was reloaded; these keys take effect after a restart"
            );
        }
    }
}
