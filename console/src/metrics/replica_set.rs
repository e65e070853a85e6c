//! The replica set, as this member sees it. A single node has none of these series.

use pillion_broker::ReplicaSetStatus;

use super::declared;
use crate::exposition::Exposition;

pub(super) fn write(exposition: &mut Exposition, status: &ReplicaSetStatus) {
    let mut roles = exposition.family(declared::REPLICA_SET_ROLE);
    for role in ["joining", "follower", "elected", "leader", "draining"] {
        roles.series(&[("replica_set", &status.name), ("role", role)], u8::from(status.role.name() == role));
    }
    let in_sync = status.members.iter().filter(|member| member.is_in_sync && !member.is_silent).count();
    // Until the member has a row, an epoch would look like a change when the row arrives.
    let epoch = |epoch: i32| (!status.members.is_empty()).then_some(i64::from(epoch));
    let mut gauge = |metric, value: Option<i64>| {
        let mut family = exposition.family(metric);
        value.into_iter().for_each(|value| family.series(&[("replica_set", &status.name)], value));
    };
    gauge(declared::REPLICA_SET_EPOCH, epoch(status.epoch));
    gauge(declared::REPLICA_SET_UNCLEAN_EPOCH, epoch(status.unclean_epoch.unwrap_or(-1)));
    let mut gauge = |metric, value: i64| gauge(metric, Some(value));
    gauge(declared::REPLICA_SET_HAS_LEADER, status.leader.is_some().into());
    gauge(declared::REPLICA_SET_MEMBERS, status.members.len() as i64);
    gauge(declared::REPLICA_SET_IN_SYNC_MEMBERS, in_sync as i64);
    gauge(declared::REPLICA_SET_MIN_IN_SYNC_MEMBERS, status.min_in_sync_replicas as i64);
    gauge(declared::REPLICA_SET_COMMITS_BLOCKED, status.commits_blocked.into());
    gauge(declared::REPLICA_SET_ARBITER_HEALTHY, status.arbiter_problem.is_none().into());
    gauge(declared::REPLICA_SET_LOG_FAILED, status.log_failure.is_some().into());
    gauge(declared::REPLICA_SET_COPIED_BYTES, status.copied_bytes as i64);
    let mut lags = exposition.family(declared::REPLICA_SET_LAG_RECORDS);
    for member in &status.members {
        if let Some(lag) = member.lag_records {
            lags.series(&[("replica_set", &status.name), ("member", &member.node_id.to_string())], lag);
        }
    }
}
