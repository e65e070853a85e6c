//! The log lines with which a member reports to operators.

use crate::api::network::listener::Listener;
use crate::membership::{ArbiterState, NodeId, Role, View};
use crate::replication::CopyProgress;

pub(super) fn peer_listener(listener: &Listener) {
    let (address, advertised) = (listener.bound, &listener.advertised_host);
    tracing::info!(%address, advertised, "listening for the replica set's members");
}

/// Logs the differences between two views.
pub(super) fn changes(before: &View, view: &View) {
    let (epoch, leader) = (view.epoch, view.leader);
    if view.arbiter != before.arbiter {
        match (&before.arbiter, &view.arbiter) {
            (ArbiterState::Unread, ArbiterState::Current)
            | (ArbiterState::Unreachable(_), ArbiterState::Unreachable(_))
            | (ArbiterState::Repairing { .. }, ArbiterState::Repairing { .. }) => {}
            (_, ArbiterState::Repairing { missing }) if missing.is_empty() => {
                tracing::info!("repairing the membership record in PostgreSQL, which may be out of date")
            }
            (_, ArbiterState::Current | ArbiterState::Unread) => tracing::info!("{}", view.arbiter),
            (_, problem) => {
                tracing::warn!("this member can neither be elected nor change the in-sync replicas: {problem}")
            }
        }
    }
    if (view.role, leader) != (before.role, before.leader) {
        match (view.role, leader) {
            (Role::Joining, _) => tracing::info!(leader, "waiting for the leader to admit this node"),
            (Role::Follower, Some(leader)) => tracing::info!(leader, epoch, "following the leader"),
            (Role::Follower, None) => tracing::info!(epoch, "waiting for a leader"),
            (Role::Elected, _) => tracing::info!(epoch, "elected as the leader, and waiting for the in-sync followers"),
            (Role::Leader, _) => tracing::info!(epoch, "serving as the leader"),
            (Role::Draining, _) => tracing::info!(epoch, "handing the leadership over"),
        }
    }
    let members = |view: &View| Vec::from_iter(view.members.iter().map(|member| member.node_id));
    if (&view.in_sync, &view.silent, view.floor, members(view))
        != (&before.in_sync, &before.silent, before.floor, members(before))
    {
        tracing::info!(
            members = ?members(view), in_sync = ?Vec::from_iter(&view.in_sync), silent = ?Vec::from_iter(&view.silent),
            min_insync_replicas = view.floor, "the replica set has changed"
        );
    }
    let is_news =
        |(node_id, missing): &(&NodeId, &Vec<String>)| before.missing_protections.get(node_id) != Some(missing);
    for (node_id, missing) in view.missing_protections.iter().filter(is_news) {
        tracing::warn!(
            node_id,
            ?missing,
            "a member lacks security settings that the leader has. It is not elected unless every member lacks some"
        );
    }
    if let Some(missing) = view.missing_protections.get(&view.node_id)
        && (view.role, before.role) == (Role::Elected, Role::Follower)
    {
        tracing::warn!(?missing, "this member leads with weaker security settings than the previous leader");
    }
    if view.unclean_epoch == Some(epoch) && before.unclean_epoch != view.unclean_epoch {
        tracing::warn!(epoch, "the leader was elected uncleanly, so acknowledged records may have been lost");
    }
}

/// Logs what this member waits for, if only an operator may be able to end the wait.
pub(super) fn waiting(view: &View, restore_advice: Option<String>) {
    if view.role == Role::Joining && view.leader.is_some() {
        tracing::warn!(
            "the leader has not admitted this node. It never does if --cluster names a copy of its database"
        );
    } else if let Some(advice) = restore_advice {
        tracing::warn!(nodes = ?Vec::from_iter(&view.waiting_for), "the replica set has no leader. {advice}");
    } else if view.leader.is_none() && !view.waiting_for.is_empty() {
        tracing::warn!(
            nodes = ?Vec::from_iter(&view.waiting_for),
            "the replica set waits for members that may have acknowledged records which the others lack. Start those that \
             are down, and check the disks of all. Only if they are lost, run `pillion cluster elect NODE --unclean`"
        );
    }
}

/// Counts the ticks for which a leader's commits have been blocked. A change of the row blocks them for a moment.
#[derive(Default)]
pub(super) struct Blockage(u32);

impl Blockage {
    const TICKS_TOLERATED: u32 = 5;

    pub(super) fn tick(&mut self, view: &View) {
        self.0 = if view.role == Role::Leader && view.commits_blocked() { self.0.saturating_add(1) } else { 0 };
        if self.0 == Self::TICKS_TOLERATED {
            tracing::warn!(
                silent = ?Vec::from_iter(&view.silent),
                "writes are blocked by a silent member that cannot be removed from the in-sync replicas. Start that member"
            );
        }
    }
}

/// Logs the progress of a follower that is not in sync.
pub(super) fn rebuild(view: &View, CopyProgress { copied_bytes, lag_records }: CopyProgress) {
    if lag_records > 0 && !view.live_in_sync().any(|node_id| node_id == view.node_id) {
        tracing::info!(copied_bytes, remaining_records = lag_records, "copying the leader's logs");
    }
}
