//! What the demo has started so far: it is stopped in the opposite order, also when a step fails, and then explained.

use anyhow::{Result, anyhow, bail};

use super::fault::Fault;
use super::services::Services;
use crate::child_process::end_of_log;
use crate::embedded_postgres::EmbeddedPostgres;
use crate::sidecar::Sidecar;

/// What has been started so far.
#[derive(Default)]
pub(super) struct Started {
    /// What is being done, as in "it failed while …".
    pub(super) doing: &'static str,
    pub(super) postgres: Option<EmbeddedPostgres>,
    pub(super) sidecar: Option<Sidecar>,
    pub(super) services: Option<Services>,
}

impl Started {
    /// The services; there once set up.
    pub(super) fn services(&self) -> Option<&Services> {
        self.services.as_ref()
    }

    /// The error with what was being done, the fault asked for, and the end of PostgreSQL's log, which goes with the
    /// temporary directory.
    pub(super) fn explain(&self, error: &anyhow::Error, fault: Option<Fault>) -> anyhow::Error {
        let fault = fault.map(|fault| format!(" --fault={}", fault.name())).unwrap_or_default();
        let log = match &self.postgres {
            Some(postgres) => format!("\nPostgreSQL's log ends with:\n{}", end_of_log(&postgres.log_path())),
            None => String::new(),
        };
        anyhow!("{error:#}\n`pillion demo{fault}` failed while {}.{}", self.doing, log.trim_end())
    }

    /// Waits until a part ends by itself, which is always an error.
    pub(super) async fn ended(&mut self) -> Result<()> {
        let (Some(sidecar), Some(postgres)) = (self.sidecar.as_mut(), self.postgres.as_mut()) else {
            bail!("the demo is not set up");
        };
        // The built-in flow has no service processes.
        let services = async {
            match self.services.as_mut() {
                Some(services) => services.ended().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            ended = services => ended,
            ended = sidecar.ended() => ended,
            ended = postgres.ended() => ended,
        }
    }

    /// Stops services, connector, broker and PostgreSQL, and removes what was temporary. Goes on after an error.
    pub(super) async fn stop(self) -> Result<()> {
        let mut outcome = Ok(());
        if let Some(services) = self.services {
            outcome = services.stop().await;
        }
        if let Some(sidecar) = self.sidecar {
            outcome = outcome.and(sidecar.stop().await);
        }
        if let Some(postgres) = self.postgres {
            outcome = outcome.and(postgres.stop().await);
        }
        outcome
    }
}
