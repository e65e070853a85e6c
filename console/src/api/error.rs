//! Why a request has no answer, for a person.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use pillion_broker::ReplicaSetStatus;
use pillion_client::batches::is_response_too_large;
use pillion_client::{AdminError, ClientError, ErrorCode};
use pillion_trace_context::{causes, redact};
use serde_json::json;

use super::replica_set::leader_host;
use crate::memory::FIX;

/// A refusal: a status, and a sentence that says what to do.
#[derive(Debug)]
pub(super) struct ApiError {
    status: StatusCode,
    reason: String,
    /// The host of the member whose console can serve the request.
    leader_host: Option<String>,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, reason: impl Into<String>) -> Self {
        Self { status, reason: reason.into(), leader_host: None }
    }

    pub(super) fn status(&self) -> StatusCode {
        self.status
    }

    pub(super) fn into_reason(self) -> String {
        self.reason
    }

    /// A request that only the leader's console can serve.
    pub(super) fn of_follower(set: &ReplicaSetStatus) -> Self {
        let fix = set
            .leader
            .map_or_else(|| "the replica set has none at the moment".to_owned(), |id| format!("open node {id}'s"));
        let reason = format!(
            "this node is a follower, and only the leader's console shows records, offsets, groups and connectors; {fix}"
        );
        Self { leader_host: leader_host(set), ..Self::new(StatusCode::SERVICE_UNAVAILABLE, reason) }
    }

    /// Something asked for that cannot be.
    pub(super) fn bad(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }

    /// Something asked for that is not there.
    pub(super) fn missing(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, reason)
    }

    /// An ACL explicitly denies a topic that the request would affect.
    pub(super) fn denied_topic() -> Self {
        Self::new(StatusCode::FORBIDDEN, "an ACL denies you a topic that this would affect; ask an administrator")
    }

    /// The broker in this process is gone.
    pub(super) fn stopped() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "the broker has stopped")
    }

    /// Something that does not fit into a request's memory.
    pub(super) fn too_large(what: &str) -> Self {
        let reason = format!("{what} is too large for the console's memory; use the command line, or {FIX}");
        tracing::warn!("refused a console request: {reason}");
        Self::new(StatusCode::INSUFFICIENT_STORAGE, reason)
    }

    /// The cluster failed a request with `code`. An invalid name, or a denial by its ACLs, is the caller's error.
    pub(super) fn of_cluster(code: Option<ErrorCode>, error: &dyn std::error::Error) -> Self {
        let resource = match code {
            Some(ErrorCode::TopicAuthorizationFailed) => "topic",
            Some(ErrorCode::GroupAuthorizationFailed) => "group",
            Some(ErrorCode::ClusterAuthorizationFailed) => "cluster",
            Some(ErrorCode::InvalidTopicException) => {
                return Self::bad("the topic name is invalid; use up to 249 of the characters a-z A-Z 0-9 . _ -");
            }
            _ => return Self::upstream(error),
        };
        let reason = format!("the ACLs of the {resource} do not allow this; ask an administrator for the permission");
        Self::new(StatusCode::FORBIDDEN, reason)
    }

    /// Somebody else failed.
    pub(super) fn upstream(error: &dyn std::error::Error) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, with_causes(error))
    }
}

/// An error's text and those of its causes, without credentials.
pub(super) fn with_causes(error: &dyn std::error::Error) -> String {
    redact::text(&causes::text(error))
}

impl From<AdminError> for ApiError {
    fn from(error: AdminError) -> Self {
        if matches!(&error, AdminError::Client(error) if is_response_too_large(error)) {
            return Self::too_large("the cluster's response");
        }
        match error.error_code() {
            Some(ErrorCode::UnknownTopicOrPartition) => Self::missing("the topic does not exist"),
            Some(ErrorCode::GroupIdNotFound) => Self::missing("the consumer group does not exist"),
            code => Self::of_cluster(code, &error),
        }
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::UnknownTopic { .. } => Self::missing("the topic does not exist"),
            ClientError::UnknownPartition { .. } => Self::missing("the partition does not exist"),
            other if is_response_too_large(&other) => Self::too_large("the cluster's response"),
            other => Self::of_cluster(other.error_code(), &other),
        }
    }
}

impl From<tokio::task::JoinError> for ApiError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::upstream(&error)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut body = json!({ "error": self.reason });
        if let Some(host) = self.leader_host {
            body["leaderHost"] = host.into();
        }
        (self.status, Json(body)).into_response()
    }
}
