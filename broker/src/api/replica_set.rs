//! The requests that a broker can serve in its current role. A single node is a leader whose commits never wait.

use std::sync::Arc;
use std::time::Duration;

use pillion_wire::ErrorCode;
use tokio::time::{Instant, timeout, timeout_at};

use crate::coordinator::runtime::{Hosted, Shard};
use crate::membership::{ArbiterState, Role, View};
use crate::metadata::catalogue::Topic;
use crate::state::BrokerState;
use crate::state::cluster::{ClusterHandle, Phase};

/// The time for which a member without a leader keeps a connection that sends requests.
const LEADERLESS_MAX: Duration = Duration::from_secs(3);
/// The same for an isolated leader, whose successor probably serves already.
const ISOLATED_MAX: Duration = Duration::from_millis(250);
/// The longest time that a request waits in a coordinator while commits are blocked.
const BLOCKED_WAIT_MAX: Duration = Duration::from_secs(1);

/// Whether the broker serves as leader: it is not a follower, gated, draining or isolated.
pub(super) fn is_leader(broker: &BrokerState) -> bool {
    broker.cluster.as_ref().is_none_or(|cluster| cluster.phase() == Phase::Serving && !is_isolated(&cluster.view()))
}

/// Whether a leader reaches neither the arbiter nor any member that could replace it. It commits nothing then, and would
/// keep its clients from a successor that it cannot know of.
pub(super) fn is_isolated(view: &View) -> bool {
    matches!(view.arbiter, ArbiterState::Unreachable(_)) && view.in_sync.len() > 1 && view.live_in_sync().count() <= 1
}

/// The other member that leads, if this one knows of one.
pub(super) fn other_leader(view: &View) -> Option<i32> {
    view.leader.filter(|leader| *leader != view.node_id)
}

/// Returns NOT_LEADER_OR_FOLLOWER unless the broker serves as leader.
pub(super) fn check_leader(broker: &BrokerState) -> Result<(), ErrorCode> {
    if is_leader(broker) { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
}

/// Returns NOT_COORDINATOR unless the broker serves as leader.
pub(super) fn check_coordinator(broker: &BrokerState) -> Result<(), ErrorCode> {
    if is_leader(broker) { Ok(()) } else { Err(ErrorCode::NotCoordinator) }
}

/// Whether this member can list the groups or transactions of a coordinator whose internal topic is `topic`. Clients
/// merge the lists of all brokers, so a follower's is empty.
///
/// # Errors
/// COORDINATOR_LOAD_IN_PROGRESS while no member has the list, since an empty result would pass for a complete one.
pub(super) fn check_listing(broker: &BrokerState, topic: &str, is_loaded: bool) -> Result<(), ErrorCode> {
    let Some(cluster) = &broker.cluster else { return Ok(()) };
    let is_complete = match is_leader(broker) {
        true => is_loaded || broker.topics.by_name(topic).is_none(),
        false => cluster.phase() == Phase::Following && other_leader(&cluster.view()).is_some(),
    };
    if is_complete { Ok(()) } else { Err(ErrorCode::CoordinatorLoadInProgress) }
}

/// The number of members, which is every topic's replication factor.
pub(super) fn member_count(broker: &BrokerState) -> usize {
    broker.cluster.as_ref().map_or(1, |cluster| cluster.view().members.len().max(1))
}

/// Whether commits wait for a member that is silent and cannot be removed from the in-sync set.
pub(super) fn commits_blocked(broker: &BrokerState) -> bool {
    broker.cluster.as_ref().is_some_and(|cluster| cluster.view().commits_blocked())
}

/// The effective `min.insync.replicas` of a topic that has the value `configured`. A topic can raise the set's floor up
/// to the number of members. The configured floor itself applies only once that many members have been in sync.
pub(super) fn min_in_sync(broker: &BrokerState, view: &View, configured: usize) -> usize {
    if configured > broker.config.floor() { configured.min(view.members.len()).max(view.floor) } else { view.floor }
}

/// Whether a write to `topic`, or to a topic with the default settings, can be committed on enough members.
pub(super) fn has_enough_replicas(broker: &BrokerState, topic: Option<&Topic>) -> bool {
    let Some(view) = broker.cluster.as_ref().map(|cluster| cluster.view()) else { return true };
    let configured = topic.map_or(0, |topic| topic.config.min_insync_replicas() as usize);
    !view.commits_blocked() && view.live_in_sync().count() >= min_in_sync(broker, &view, configured)
}

/// Passes a coordinator's shard to a request that writes to it.
///
/// # Errors
/// As [`check_coordinator`], and COORDINATOR_NOT_AVAILABLE below `min.insync.replicas`, as in Kafka.
pub(super) fn writable<'a, S: Shard>(
    broker: &BrokerState,
    shard: Result<&'a Arc<Hosted<S>>, ErrorCode>,
) -> Result<&'a Arc<Hosted<S>>, ErrorCode> {
    let shard = check_coordinator(broker).and(shard)?;
    let topic = || broker.topics.by_name(shard.partition().topic());
    let is_writable = broker.cluster.is_none() || has_enough_replicas(broker, topic().as_deref());
    if is_writable { Ok(shard) } else { Err(ErrorCode::CoordinatorNotAvailable) }
}

