//! Whether a connector may begin where slot and progress say. Pure.
//!
//! Whatever contradicts itself halts the connector: going on would lose rows or publish them again, and only a person
//! knows which of the two places to believe.

use thiserror::Error;

use super::{Progress, SourceName};
use crate::postgres::{Lsn, ServerIdentity};

pub(crate) const RESTORE_GUIDE: &str = "docs/backups.md#restore-an-older-backup";
const RECOVER: &str = "Run `pillion recover`, which shows its plan and asks";
const REPAIR_OUTBOX: &str = "publish the missing rows with `pillion outbox audit --repair` before the table is pruned (if it reports them as unverifiable, add --since with a time, or `--since all` for an outbox without a time column)";

/// What the operator has allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Choices {
    /// `adopt.slot`: take the slot's position for the truth where there is no progress record.
    pub(crate) adopt_slot: bool,
    /// `accept.timeline`: go on after a failover or a restored backup.
    pub(crate) accept_timeline: bool,
}

/// Slot, server and progress contradict each other.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum StartError {
    /// Nothing says what was published before the slot's position.
    #[error(
        "slot {slot} is at {confirmed}, but topic {topic} has no progress record. If the broker has lost its data, run `pillion restore`, or without a backup `pillion recover`; see docs/operations.md#recover-a-lost-volume. If Debezium used the slot, see docs/debezium.md#migrate. To publish only the rows committed after {confirmed}, start once with --adopt-slot (adopt.slot=true). With snapshot=initial, drop an unused slot (one that no connector has read), because the slot is created together with the snapshot"
    )]
    NoProgress {
        /// The slot.
        slot: String,
        /// What it was told last.
        confirmed: Lsn,
        /// Where the progress would stand.
        topic: String,
    },
    /// The slot has moved on without us: it was made anew, or advanced.
    #[error(
        "slot {slot} is at {confirmed}, but rows are published only up to {published}. The broker was probably restored from a backup; otherwise the slot was recreated or advanced. Rows committed between the two positions are not in the stream. {RECOVER}. (A start with --adopt-slot or adopt.slot=true skips them, and `pillion outbox audit --repair` then publishes them out of order.)"
    )]
    SlotAhead {
        /// The slot.
        slot: String,
        /// What it was told last.
        confirmed: Lsn,
        /// The progress record's end.
        published: Lsn,
    },
    /// The slot is gone.
    #[error(
        "slot {slot} does not exist, and rows are published only up to {published}, so rows committed since then cannot be streamed. {RECOVER}"
    )]
    SlotGone {
        /// The slot.
        slot: String,
        /// The progress record's end.
        published: Lsn,
    },
    /// The server lacks what we published from it.
    #[error(
        "rows up to {published} are published, but the server's WAL ends at {flushed}. The server was restored from a backup or lost commits in a failover, so some published rows are no longer in the database. {RECOVER}. (A start with --accept-timeline or accept.timeline=true resumes from the slot's position {confirmed}, and may repeat events.)"
    )]
    ServerBehind {
        /// The progress record's end.
        published: Lsn,
        /// How far the server's log reaches.
        flushed: Lsn,
        /// What the slot was told last.
        confirmed: Lsn,
    },
    /// Another history of the database.
    #[error(
        "rows up to {published} were published from timeline {was}, and the server is on timeline {is}, which is not known to contain them all. A failover may have lost commits, a backup may have been restored, or the server may not report its history. {RECOVER}. (A start with --accept-timeline or accept.timeline=true continues from the point where the timelines diverge.)"
    )]
    Timeline {
        /// The progress record's end.
        published: Lsn,
        /// The progress record's timeline.
        was: u32,
        /// The server's.
        is: u32,
    },
    /// Another database altogether.
    #[error(
        "a slot with this name was published from database system {was}, but the server is system {is}. If this server replaced the other one (an upgrade or a restored dump), run `pillion recover`. If a development database was reset, delete the broker's data too. If the two databases are unrelated, give each its own slot.name, or start once with --accept-timeline or accept.timeline=true to resume from the slot's position {confirmed}"
    )]
    System {
        /// The progress record's.
        was: String,
        /// The server's.
        is: String,
        /// What the slot was told last.
        confirmed: Lsn,
    },
}

