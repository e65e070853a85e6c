//! The parts of polling that `pillion recover` needs: the lock, the decision to resume, and a window to resume from.

use tokio::sync::mpsc;

use super::identity::{self, NameLock};
use super::poller::{Poller, Stopped, of_stopped};
use super::window::{Seen, Window, WindowError};
use super::{BUSY_INTERVAL, Options, check_resume};
use crate::config::ConnectorConfig;
use crate::handle::Connector;
use crate::postgres::{Control, ControlError, Lsn, ServerIdentity};
use crate::progress::Progress;
use crate::progress::anchor::Sample;
use crate::source::{ReplicationError, of_control};

/// A failed connector holds the lock for a moment at each retry.
const LOCK_ATTEMPTS: u32 = 20;

/// An exported snapshot, and the progress of a poller that has published all of its rows.
pub(crate) struct NewWindow {
    _exporter: Poller,
    pub(crate) snapshot: String,
    pub(crate) sample: Sample,
    pub(crate) progress: Progress,
}

impl NewWindow {
    pub(crate) async fn open(
        connector: &Connector,
        server: &ServerIdentity,
        stored: Option<&Progress>,
    ) -> Result<Self, ReplicationError> {
        let opening = async {
            let control = Control::connect(&connector.postgres).await?;
            let knows_flush = identity::knows_flush(&control).await?;
            let mut poller = Poller::new(control, Options::new(connector), mpsc::channel(1).0, knows_flush);
            poller.timeline = server.timeline;
            let look = poller.look_with(None).await?;
            let number = look.next.max(stored.map_or(0, |it| it.end_lsn.max(it.commit_lsn).as_u64() + 1));
            let window = poller.window(number, Seen::default(), poller.present(&look).await?.1, &look).await?;
            poller.until_flushed().await?;
            let exported = poller.control.client().query_one("SELECT pg_export_snapshot()", &[]).await;
            Ok(Self {
                snapshot: exported.and_then(|row| row.try_get(0)).map_err(ControlError::from)?,
                sample: Sample {
                    oldest_xid: look.horizon,
                    next_xid: look.next,
                    lsn: number + 1,
                    time_ms: look.time_micros / 1000,
                    updates: None,
                },
                progress: Progress { snapshot: Some(window.to_text()), ..Progress::up_to(server, window.end()) },
                _exporter: poller,
            })
        };
        opening.await.map_err(of_stopped)
    }
}

/// Runs `work` while every poller of this name stands by.
pub(crate) async fn while_locked<T>(
    config: &ConnectorConfig,
    work: impl Future<Output = T>,
) -> Result<T, ReplicationError> {
    let mut attempts = 1..LOCK_ATTEMPTS;
    let mut lock = loop {
        match NameLock::take(Control::connect(&config.postgres).await.map_err(of_control)?, &config.slot, None).await {
            Err(ReplicationError::SlotBusy { .. }) if attempts.next().is_some() => {
                tokio::time::sleep(BUSY_INTERVAL).await
            }
            taken => break taken?,
        }
    };
    tokio::select! {
        biased;
        error = lock.lost() => Err(error),
        outcome = work => Ok(outcome),
    }
}

/// Whether a poller would start without a flag. `stored` may be the progress of a database that this one has replaced.
pub(crate) async fn can_resume(
    connector: &Connector,
    server: &ServerIdentity,
    stored: Option<&Progress>,
) -> Result<bool, ReplicationError> {
    let progress = match stored {
        Some(stored) if stored.is_recovering() || stored.system_id != server.system_id => return Ok(false),
        Some(stored) if Window::parse(stored.snapshot.as_deref().unwrap_or_default()).is_err() => {
            return Err(ReplicationError::Halted(WindowError.to_string()));
        }
        Some(stored) => stored,
        None => &Progress::up_to(server, Lsn::ZERO),
    };
    let control = Control::connect(&connector.postgres).await.map_err(of_control)?;
    let options = Options { has_predecessor: true, ..Options::new(connector) };
    match check_resume(control, options, server.timeline, progress).await {
        Err(Stopped::Error(ReplicationError::Halted(_))) => Ok(false),
        outcome => outcome.map(|()| true).map_err(of_stopped),
    }
}
