//! The replica set, as the member in this process sees it.

use axum::Json;
use axum::extract::State;
use pillion_broker::ReplicaSetStatus;
use serde_json::{Value, json};

use super::Api;

/// Handles `/api/replica-set`. `replicaSet` is null unless this process is a member of one.
pub(super) async fn describe(State(api): State<Api>) -> Json<Value> {
    let Some(set) = api.watched.replica_set().map(|set| set.status()) else {
        return Json(json!({ "replicaSet": null }));
    };
    Json(json!({ "replicaSet": set, "leaderHost": leader_host(&set) }))
}

/// The host for a link to the leader's console.
pub(super) fn leader_host(set: &ReplicaSetStatus) -> Option<String> {
    let hosts = |node_id: Option<i32>| {
        let member = set.members.iter().filter(move |member| Some(member.node_id) == node_id);
        member.flat_map(|member| member.listeners.values()).filter_map(|address| Some(address.rsplit_once(':')?.0))
    };
    // The link keeps the port, so on a shared host it would lead back to this console.
    hosts(set.leader).find(|host| hosts(Some(set.node_id)).all(|own| own != *host)).map(str::to_owned)
}
