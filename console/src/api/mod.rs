//! The page's JSON API: what is asked of the broker and the connectors in this process, and of any cluster by Kafka's
//! protocol.
//!
//! Every list has a page, every payload a length, every wait an end. Numbers come as they are counted; the page makes
//! rates of them.

mod broker;
mod cluster;
mod connectors;
mod dead_letters;
mod error;
mod filter;
mod groups;
mod messages;
mod overview;
mod payload;
mod produce;
mod reset_offsets;
mod rows;
mod sagas;
mod scan;
mod search;
mod topic_admin;
mod topics;
mod traces;

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, FromRequest, Request};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::de::DeserializeOwned;

use crate::config::ConsoleConfig;
use crate::history::History;
use crate::memory::{Cost, FIX, Memory};
use crate::watched::Watched;
use cluster::ClusterClient;
use error::ApiError;

/// The largest request body.
const BODY_BYTES_MAX: usize = 2 << 20;
/// The largest body of a request that holds only names and settings.
const COMMAND_BYTES_MAX: usize = 16 << 10;

/// What every request reaches.
#[derive(Clone)]
pub(crate) struct Api {
    watched: Watched,
    cluster: Arc<ClusterClient>,
    history: Arc<History>,
    config: Arc<ConsoleConfig>,
    body_bytes_max: usize,
}

impl Api {
    pub(crate) fn new(watched: &Watched, history: Arc<History>, config: &ConsoleConfig, memory: &Memory) -> Self {
        let search_bytes = memory.bytes_for(Cost::Search);
        let cluster = Arc::new(ClusterClient::new(watched.clone(), search_bytes));
        // A produced record is in memory as a body, parsed, in its batch and in its request.
        let body_bytes_max = (search_bytes / 4).min(BODY_BYTES_MAX);
        Self { watched: watched.clone(), cluster, history, config: Arc::new(config.clone()), body_bytes_max }
    }

    /// The error for a request body that cannot be used.
    fn rejected(&self, rejection: &JsonRejection) -> ApiError {
        if rejection.status() != StatusCode::PAYLOAD_TOO_LARGE {
            return ApiError::new(rejection.status(), rejection.body_text());
        }
        let fix = if self.body_bytes_max < BODY_BYTES_MAX { format!(", or {FIX}") } else { String::new() };
        let reason = format!("the request body exceeds {} bytes; use the command line{fix}", self.body_bytes_max);
        tracing::warn!("refused a console request: {reason}");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, reason)
    }

    /// Its routes.
    pub(crate) fn routes(self) -> Router {
        Router::new()
            .route("/api/overview", get(overview::overview))
            .route("/api/history", get(overview::history))
            .route("/api/topics", get(topics::list))
            .route("/api/topic", get(topics::describe))
            .route("/api/topic/groups", get(groups::of_topic))
            .route("/api/topic/create", post(topic_admin::create))
            .route("/api/topic/configure", post(topic_admin::configure))
            .route("/api/topic/delete", post(topic_admin::delete))
            .route("/api/messages", get(messages::browse).post(produce::produce))
            .route("/api/message", get(messages::one))
            .route("/api/groups", get(groups::list))
            .route("/api/group", get(groups::describe))
            .route("/api/group/reset-offsets", post(reset_offsets::reset))
            .route("/api/connectors", get(connectors::list))
            .route("/api/connector", get(connectors::describe))
            .route("/api/connector/pause", post(connectors::pause))
            .route("/api/connector/resume", post(connectors::resume))
            .route("/api/dead-letters/replay", post(dead_letters::replay))
            .route("/api/sagas", get(sagas::list))
            .route("/api/saga", get(sagas::describe))
            .route("/api/traces", get(traces::list))
            .route("/api/trace", get(traces::describe))
            .route("/api/broker", get(broker::describe))
            .layer(DefaultBodyLimit::max(self.body_bytes_max))
            .with_state(self)
    }
}

/// The JSON body of an administrative request, of at most [`COMMAND_BYTES_MAX`].
struct Command<T>(T);

impl<T: DeserializeOwned> FromRequest<Api> for Command<T> {
    type Rejection = ApiError;

    async fn from_request(mut request: Request, api: &Api) -> Result<Self, ApiError> {
        DefaultBodyLimit::max(COMMAND_BYTES_MAX).apply(&mut request);
        match Json::from_request(request, api).await {
            Ok(Json(command)) => Ok(Self(command)),
            Err(rejection) if rejection.status() == StatusCode::PAYLOAD_TOO_LARGE => {
                Err(ApiError::new(rejection.status(), format!("the request body exceeds {COMMAND_BYTES_MAX} bytes")))
            }
            Err(rejection) => Err(api.rejected(&rejection)),
        }
    }
}

/// A page of a list, as it is asked for.
#[derive(Debug, Clone, serde::Deserialize)]
struct Page {
    /// Only names that hold this, whatever their case.
    #[serde(default)]
    search: String,
    /// How many to leave out.
    #[serde(default)]
    skip: usize,
    /// How many to show.
    limit: Option<usize>,
}

impl Page {
    /// Shown unless asked otherwise.
    const LIMIT: usize = 100;
    /// Shown at most.
    const LIMIT_MAX: usize = 500;

    /// How many there are of those that match, and the page's own.
    fn of<T>(&self, all: Vec<T>, name: impl Fn(&T) -> &str) -> (usize, Vec<T>) {
        let is_wanted = self.filter();
        let matches: Vec<T> = all.into_iter().filter(|one| is_wanted(name(one))).collect();
        (matches.len(), matches.into_iter().skip(self.skip).take(self.limit()).collect())
    }

    fn filter(&self) -> impl Fn(&str) -> bool + use<> {
        let wanted = self.search.to_lowercase();
        move |name| wanted.is_empty() || name.to_lowercase().contains(&wanted)
    }

    fn limit(&self) -> usize {
        self.limit.unwrap_or(Self::LIMIT).min(Self::LIMIT_MAX)
    }
}

#[cfg(test)]
mod tests;
