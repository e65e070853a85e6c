//! The leader's record of how far each follower has copied one log.

use super::{Agreement, FetchPosition, FollowerSession, ReplicationHub};
use crate::storage::log::Log;

/// The last matching position of each follower.
#[derive(Default)]
pub(crate) struct Followers(Vec<Follower>);

struct Follower {
    node: i32,
    session: u64,
    position: FetchPosition,
}

impl Agreement {
    /// See [`super::ReplicaLog::agreement`].
    pub(crate) fn of(log: &Log, position: FetchPosition, is_protected: bool) -> Self {
        compare(log, position, is_protected, || true)
    }
}

impl Followers {
    /// Compares a follower's position with the leader's log, and records it if it matches.
    pub(crate) fn acknowledge(
        &mut self,
        log: &Log,
        hub: &ReplicationHub,
        session: &FollowerSession,
        position: FetchPosition,
    ) -> Agreement {
        let (node, session) = (session.node(), session.id());
        let known = self.of(node).map(|follower| follower.session);
        // Compaction has waited only for a session that is still connected.
        let is_protected = known == Some(session) && hub.is_connected(session);
        let agreement = compare(log, position, is_protected, || hub.is_awaited(node));
        // A replaced session may still deliver a request, which must not overwrite its successor's.
        if known <= Some(session) {
            self.0.retain(|follower| follower.node != node);
            if agreement == Agreement::Matches {
                self.0.push(Follower { node, session, position });
            }
        }
        agreement
    }

    /// The offset below which every awaited follower has synced the log; `i64::MAX` if none is awaited.
    pub(crate) fn replicated(&self, hub: &ReplicationHub) -> i64 {
        hub.lowest_awaited(|node| self.of(node).map_or(0, |follower| follower.position.offset))
    }

    /// The lowest log start of the awaited followers; `i64::MAX` if none is awaited.
    pub(super) fn lowest_log_start(&self, hub: &ReplicationHub) -> i64 {
        hub.lowest_awaited(|node| self.of(node).map_or(0, |follower| follower.position.log_start_offset))
    }

    /// The offset below which compaction removes nothing that a connected follower has yet to copy.
    pub(crate) fn cleanable_below(&self, hub: &ReplicationHub) -> i64 {
        let connected = self.0.iter().filter(|follower| hub.is_connected(follower.session));
        connected.map(|follower| follower.position.offset).min().unwrap_or(i64::MAX)
    }

    fn of(&self, node: i32) -> Option<&Follower> {
        self.0.iter().find(|follower| follower.node == node)
    }
}

fn compare(log: &Log, position: FetchPosition, is_protected: bool, is_awaited: impl Fn() -> bool) -> Agreement {
    let FetchPosition { offset, last_epoch, .. } = position;
    let is_empty = last_epoch < 0 && position.log_start_offset == offset;
    let found = log.end_of_epoch(last_epoch);
    // The lookup is left out where the log start decides nothing.
    let is_inside = found.is_some() && offset >= log.log_start_offset().max(log.cleaned_offset());
    let log_start_offset = if is_inside { log.log_start_offset() } else { log.first_copied_offset() };
    let must_restart = match is_empty {
        // No epoch shows whether it skips records that were written after an unclean election.
        true => offset > log_start_offset && !is_awaited(),
        // It could miss tombstones and transaction markers.
        false => offset < log.cleaned_offset() && !is_protected,
    };
    if offset < log_start_offset || must_restart {
        return Agreement::Restart { log_start_offset };
    }
    let (epoch, end_offset) = match found {
        _ if last_epoch < 0 => (last_epoch, log.next_offset()),
        Some(found) => found,
        None => (last_epoch, log_start_offset),
    };
    if epoch < last_epoch || end_offset < offset {
        Agreement::Diverges { epoch, end_offset }
    } else {
        Agreement::Matches
    }
}
