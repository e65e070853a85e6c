//! The page's JSON API: what is asked of the broker and the connectors in this process, and of any cluster by Kafka's
//! protocol.
//!
//! Every list has a page, every payload a length, every wait an end. Numbers come as they are counted; the page makes
//! rates of them.

mod access;
mod avro;
mod broker;
mod captured_tables;
mod change;
mod clients;
mod cluster;
mod connectors;
mod dead_letters;
mod decoder;
mod dismiss;
mod error;
mod filter;
mod flow;
mod group;
mod groups;
mod messages;
mod overview;
mod payload;
mod produce;
mod redelivery;
mod rejection;
mod replica_set;
mod reset_offsets;
mod rows;
mod sagas;
mod scan;
mod search;
mod share_group;
mod subscriptions;
pub mod timeline;
mod topic_admin;
mod topics;
mod traces;
mod waiting;
mod waiting_actions;

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, FromRequest, Request};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{MethodRouter, any, get, post};
use axum::{Extension, Json, Router};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::config::ConsoleConfig;
use crate::history::History;
use crate::memory::{Cost, FIX, Memory};
use crate::viewer::Role;
use crate::watched::Watched;
pub(crate) use clients::Clients;
use cluster::ClusterClient;
use error::ApiError;
use rows::Rows;

/// The largest request body.
const BODY_BYTES_MAX: usize = 2 << 20;
/// The largest body of a request that holds only names and settings.
const COMMAND_BYTES_MAX: usize = 16 << 10;

