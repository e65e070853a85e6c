//! The replica set, as the member in this process sees it.

use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};

use super::Api;

/// Handles `/api/replica-set`. `replicaSet` is null unless this process is a member of one.
pub(super) async fn describe(State(api): State<Api>) -> Json<Value> {
    Json(json!({ "replicaSet": api.watched.replica_set().map(|set| set.status()) }))
}
