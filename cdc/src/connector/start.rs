//! The position at which a connector starts: whether the stored progress, the slot and the server agree.
//!
//! The connector decides this after it has taken the slot and fenced its predecessor. Doctor makes the same decision from
//! what it can read without doing either.

use md5::{Digest, Md5};

use super::ConnectorError;
use crate::config::{ConfigError, ConnectorConfig, Delivery, OnError, SnapshotMode, SourceMode};
use crate::handle::Connector;
use crate::postgres::{Lsn, ServerIdentity};
use crate::progress::mark::Mark;
use crate::progress::{self, Choices, Progress, SourceName, StartError};
use crate::source::polling::window::Origin;

/// What the operator has allowed for this start.
pub(crate) fn choices(config: &ConnectorConfig) -> Choices {
    Choices { adopt_slot: config.adopt_slot, accept_timeline: config.accept_timeline }
}

/// Returns what need not be sent again. `other_system` is another database system that has progress under the slot's name.
pub(crate) fn start_position(
    config: &ConnectorConfig,
    server: &ServerIdentity,
    name: &SourceName,
    progress: Option<&Progress>,
    other_system: Option<&str>,
) -> Result<Progress, StartError> {
    let mut choices = choices(config);
    choices.adopt_slot |= progress.is_none() && config.slot_start_lsn.is_some();
    // A poller has no timeline history; it verifies a failover against the rows that it published last.
    choices.accept_timeline |= server.ancestors.is_none() && progress.and_then(Origin::of).is_some();
    if let Some(was) = other_system {
        let confirmed = server.slot.confirmed;
        if choices.adopt_slot || choices.accept_timeline {
            tracing::warn!(was, %confirmed, "another database system used this slot name before; resuming from the slot's position because adopt.slot or accept.timeline is set");
            return Ok(Progress::up_to(server, confirmed));
        }
        return Err(StartError::System { was: was.to_owned(), is: server.system_id.clone(), confirmed });
    }
    progress::check(server, name, progress, choices).map_err(|error| match error {
        StartError::NoProgress { slot, confirmed, .. } => {
            StartError::NoProgress { slot, confirmed, topic: config.kafka.progress_topic(name) }
        }
        error => error,
    })
}

/// The contradiction that would have failed this start without `adopt.slot`, `accept.timeline` and `slot.start.lsn`.
pub(crate) fn accepted_gap(
    config: &ConnectorConfig,
    server: &ServerIdentity,
    name: &SourceName,
    progress: Option<&Progress>,
    other_system: Option<&str>,
) -> Option<String> {
    if let Some(offset) = config.slot_start_lsn
        && progress.is_none()
        && offset < server.slot.confirmed
    {
        let confirmed = server.slot.confirmed;
        return Some(format!(
            "another client may have consumed the changes between slot.start.lsn ({offset}) and {confirmed}"
        ));
    }
    // `pillion dev` adopts the slot of a recreated database by itself, and republishes its rows.
    if choices(config) == Choices::default() || config.tolerates_missing_columns {
        return None;
    }
    let strict = ConnectorConfig { adopt_slot: false, accept_timeline: false, ..config.clone() };
    let confirmed = server.slot.confirmed;
    Some(match start_position(&strict, server, name, progress, other_system).err()? {
        StartError::NoProgress { .. } => format!("the cluster had no record of the events before {confirmed}"),
        StartError::SlotAhead { published, .. } | StartError::SlotGone { published, .. } => {
            format!("the events between {published} and {confirmed} were skipped")
        }
        StartError::Timeline { published, was, .. } if server.hides_fork_from(was) => {
            format!("the server does not report whether it has the commits that were published before {published}")
        }
        StartError::ServerBehind { published, .. } | StartError::Timeline { published, .. } => {
            format!("a failover or a restore lost commits that were published before {published}")
        }
        StartError::System { was, is, .. } => {
            format!("database system {is} replaced {was}, and the events before {confirmed} were skipped")
        }
    })
}

/// Fails if the stored progress shows that logical messages were published, and they are now off only by default.
pub(crate) fn check_message_choice(connector: &Connector, stored: Option<&Progress>) -> Result<(), ConnectorError> {
    let anchor = connector.status.progress().anchor();
    if anchor.has_messages && connector.lacks_message_choice() {
        return Err(ConnectorError::MessageChoice);
    }
    let has_anchor = anchor.current.horizon.xid != 0;
    let is_unknown = connector.delivery == Delivery::AtLeastOnce || stored.is_some() && !has_anchor;
    connector.status.set_message_history_unknown(is_unknown);
    Ok(())
}

/// Keeps the mark if a session that starts at `published` continues exactly where `stored` ended, or else begins a new one.
pub(crate) fn set_mark(
    connector: &Connector,
    server: &ServerIdentity,
    stored: Option<&Progress>,
    published: &Progress,
) {
    let headers = connector.status.progress();
    if connector.on_error == OnError::Skip
        || connector.delivery == Delivery::AtLeastOnce
        || connector.capture.is_enabled()
    {
        return headers.started_without_mark();
    }

    // Without these settings, a gap fails the start.
    let is_continuous = !(connector.adopt_slot || connector.accept_timeline) || stored == Some(published);
    let source = &connector.source_options;
    let polls_all = (source.mode, source.snapshot) == (SourceMode::Polling, SnapshotMode::Initial);
    let covers_all = server.slot.is_pending || polls_all && published.snapshot.is_none();
    let new_mark =
        Mark { since: server.slot.first_transaction, covers_all, scope: mark_scope(connector), ..Mark::default() };
    headers.started(new_mark, is_continuous);
}

/// A hash of the settings that select the rows.
pub(crate) fn mark_scope(config: &ConnectorConfig) -> u32 {
    let mut tables = Vec::from_iter(config.tables.iter().map(ToString::to_string));
    tables.sort_unstable();
    let digest = Md5::digest([config.publication.clone(), tables.join("\0")].join("\0"));
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

/// Checks that the stored progress was written with the same `capture`: the two kinds count rows differently.
pub(crate) fn same_capture(config: &ConnectorConfig, progress: Option<&Progress>) -> Result<(), ConfigError> {
    let was_tables = progress.map(|progress| progress.table_state().is_some());
    let was = match was_tables.filter(|was_tables| *was_tables != config.capture.is_enabled()) {
        None => return Ok(()),
        Some(true) => "tables",
        Some(false) => "outbox",
    };
    let reason = format!(
        "the progress stored for this slot belongs to a connector with capture={was}. Give each connector its own slot.name, or set capture={was}"
    );
    Err(ConfigError::Value { name: "slot.name", value: config.slot.clone(), reason })
}

/// Checks that `slot.start.lsn` is a position that the server has written.
pub(crate) fn start_lsn(position: Lsn, server: &ServerIdentity) -> Result<(), ConfigError> {
    if position <= server.flush_lsn {
        return Ok(());
    }
    let reason = format!(
        "the server's WAL ends at {}, so new rows would count as published. Check that the position is the last offset of this database's connector",
        server.flush_lsn
    );
    Err(ConfigError::Value { name: "slot.start.lsn", value: position.to_string(), reason })
}
