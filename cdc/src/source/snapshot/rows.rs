//! The rows before the slot, said as one transaction; steps 2 to 4 of [`super`].

use tokio::sync::{mpsc, watch};
use tokio_postgres::error::SqlState;

use super::of_stopped;
use crate::postgres::quoting::literal;
use crate::postgres::walsender::{Walsender, WalsenderError};
use crate::postgres::{Control, Lsn, PostgresUrl};
use crate::progress::Progress;
use crate::source::polling::look::Look;
use crate::source::polling::poller::{Poller, Published, Stopped};
use crate::source::polling::window::Window;
use crate::source::polling::{Delivery, Options};
use crate::source::replication::{PostgresSession, PostgresSource};
use crate::source::{ReplicationError, ReplicationEvent, ReplicationSource, of_control};

/// From step 2 on: waits until it is written down which rows there are, makes the slot and takes it, and says the rows.
pub(super) async fn begin(
    mut source: PostgresSource,
    (mut temporary, temporary_name): (Walsender, String),
    (mut poller, look, window): (Poller, Look, Window),
    mut committed: watch::Receiver<Lsn>,
) -> Result<Option<PostgresSession>, ReplicationError> {
    let position = window.position();
    poller.say(ReplicationEvent::Snapshot(Some(window.to_text())), 0).await.map_err(of_stopped)?;
    let written_down = ReplicationEvent::KeepAlive { wal_end: position, is_urgent: true };
    poller.say(written_down, 0).await.map_err(of_stopped)?;
    committed.wait_for(|committed| *committed >= position).await.map_err(|_| of_stopped(Stopped::Unheard))?;

    let (from, to) = (literal(&temporary_name), literal(&source.connector.slot));
    let copy = format!("SELECT pg_copy_logical_replication_slot({from}, {to}, false)");
    match temporary.command(&copy).await {
        // Another connector created it in the meantime.
        Err(WalsenderError::Refused { reason, state: Some(SqlState::DUPLICATE_OBJECT), .. }) => {
            return Err(ReplicationError::Lost(reason.into()));
        }
        copied => copied?,
    };
    crate::setup::enable_failover(&source.connector.postgres, &source.connector.slot).await.map_err(of_control)?;
    tracing::info!(slot = source.connector.slot, position = %window.end(), "replication slot created; existing rows are published first");
    let (_, stream) = source.open(None).await?;
    drop(temporary);
    say(&mut poller, &look, Some((&window, None))).await.map_err(of_stopped)?;
    Ok(Some(stream))
}

/// Finishes the snapshot that `progress` describes.
pub(super) async fn resume(
    url: PostgresUrl,
    options: Options,
    progress: Progress,
    events: mpsc::Sender<Delivery>,
) -> Result<Option<PostgresSession>, ReplicationError> {
    let control = Control::connect(&url).await.map_err(of_control)?;
    let (mut poller, look, window) = reopen(control, options, &progress, events).await?;
    let published =
        progress.is_partial().then_some(Published { rows: progress.ordinal, last_id: progress.last_event_id });
    say(&mut poller, &look, window.as_ref().map(|window| (window, published))).await.map_err(of_stopped)?;
    Ok(None)
}

/// Checks, without reading its rows, that the snapshot which `progress` describes can be finished.
pub(crate) async fn check_unfinished(
    control: Control,
    options: Options,
    progress: &Progress,
) -> Result<(), ReplicationError> {
    reopen(control, options, progress, mpsc::channel(1).0).await.map(drop)
}

/// Returns the snapshot's window if some of its rows remain to be published.
async fn reopen(
    control: Control,
    options: Options,
    progress: &Progress,
    events: mpsc::Sender<Delivery>,
) -> Result<(Poller, Look, Option<Window>), ReplicationError> {
    let window = Window::parse(progress.snapshot.as_deref().unwrap_or_default())
        .map_err(|error| ReplicationError::Refused { reason: error.to_string(), hint: "" })?;
    // Release 0.1.0 streamed on when it was started without `snapshot=initial`, and kept the snapshot in its record.
    let was_abandoned = progress.commit_lsn > window.position() || progress.end_lsn > window.end();
    if was_abandoned && !options.choices.adopt_slot {
        return Err(ReplicationError::Halted(
            "an earlier version of pillion did not finish the initial snapshot, so some rows that are older than the slot may be unpublished. Start once with --adopt-slot (adopt.slot=true) to continue, then publish them with `pillion outbox audit --repair --set snapshot=initial`".to_owned(),
        ));
    }
    if was_abandoned {
        let cause = "an earlier version did not finish the initial snapshot";
        options.status.progress().snapshot_missed_rows(cause.to_owned());
    }
    let window = (window.end() > progress.end_lsn && !was_abandoned).then_some(window);
    let poller = Poller::new(control, options, events, false);
    let look = poller.look_with(None).await.map_err(of_stopped)?;
    if let Some(window) = &window {
        poller.check_snapshot(window, &look).await.map_err(of_stopped)?;
    }
    Ok((poller, look, window))
}

async fn say(poller: &mut Poller, look: &Look, window: Option<(&Window, Option<Published>)>) -> Result<(), Stopped> {
    let end = window.as_ref().map(|(window, _)| window.end());
    if let Some((window, published)) = window {
        poller.publish(window, look, published).await?;
    }
    poller.say(ReplicationEvent::Snapshot(None), 0).await?;
    if let Some(wal_end) = end {
        poller.say(ReplicationEvent::KeepAlive { wal_end, is_urgent: true }, 0).await?;
    }
    poller.end_look().await?;
    tracing::info!("the initial snapshot has been read");
    Ok(())
}