/// Passes a coordinator's shard to a request that may have to wait for the shard's earlier writes.
///
/// # Errors
/// As [`check_coordinator`], and COORDINATOR_NOT_AVAILABLE if there are such writes, and they cannot be committed.
pub(super) fn readable<'a, S: Shard>(
    broker: &BrokerState,
    shard: Result<&'a Arc<Hosted<S>>, ErrorCode>,
) -> Result<&'a Arc<Hosted<S>>, ErrorCode> {
    let shard = check_coordinator(broker).and(shard)?;
    let offsets = commits_blocked(broker).then(|| shard.partition().offsets());
    let is_stuck = offsets.is_some_and(|offsets| offsets.high_watermark < offsets.log_end_offset);
    if is_stuck { Err(ErrorCode::CoordinatorNotAvailable) } else { Ok(shard) }
}

/// Answers the requests that wait in the coordinators whenever commits are blocked. Each would otherwise hold up the later
/// responses of its connection until the missing member returns. On a single node it returns at once.
pub(crate) async fn time_out_coordinators(broker: &BrokerState) {
    let Some(cluster) = &broker.cluster else { return };
    loop {
        let changed = cluster.changed();
        if commits_blocked(broker) {
            broker.groups.shards().for_each(Hosted::time_out);
            broker.transactions.shards().for_each(Hosted::time_out);
            broker.shares.time_out();
            let _ = timeout(BLOCKED_WAIT_MAX, changed).await;
        } else {
            changed.await;
        }
    }
}

/// Holds a new connection during the first moments of a term, and returns whether to serve it.
///
/// A new leader is about to serve, so waiting saves its clients a backoff. A follower with an outdated catalogue would
/// deny that topics and users exist, and apply revoked ACLs. It serves only if there is no leader to catch up with, so
/// that an operator can see that and elect one.
pub(super) async fn admit_connection(broker: &BrokerState, cluster: &ClusterHandle, term_began: Instant) -> bool {
    let deadline = term_began + broker.config.cluster.session_timeout;
    if cluster.phase() != Phase::Following {
        loop {
            let changed = cluster.changed();
            if cluster.phase() != Phase::Gated || timeout_at(deadline, changed).await.is_err() {
                return true;
            }
        }
    }
    let has_leader = cluster.view().leader.is_some();
    let deadline = if has_leader { Instant::now() + broker.config.cluster.session_timeout } else { deadline };
    let mut caught_up = broker.catalogue.caught_up();
    if timeout_at(deadline, caught_up.wait_for(|is_caught_up| *is_caught_up)).await.is_ok_and(|seen| seen.is_ok()) {
        await_catalogue(broker, cluster).await;
        return is_admitted(cluster);
    }
    cluster.view().leader.is_none() && is_admitted(cluster) && broker.topics.snapshot().all().next().is_some()
}

/// Whether the set lists this node. One that it does not may have found the members' addresses in a copy of the database,
/// so it gives its clients nothing.
fn is_admitted(cluster: &ClusterHandle) -> bool {
    cluster.view().role != Role::Joining
}

/// Prepares a member for a connection's next request, and returns whether to serve it. `leaderless_since` is the
/// connection's state.
///
/// Clients keep asking a broker that they are connected to. One that has known no leader for a while may be the only one
/// that is cut off, so it closes the connection, and the client tries another.
pub(super) async fn admit_request(
    broker: &BrokerState,
    cluster: &ClusterHandle,
    leaderless_since: &mut Option<Instant>,
) -> bool {
    if !is_admitted(cluster) {
        return false;
    }
    if !is_leader(broker) && other_leader(&cluster.view()).is_none() {
        let limit = if cluster.phase() == Phase::Serving { ISOLATED_MAX } else { LEADERLESS_MAX };
        return leaderless_since.get_or_insert_with(Instant::now).elapsed() < limit;
    }
    *leaderless_since = None;
    if cluster.phase() == Phase::Following {
        Box::pin(await_catalogue(broker, cluster)).await;
    }
    true
}

/// Lets a follower's clients read their own writes. The leader acknowledges a change only when it is in the log of every
/// in-sync follower, which learns of the commit a moment later.
async fn await_catalogue(broker: &BrokerState, cluster: &ClusterHandle) {
    let (mut unapplied, view) = (broker.catalogue.unapplied(), cluster.view());
    if view.leader.is_some() && !view.commits_blocked() {
        let applied =
            timeout(broker.config.cluster.session_timeout / 3, unapplied.wait_for(|is_unapplied| !is_unapplied));
        // The term's end waits for its connections, and a failover for the term's end.
        cluster.term_end().run_until_cancelled(applied).await;
    }
}
