//! Names, creates, lists and drops the copies of a slot.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::{SlotCopyError, within};
use crate::config::{ConnectorConfig, Delivery, SourceMode};
use crate::handle::Connector;
use crate::postgres::quoting::literal;
use crate::postgres::{Control, ControlError, Lsn};
use crate::preflight::{SlotState, slot_made_at, slot_state};
use crate::progress::copy_name::{parse, prefix};
use crate::status::{RestoreSource, SlotSession, State};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A copy, as a backup's manifest stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotCopy {
    /// The connector's slot.
    pub slot: String,
    /// The copy's name.
    pub name: String,
    pub(super) system_id: String,
    pub(super) timeline: u32,
    /// The copy's confirmed position, which never changes. It distinguishes the copies of cloned servers.
    pub(super) lsn: u64,
    /// The backup has everything that was committed on `timeline` before this position.
    pub(super) published_lsn: u64,
    /// Whether the slot is a failover slot, which a copy never is.
    pub(super) failover: bool,
}

/// A copy that exists in the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedCopy {
    /// The copy's name.
    pub name: String,
    /// The history of its backup.
    pub history: String,
    /// The number of its backup.
    pub number: u64,
    /// The WAL that it retains beyond the connector's slot, or all of it if that slot is missing or lost. It is 0 for
    /// a lost copy.
    pub retained_bytes: u64,
    /// Whether PostgreSQL has invalidated it.
    pub is_lost: bool,
}

/// The evidence that a slot gives of an earlier reader, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlotUse {
    /// It does not exist, or is where pillion created it.
    Unused,
    /// Pillion did not create it.
    Unknown,
    /// It has moved since pillion created it.
    Read,
    /// It has a backup's copy.
    BackedUp,
}

/// Finds out whether the slot has been used.
///
/// # Errors
/// PostgreSQL fails, or does not respond within `limit`.
pub async fn slot_use(config: &ConnectorConfig, limit: Duration) -> Result<SlotUse, SlotCopyError> {
    within(limit, async {
        let control = Control::connect(&config.postgres).await?;
        if !read(&control, &config.slot).await?.is_empty() {
            return Ok(SlotUse::BackedUp);
        }
        let position = slot_state(&control, &config.slot).await?.map(|slot| slot.confirmed_flush);
        Ok(match slot_made_at(&control, &config.source()).await? {
            created if position.is_none() || position == created => SlotUse::Unused,
            None => SlotUse::Unknown,
            Some(_) => SlotUse::Read,
        })
    })
    .await
}

/// Whether the connector reads from a slot, which a polling one does not.
pub fn uses_slot(config: &ConnectorConfig) -> bool {
    config.source_options.mode != SourceMode::Polling
}

/// Whether it fills a gap from its outbox by itself, so that a recovery can take the place of the copies.
pub fn recovers(config: &ConnectorConfig) -> bool {
    uses_slot(config) && config.recovers() && !config.capture.is_enabled()
}

/// Whether its progress records how far it has published its outbox.
pub fn has_anchor(config: &ConnectorConfig) -> bool {
    uses_slot(config) && config.delivery == Delivery::ExactlyOnce && !config.capture.is_enabled()
}

/// A time after which no published event was committed. `None` until the connector has read or stored its anchor.
pub fn published_until_ms(connector: &Connector) -> Option<i64> {
    connector.status.progress().published_until_ms()
}

/// Lets a connector that has not started yet do without copies for as long as its outbox keeps the rows.
pub fn prefer_table(connector: &Connector) {
    if recovers(connector) {
        connector.status.table_restore().enable();
    }
}

/// Whether the next backup needs a copy of the slot.
pub fn restore_source(connector: &Connector) -> RestoreSource {
    connector.status.table_restore().source()
}

/// Whether this process has taken the slot and is publishing from it.
pub fn is_streaming(connector: &Connector) -> bool {
    session(connector).is_some()
}

