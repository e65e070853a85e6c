//! Takes a slot back to a restored backup, by recreating it from the backup's copy.
//!
//! The copy is never changed, and each step is decided by the slot's current state, so a rewind can be repeated.

use std::time::Duration;

use futures_util::FutureExt;
use pillion_trace_context::causes;
use tokio::time::Instant;

use super::copies::{self, SlotCopy, uses_slot};
use super::error::{SlotCopyError, within};
use crate::config::{ConnectorConfig, Delivery};
use crate::handle::Connector;
use crate::postgres::profile::Profile;
use crate::postgres::quoting::literal;
use crate::postgres::{Control, Lsn, NO_TRANSACTION_TIMEOUT, ServerIdentity, server};
use crate::preflight::{self, SlotState, slot_state};
use crate::progress::{Progress, RESTORE_GUIDE, SourceName, repair_advice};
use crate::publish::{Cluster, KafkaCluster, Publisher};
use crate::setup;
use crate::setup::notes::DatabaseNote;
use crate::source::Resume;
use crate::source::polling::identity;
use crate::source::replication::recovery::sample;

/// Advancing a slot reads the WAL up to the new position.
const TIMEOUT: Duration = Duration::from_secs(600);
/// A session outlives its client by a moment.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The outcome of [`rewind_slot`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rewind {
    /// The connector will publish everything that the backup lacks.
    Complete,
    /// Events may be missing. The text names them and gives the repair.
    Gap(String),
}

/// Rewinds the slot of a connector that has not started yet. `copies` are those of the restored backup's manifest.
///
/// # Errors
/// The slot or the poller's lock is held, the URL leads to another server, or PostgreSQL or the broker fails.
pub async fn rewind_slot(connector: &Connector, copies: &[SlotCopy]) -> Result<Rewind, SlotCopyError> {
    if !uses_slot(connector) {
        within(TIMEOUT, require_no_poller(connector).boxed()).await?;
        return Ok(Rewind::Gap(pruning_notice(connector, "polls the outbox")));
    }
    match within(TIMEOUT, rewind(connector, copies).boxed()).await? {
        // The connector fills the gap from the table, or fails with the reason.
        Rewind::Gap(_) if copies::recovers(connector) => Ok(Rewind::Complete),
        outcome => Ok(outcome),
    }
}

/// A poller releases its lock for an instant at each renewal, so the lock has to be free twice in a row.
async fn require_no_poller(config: &ConnectorConfig) -> Result<(), SlotCopyError> {
    let control = Control::connect(&config.postgres).await?;
    let (deadline, mut was_free) = (Instant::now() + RELEASE_TIMEOUT, false);
    loop {
        match identity::holder(control.client(), &config.slot).await? {
            None if was_free => return Ok(()),
            Some(holder) if Instant::now() >= deadline => {
                return Err(SlotCopyError::Polled { name: config.slot.clone(), holder });
            }
            holder => was_free = holder.is_none(),
        }
        tokio::time::sleep(LOCK_CHECK_INTERVAL).await;
    }
}