impl StartError {
    /// The message for a table connector, if the usual one gives advice that applies only to an outbox.
    pub(crate) fn for_tables(&self) -> Option<String> {
        let (cause, flag) = match self {
            StartError::NoProgress { slot, confirmed, topic } => (
                format!(
                    "slot {slot} is at {confirmed}, but topic {topic} has no progress record. If Debezium used the slot, set slot.start.lsn to its last offset. Otherwise earlier changes may be missing from the topics"
                ),
                "--adopt-slot (adopt.slot=true)",
            ),
            StartError::SlotAhead { slot, confirmed, published } => (
                format!(
                    "slot {slot} is at {confirmed}, but changes are published only up to {published}. The broker was probably restored from a backup (see {RESTORE_GUIDE}); otherwise the slot was recreated or advanced. The changes in between are not in the stream"
                ),
                "--adopt-slot (adopt.slot=true)",
            ),
            StartError::System { was, is, .. } => (
                format!(
                    "a slot with this name was published from database system {was}, but the server is system {is}. If a development database was reset, delete the broker's data too. If the two are unrelated, give each its own slot.name. If this server replaced the other one, the other's unpublished changes are lost"
                ),
                "--accept-timeline (accept.timeline=true)",
            ),
            _ => return None,
        };
        Some(format!(
            "{cause}. Run `pillion recover`, or start once with {flag}, to resume from the slot's position. The tables are then resynchronized, which also deletes the rows that no longer exist. If the status reports a table as stale instead, run `pillion cdc resync`"
        ))
    }
}

/// The step that fills a gap in the topics while the connector runs, as the end of a sentence.
pub(crate) fn repair_advice(captures_tables: bool) -> &'static str {
    match captures_tables {
        true => "run `pillion cdc audit --repair`, which resynchronizes the tables that differ from their topics",
        false => REPAIR_OUTBOX,
    }
}

/// Where to begin: everything that the result covers is published. `progress` is the last committed record.
///
/// # Errors
/// [`StartError`] says what contradicts itself, and how to go on.
pub(crate) fn check(
    server: &ServerIdentity,
    name: &SourceName,
    progress: Option<&Progress>,
    choices: Choices,
) -> Result<Progress, StartError> {
    let confirmed = server.slot.confirmed;
    let from_slot = || Ok(Progress::up_to(server, confirmed));
    let Some(progress) = progress else {
        if server.slot.is_new || choices.adopt_slot {
            return from_slot();
        }
        return Err(StartError::NoProgress { slot: name.slot.clone(), confirmed, topic: name.progress_topic() });
    };
    let published = progress.end_lsn;
    if server.slot.is_pending {
        // Written down before the slot was made, and then it was not: nothing is published.
        if progress.is_read_from_table() && progress.ordinal == 0 {
            return from_slot();
        }
        return Err(StartError::SlotGone { slot: name.slot.clone(), published });
    }
    if progress.system_id != server.system_id {
        if choices.accept_timeline {
            return from_slot();
        }
        return Err(StartError::System { was: progress.system_id.clone(), is: server.system_id.clone(), confirmed });
    }
    if progress.timeline != server.timeline
        && let Some(ancestors) = &server.ancestors
    {
        let fork = ancestors.iter().find(|(timeline, _)| *timeline == progress.timeline).map(|(_, fork)| *fork);
        // After the fork the same positions name other rows, which nobody has published.
        let on_this_timeline = match fork {
            // The server has every published row. An idle position may still be past the fork.
            Some(fork) if progress.commit_lsn < fork => {
                Progress { timeline: server.timeline, end_lsn: published.min(fork), ..progress.clone() }
            }
            Some(fork) if choices.accept_timeline => Progress::up_to(server, published.min(fork)),
            None if choices.accept_timeline => return from_slot(),
            _ => return Err(StartError::Timeline { published, was: progress.timeline, is: server.timeline }),
        };
        return check(server, name, Some(&on_this_timeline), choices);
    }
    if published > server.flush_lsn {
        if choices.accept_timeline {
            return from_slot();
        }
        return Err(StartError::ServerBehind { published, flushed: server.flush_lsn, confirmed });
    }
    if progress.timeline != server.timeline && !choices.accept_timeline {
        return Err(StartError::Timeline { published, was: progress.timeline, is: server.timeline });
    }
    if confirmed > progress.slot_limit() {
        if choices.adopt_slot {
            return from_slot();
        }
        return Err(StartError::SlotAhead { slot: name.slot.clone(), confirmed, published });
    }
    Ok(Progress { timeline: server.timeline, ..progress.clone() })
}
