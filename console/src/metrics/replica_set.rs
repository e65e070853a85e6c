//! The replica set, as this member sees it. A single node has none of these series.

use pillion_broker::ReplicaSetStatus;

use crate::exposition::{Exposition, Kind};

pub(super) fn write(exposition: &mut Exposition, status: &ReplicaSetStatus) {
    let mut roles =
        exposition.family(Kind::Gauge, "pillion_replica_set_role", "1 for this member's role, 0 for the others.");
    for role in ["joining", "follower", "elected", "leader", "draining"] {
        roles.series(&[("replica_set", &status.name), ("role", role)], u8::from(status.role.name() == role));
    }
    let in_sync = status.members.iter().filter(|member| member.is_in_sync && !member.is_silent).count();
    // Until the member has a row, an epoch would look like a change when the row arrives.
    let epoch = |epoch: i32| (!status.members.is_empty()).then_some(i64::from(epoch));
    let mut gauge = |name, help, value: Option<i64>| {
        let mut family = exposition.family(Kind::Gauge, name, help);
        value.into_iter().for_each(|value| family.series(&[("replica_set", &status.name)], value));
    };
    gauge("pillion_replica_set_epoch", "The leader epoch, which every election raises.", epoch(status.epoch));
    gauge(
        "pillion_replica_set_unclean_epoch",
        "The last epoch that may have begun without some committed records, or -1.",
        epoch(status.unclean_epoch.unwrap_or(-1)),
    );
    let mut gauge = |name, help, value: i64| gauge(name, help, Some(value));
    gauge(
        "pillion_replica_set_has_leader",
        "1 while this member knows a serving leader.",
        status.leader.is_some().into(),
    );
    gauge("pillion_replica_set_members", "Members of the replica set.", status.members.len() as i64);
    gauge("pillion_replica_set_in_sync_members", "Members that are in sync and keep up.", in_sync as i64);
    gauge(
        "pillion_replica_set_min_in_sync_members",
        "The effective min.insync.replicas.",
        status.min_in_sync_replicas as i64,
    );
    gauge(
        "pillion_replica_set_commits_blocked",
        "1 while commits wait for a silent member that cannot be removed from the in-sync set.",
        status.commits_blocked.into(),
    );
    gauge(
        "pillion_replica_set_arbiter_healthy",
        "1 while this member can use the set's row in PostgreSQL.",
        status.arbiter_problem.is_none().into(),
    );
    gauge(
        "pillion_replica_set_log_failed",
        "1 while this member cannot use its disk or one of its logs.",
        status.log_failure.is_some().into(),
    );
    gauge(
        "pillion_replica_set_copied_bytes",
        "Bytes that this member has copied from the current leader.",
        status.copied_bytes as i64,
    );
    let mut lags = exposition.family(
        Kind::Gauge,
        "pillion_replica_set_lag_records",
        "Offsets that a member has yet to copy. The leader reports connected followers, and a follower itself.",
    );
    for member in &status.members {
        if let Some(lag) = member.lag_records {
            lags.series(&[("replica_set", &status.name), ("member", &member.node_id.to_string())], lag);
        }
    }
}