/// A path, the least role for it when there is a login, and its handlers. `Role::User` is enough only where the
/// response comes from the user's client or the user's view of the broker, which apply the ACLs.
type Route = (&'static str, Role, fn() -> MethodRouter<Api>);

const ROUTES: &[Route] = &[
    ("/api/overview", Role::User, || get(overview::overview)),
    ("/api/dismiss", Role::Operator, || post(dismiss::dismiss)),
    ("/api/flow", Role::Monitor, || get(flow::describe)),
    ("/api/history", Role::Monitor, || get(overview::history)),
    ("/api/topics", Role::User, || get(topics::list)),
    ("/api/topic", Role::User, || get(topics::describe)),
    ("/api/topic/create", Role::User, || post(topic_admin::create)),
    ("/api/topic/configure", Role::User, || post(topic_admin::configure)),
    ("/api/topic/delete", Role::User, || post(topic_admin::delete)),
    ("/api/messages", Role::User, || get(search::page).post(produce::produce)),
    ("/api/message", Role::User, || get(messages::one)),
    ("/api/message/download", Role::User, || get(messages::download)),
    ("/api/timeline", Role::User, || get(timeline::show)),
    ("/api/groups", Role::User, || get(groups::list)),
    ("/api/group", Role::User, || get(group::describe)),
    ("/api/group/reset-offsets", Role::User, || post(reset_offsets::reset)),
    ("/api/share-group", Role::User, || get(share_group::describe)),
    ("/api/users", Role::Monitor, || get(access::users)),
    ("/api/acls", Role::Monitor, || get(access::acls)),
    ("/api/connectors", Role::Monitor, || get(connectors::list)),
    ("/api/connector", Role::Monitor, || get(connectors::describe)),
    ("/api/connector/timers", Role::Operator, || get(waiting::of_connector)),
    ("/api/connector/pause", Role::Operator, || post(connectors::pause)),
    ("/api/connector/resume", Role::Operator, || post(connectors::resume)),
    ("/api/captured-tables", Role::Monitor, || get(captured_tables::list)),
    ("/api/dead-letter", Role::Operator, || get(dead_letters::describe)),
    ("/api/dead-letters", Role::User, || get(dead_letters::list)),
    ("/api/dead-letters/dismiss", Role::Operator, || post(dead_letters::dismiss)),
    ("/api/dead-letters/replay", Role::Operator, || post(dead_letters::replay)),
    ("/api/subscriptions", Role::Monitor, || get(subscriptions::list)),
    ("/api/subscription", Role::Monitor, || get(subscriptions::describe)),
    ("/api/subscription/events", Role::Operator, || get(waiting::pending)),
    ("/api/subscription/failing", Role::Operator, || get(waiting::failing)),
    ("/api/subscription/discarded", Role::Operator, || get(waiting::discarded)),
    ("/api/subscription/types", Role::Administrator, || get(subscriptions::types)),
    ("/api/subscription/retry", Role::Operator, || post(waiting_actions::retry)),
    ("/api/subscription/discard", Role::Operator, || post(waiting_actions::discard)),
    ("/api/subscription/redelivery", Role::Operator, || get(redelivery::describe)),
    ("/api/subscription/redeliver", Role::Operator, || post(redelivery::redeliver)),
    ("/api/sagas", Role::Administrator, || get(sagas::list)),
    ("/api/saga", Role::Administrator, || get(sagas::describe)),
    ("/api/traces", Role::Administrator, || get(traces::list)),
    ("/api/trace", Role::Administrator, || get(traces::describe)),
    ("/api/broker", Role::Monitor, || get(broker::describe)),
    ("/api/replica-set", Role::Monitor, || get(replica_set::describe)),
];

/// The least role for a path of the API.
pub(crate) fn required_role(path: &str) -> Option<Role> {
    ROUTES.iter().find(|(known, ..)| *known == path).map(|(_, role, _)| *role)
}

/// The API's routes. Each request gets an [`Api`] for the view that the guard gave it.
pub(crate) fn routes(clients: &Arc<Clients>, history: &Arc<History>, config: ConsoleConfig, memory: &Memory) -> Router {
    // A produced record is in memory as a body, parsed, in its batch and in its request.
    let body_bytes_max = (memory.bytes_for(Cost::Search) / 4).min(BODY_BYTES_MAX);
    let config = Arc::new(config);
    let router = ROUTES.iter().fold(Router::new(), |router, &(path, _, handlers)| {
        let (clients, history, config) = (Arc::clone(clients), Arc::clone(history), Arc::clone(&config));
        let serve = move |Extension(watched): Extension<Watched>, request: Request| async move {
            let api = Api { cluster: clients.of(&watched), watched, history, config, body_bytes_max };
            rejection::explain_query(handlers().call(request, api).await).await
        };
        router.route(path, any(serve))
    });
    router.layer(DefaultBodyLimit::max(body_bytes_max))
}

/// What one request reaches. `watched` and `cluster` are restricted to its user.
#[derive(Clone)]
struct Api {
    watched: Watched,
    cluster: Arc<ClusterClient>,
    history: Arc<History>,
    config: Arc<ConsoleConfig>,
    body_bytes_max: usize,
}

impl Api {
    /// The error for a request body that cannot be used.
    fn rejected(&self, rejection: &JsonRejection) -> ApiError {
        if rejection.status() != StatusCode::PAYLOAD_TOO_LARGE {
            return ApiError::new(rejection.status(), rejection::explain(&rejection.body_text()));
        }
        let fix = if self.body_bytes_max < BODY_BYTES_MAX { format!(", or {FIX}") } else { String::new() };
        let reason = format!("the request body exceeds {} bytes; use the command line{fix}", self.body_bytes_max);
        tracing::warn!("refused a console request: {reason}");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, reason)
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
    /// The number of matches on earlier pages, which the previous response returned as `resume`.
    #[serde(default, rename = "resume")]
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

    /// The response for a page of `total` matches. `members` is an object with its other members. A page that was cut
    /// to fit into memory is complete, because the next one continues after its last row.
    fn respond(&self, mut members: Value, total: usize, name: &str, rows: Rows) -> Response {
        members["total"] = total.into();
        members["resume"] = self.resume(total, rows.len()).into();
        rows::respond(members, [(name, rows.into_page())])
    }

    /// The cursor of the page after one with `shown` of the `total` matches, unless that was the last.
    fn resume(&self, total: usize, shown: usize) -> Option<String> {
        let end = self.skip.saturating_add(shown);
        (end < total).then(|| end.to_string())
    }

    fn filter(&self) -> impl Fn(&str) -> bool + use<> {
        let wanted = self.search.to_lowercase();
        move |name| wanted.is_empty() || name.to_lowercase().contains(&wanted)
    }

    fn limit(&self) -> usize {
        self.limit.unwrap_or(Self::LIMIT).clamp(1, Self::LIMIT_MAX)
    }
}

#[cfg(test)]
mod tests;