/// Copies the slot for backup `number` of `history` (8 hexadecimal digits), and replaces a copy of that name.
///
/// # Errors
/// This process does not stream from the slot, or PostgreSQL fails. After a timeout, the copy may exist.
pub async fn copy_slot(connector: &Connector, history: &str, number: u64) -> Result<SlotCopy, SlotCopyError> {
    let (slot, name) = (connector.slot.clone(), format!("{}{history}_{number}", prefix(&connector.slot)));
    within(TIMEOUT, async {
        let (control, session, state) = connect_as_holder(connector).await?;
        drop_if_exists(&control, &slot, &name).await?;
        let (from, to) = (literal(&slot), literal(&name));
        let copy = format!("select lsn from pg_copy_logical_replication_slot({from}, {to}, false)");
        let position = control.slots().await?.value(&copy).await?.unwrap_or_default();
        let lsn = position.parse::<Lsn>().map_err(|_| ControlError::Answer(position))?.as_u64();
        let (system_id, timeline) = (session.server.system_id, session.server.timeline);
        Ok(SlotCopy { slot, name, system_id, timeline, lsn, published_lsn: lsn, failover: state.is_failover })
    })
    .await
}

/// The slot's copies in all histories, ordered by history and number.
///
/// # Errors
/// PostgreSQL fails.
pub async fn list_copies(connector: &Connector) -> Result<Vec<RetainedCopy>, SlotCopyError> {
    let url = session(connector).map_or_else(|| connector.postgres.clone(), |session| session.url);
    within(TIMEOUT, async { Ok(read(&Control::connect(&url).await?, &connector.slot).await?) }).await
}

/// Drops a copy if it exists.
///
/// # Errors
/// This process does not stream from the slot, `name` is not a copy's, or PostgreSQL fails.
pub async fn drop_copy(connector: &Connector, name: &str) -> Result<(), SlotCopyError> {
    within(TIMEOUT, async { drop_if_exists(&connect_as_holder(connector).await?.0, &connector.slot, name).await }).await
}

pub(crate) async fn read(control: &Control, slot: &str) -> Result<Vec<RetainedCopy>, ControlError> {
    let query = "select slot_name::text from pg_replication_slots where database = current_database()";
    let end = match slot_state(control, slot).await?.filter(|own| !own.is_lost()).and_then(|own| own.restart) {
        Some(restart) => restart,
        None => control.server_lsn().await?,
    };
    let mut copies = Vec::new();
    for row in control.client().query(query, &[]).await? {
        let name: String = row.try_get(0)?;
        let Some((history, number)) = parse(slot, &name) else { continue };
        let Some(state) = slot_state(control, &name).await? else { continue };
        let is_lost = state.is_lost();
        let retained_bytes = state.restart.filter(|_| !is_lost).map_or(0, |restart| end.bytes_since(restart));
        copies.push(RetainedCopy { history: history.to_owned(), name, number, retained_bytes, is_lost });
    }
    copies.sort_by(|one, other| (&one.history, one.number).cmp(&(&other.history, other.number)));
    Ok(copies)
}

/// The slot whose progress a topic holds, if it has the default prefix.
pub fn slot_of_progress_topic(topic: &str) -> Option<&str> {
    Some(topic.strip_prefix(crate::progress::TOPIC_PREFIX)?.rsplit_once('-')?.1)
}

/// Whether `name` names a copy of `slot`.
pub fn is_copy_of(slot: &str, name: &str) -> bool {
    parse(slot, name).is_some()
}

fn session(connector: &Connector) -> Option<SlotSession> {
    connector.status.stream().session().filter(|_| connector.status.attempt_state() == State::Streaming)
}

/// The status may be seconds out of date, and an address may lead to several servers, so the server has to confirm.
async fn connect_as_holder(connector: &Connector) -> Result<(Control, SlotSession, SlotState), SlotCopyError> {
    let not_streaming = || SlotCopyError::NotStreaming(connector.slot.clone());
    let session = session(connector).ok_or_else(not_streaming)?;
    let control = Control::connect(&session.url).await?;
    let state = slot_state(&control, &connector.slot).await?;
    let state = state.filter(|state| state.active_pid == Some(session.walsender_pid)).ok_or_else(not_streaming)?;
    Ok((control, session, state))
}

async fn drop_if_exists(control: &Control, slot: &str, name: &str) -> Result<(), SlotCopyError> {
    parse(slot, name).ok_or_else(|| SlotCopyError::NotACopy(name.to_owned()))?;
    let statement = format!(
        "select pg_drop_replication_slot(slot_name) from pg_replication_slots
        where slot_name = {} and database = current_database()",
        literal(name)
    );
    control.slots().await?.query(&statement).await?;
    Ok(())
}