async fn rewind(connector: &Connector, copies: &[SlotCopy]) -> Result<Rewind, SlotCopyError> {
    let control = Control::connect(&connector.postgres).await?;
    let slot = inactive_slot(&control, &connector.slot).await?;
    let connected = server::connect(control.url(), &connector.slot).await;
    let server = connected.map_err(|error| SlotCopyError::Postgres(causes::text(&error)))?.0;
    let (progress, former) = restored_progress(connector, &server.system_id).await?;
    let recovers = copies::recovers(connector);
    if recovers && let Some(former) = former {
        // The recovery finds out whether this server has replaced that one.
        return restored_progress(connector, &former).await.map(|_| Rewind::Complete);
    }
    let (own, foreign): (Vec<_>, Vec<_>) = copies
        .iter()
        .filter(|copy| copy.slot == connector.slot && copies::is_copy_of(&connector.slot, &copy.name))
        .partition(|copy| copy.system_id == server.system_id);
    let copy = find_copy(&control, &own).await?;
    let other_server = |reason: String| match connector.adopt_slot || connector.accept_timeline {
        true => Ok(gap(connector, slot.as_ref(), &reason)),
        false => Err(SlotCopyError::OtherServer { slot: connector.slot.clone(), reason }),
    };
    if let Some(other) = foreign.first().filter(|_| own.is_empty() && progress.is_none()) {
        let (was, is) = (&other.system_id, &server.system_id);
        if recovers {
            return restored_progress(connector, was).await.map(|_| Rewind::Complete);
        }
        return other_server(format!("the backup is of database system {was}, but the server is system {is}"));
    }
    if let Some(reason) = wrong_address(&control, slot.as_ref().or(copy.as_ref().map(|(_, state)| state))).await? {
        return other_server(reason);
    }
    let published = match (connector.delivery, &progress, &copy) {
        (Delivery::AtLeastOnce, _, Some((copy, _))) => Some(published_at_cut(copy, &server)),
        (Delivery::AtLeastOnce, _, None) => own.iter().map(|copy| published_at_cut(copy, &server)).min(),
        (Delivery::ExactlyOnce, Some(progress), _) => Some(progress.slot_limit()),
        (Delivery::ExactlyOnce, None, _) => preflight::slot_made_at(&control, &connector.source()).await?,
    };
    let mut position = slot.as_ref().filter(|slot| !slot.is_lost()).map(|slot| slot.confirmed_flush);
    let is_covered = |position: Option<Lsn>| position.is_some() && position <= published;
    if let Some((copy, _)) = copy.as_ref().filter(|(_, state)| !state.is_lost()) {
        if !is_covered(position) {
            recreate(&control, copy).await?;
            position = Some(Lsn::new(copy.lsn));
            if connector.recovers()
                && let Ok(now) = sample(&control).await
            {
                DatabaseNote::Claim.store(&control, connector, now.time_ms).await;
            }
        }
        if connector.delivery == Delivery::AtLeastOnce {
            advance(&control, &connector.slot, published_at_cut(copy, &server)).await?;
        }
        if copy.failover {
            setup::enable_failover(control.url(), &connector.slot).await?;
        }
    }
    if is_covered(position) && progress.is_some_and(|progress| progress.is_read_from_table()) {
        tracing::warn!("{}", pruning_notice(connector, "was in its initial snapshot"));
    }
    let cause = match copy {
        _ if is_covered(position) => return Ok(Rewind::Complete),
        None if own.is_empty() => "the backup has no copy of it",
        None => "the backup's copy of it is not on this server; only the newest backup's copy is kept",
        Some((copy, state)) if state.is_lost() => &format!("its copy {} is invalidated", copy.name),
        Some(_) => "the backup was taken before the connector had stored its start position",
    };
    Ok(gap(connector, slot_state(&control, &connector.slot).await?.as_ref(), cause))
}

async fn inactive_slot(control: &Control, slot: &str) -> Result<Option<SlotState>, SlotCopyError> {
    let _ = tokio::time::timeout(RELEASE_TIMEOUT, preflight::until_slot_is_free(control, slot)).await;
    match preflight::holder(control.client(), slot).await? {
        Some(holder) => Err(SlotCopyError::Active { slot: slot.to_owned(), holder }),
        None => Ok(slot_state(control, slot).await?),
    }
}

/// Takes the transactional id as a start does, which completes a commit that the cut has interrupted. Returns the
/// progress, or else the database system that this one may have replaced.
async fn restored_progress(
    connector: &Connector,
    system_id: &str,
) -> Result<(Option<Progress>, Option<String>), SlotCopyError> {
    if connector.delivery == Delivery::AtLeastOnce {
        return Ok((None, None));
    }
    let source = SourceName { system_id: system_id.to_owned(), slot: connector.slot.clone() };
    let connected = KafkaCluster::of(connector).connect(&source).await;
    let mut publisher = connected.map_err(|error| SlotCopyError::Broker(causes::text(&error)))?;
    let progress = publisher.progress().cloned();
    if connector.recovers()
        && let Some(progress) = &progress
    {
        connector.status.progress().restored();
        let committed = async { publisher.commit(progress).await?.await }.await;
        committed.map_err(|error| SlotCopyError::Broker(causes::text(&error)))?;
    }
    let former = publisher.other_system().map(str::to_owned);
    publisher.close().await;
    Ok((progress, former))
}

/// The entry whose copy this server has. If clones cannot be told apart, the earliest position skips nothing.
async fn find_copy<'a>(
    control: &Control,
    entries: &[&'a SlotCopy],
) -> Result<Option<(&'a SlotCopy, SlotState)>, SlotCopyError> {
    let mut found = Vec::new();
    for copy in entries {
        let state = slot_state(control, &copy.name).await?;
        found.extend(state.filter(|state| state.confirmed_flush.as_u64() == copy.lsn).map(|state| (*copy, state)));
    }
    Ok(found.into_iter().min_by_key(|(copy, _)| copy.published_lsn))
}

/// The reason for which `slot`, which is the connector's or else its copy, cannot be read through this connection.
async fn wrong_address(control: &Control, slot: Option<&SlotState>) -> Result<Option<String>, SlotCopyError> {
    let row = control.client().query_one("select current_database()::text, pg_is_in_recovery()", &[]).await?;
    let (database, is_standby): (String, bool) = (row.try_get(0)?, row.try_get(1)?);
    if is_standby && slot.is_none_or(|slot| slot.is_synced) {
        return Ok(Some("the server is a standby that has no such slot of its own".to_owned()));
    }
    let is_foreign = slot.is_some_and(|slot| slot.database != database || slot.plugin != "pgoutput");
    Ok(is_foreign.then(|| format!("it is not a pgoutput slot of database {database}")))
}

fn published_at_cut(copy: &SlotCopy, server: &ServerIdentity) -> Lsn {
    let (system_id, confirmed) = (copy.system_id.clone(), Lsn::new(copy.published_lsn));
    Resume { system_id, timeline: copy.timeline, confirmed }.position(server).max(Lsn::new(copy.lsn))
}

/// PostgreSQL refuses to drop a slot that has become active meanwhile.
async fn recreate(control: &Control, copy: &SlotCopy) -> Result<(), SlotCopyError> {
    let (slot, name) = (literal(&copy.slot), literal(&copy.name));
    let statements = format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = {slot};
         SELECT pg_copy_logical_replication_slot({name}, {slot}, false)"
    );
    Ok(control.slots().await?.query(&statements).await.map(drop)?)
}

async fn advance(control: &Control, slot: &str, lsn: Lsn) -> Result<(), SlotCopyError> {
    let statements = format!(
        "{NO_TRANSACTION_TIMEOUT} {}
         SELECT pg_replication_slot_advance(slot_name, '{lsn}') FROM pg_replication_slots
         WHERE slot_name = {} AND confirmed_flush_lsn < '{lsn}'",
        Profile::within(TIMEOUT),
        literal(slot)
    );
    Ok(control.slots().await?.query(&statements).await.map(drop)?)
}

fn gap(config: &ConnectorConfig, slot: Option<&SlotState>, cause: &str) -> Rewind {
    let repair = repair_advice(config.capture.is_enabled());
    let command = if config.capture.is_enabled() { "cdc" } else { "outbox" };
    let create = format!("create it with `pillion {command} init --apply`. Start once with --adopt-slot, then");
    let start = match slot {
        None => &format!("The slot does not exist, so first {create}"),
        Some(slot) if slot.is_lost() => &format!(
            "The slot is invalidated, so first run `SELECT pg_drop_replication_slot({})` and {create}",
            literal(&config.slot)
        ),
        Some(_) if config.adopt_slot => "Once the connector is running,",
        Some(_) => "Start once with --adopt-slot, then",
    };
    let can_recover = config.delivery == Delivery::ExactlyOnce && !config.capture.is_enabled() && !config.adopt_slot;
    let recover = if can_recover {
        "Set on.gap=recover to publish it from the table, in order. The alternative loses that order: "
    } else {
        ""
    };
    Rewind::Gap(format!(
        "slot {} cannot be rewound to the backup because {cause}. The topics lack what was published after the backup. {recover}{start} {repair}. See {RESTORE_GUIDE}",
        config.slot
    ))
}

/// For rows that are read from the table, which no slot retains.
fn pruning_notice(config: &ConnectorConfig, activity: &str) -> String {
    format!(
        "connector {} {activity}, so it reads the rows that the backup lacks from the table. Rows that were pruned or deleted since the backup cannot be recovered. Check the rest with `pillion outbox audit --repair`, adding `--since all` for an outbox without a time column. See {RESTORE_GUIDE}",
        config.slot
    )
}
