//! The service whose sagas the page shows, asked by HTTP: `GET /sagas?state=…` and `GET /orders/{id}`, as the order
//! service of `examples/saga` answers them.
//!
//! Invariants: an answer has a bound in bytes and in time, redirects are not followed, nothing but `ui.sagas.url` says
//! who is asked, and of an answer only the members named here are passed on. Nothing outlives the caller's wait.

use std::io::ErrorKind;
use std::time::Duration;

use hyper::StatusCode;
use pillion_trace_context::{Extraction, TRACEPARENT, http_client, redact};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Longest body taken: a hundred sagas, or a thousand lines of one, are a quarter of it.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// From connecting to the whole answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// Longest that is told of an answer which cannot be read, in characters.
const REASON_CHARS_MAX: usize = 200;
/// Longest id of an order that is asked for, in bytes.
const ID_BYTES_MAX: usize = 64;

/// A saga in the service's list.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SagaSummary {
    /// Whose saga it is, and its id.
    pub(crate) order_id: String,
    /// Such as `orchestrated`.
    style: Option<String>,
    /// Such as `STARTED`.
    state: String,
    /// Whether it waits for a person.
    #[serde(default)]
    is_parked: bool,
    /// How often was asked again since the last progress.
    attempts: Option<i64>,
    /// Why it cannot succeed.
    reason: Option<String>,
    /// The trace the order was placed in.
    trace_id: Option<String>,
}

/// An order with its saga, step by step.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OrderWithSaga {
    order_id: String,
    customer: Option<String>,
    sku: Option<String>,
    quantity: Option<i64>,
    amount_cents: Option<i64>,
    /// The order's, as its customer sees it.
    state: Option<String>,
    reason: Option<String>,
    trace_id: Option<String>,
    saga: Saga,
    /// In the order they were written down.
    #[serde(default)]
    steps: Vec<LogLine>,
}

/// How a saga stands.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Saga {
    style: Option<String>,
    state: String,
    version: Option<i64>,
    #[serde(default)]
    is_parked: bool,
    attempts: Option<i64>,
}

/// A line of a saga's log.
#[derive(Debug, Serialize, Deserialize)]
struct LogLine {
    version: Option<i64>,
    /// The saga's state after it.
    saga: Option<String>,
    /// The step it is about; none for the saga as a whole.
    step: Option<String>,
    /// The step's.
    state: Option<String>,
    detail: Option<String>,
    /// As text, in UTC (RFC 3339).
    at: Option<String>,
}

/// What `GET /sagas` answers.
#[derive(Debug, Deserialize)]
struct Listed {
    sagas: Vec<SagaSummary>,
}

/// Why the service's sagas are not known.
#[derive(Debug, Error)]
pub(crate) enum SagaServiceError {
    /// The service says so, or the id cannot be one.
    #[error("the order does not exist")]
    UnknownOrder,
    /// Nobody took the connection, or it broke.
    #[error("cannot reach {url}: {reason}. Check that the service is running and that ui.sagas.url is its address.")]
    Unreachable {
        /// `ui.sagas.url`.
        url: String,
        /// What the operating system or the protocol says.
        reason: String,
    },
    /// It took the connection and not more.
    #[error("{url} did not respond within {} s. Check the service's log and its database.", PATIENCE.as_secs())]
    TooLate {
        /// `ui.sagas.url`.
        url: String,
    },
    /// It answered with another status than 200.
    #[error(
        "{url} returned {status}. Check that ui.sagas.url is the service's own address; redirects are not followed."
    )]
    Status {
        /// `ui.sagas.url`.
        url: String,
        /// The status.
        status: StatusCode,
    },
    /// The body broke off or is longer than is taken.
    #[error(
        "the response from {url} is incomplete or larger than {bytes_max} bytes. A small memory.budget.bytes lowers this limit."
    )]
    TooLong {
        /// `ui.sagas.url`.
        url: String,
        /// The limit.
        bytes_max: usize,
    },
    /// It is not the JSON that the example's order service answers with.
    #[error(
        "the response from {url} is not saga data ({reason}). Check that ui.sagas.url is the order service's address."
    )]
    NotSagas {
        /// `ui.sagas.url`.
        url: String,
        /// What JSON's reader says, cut: it quotes what it has read.
        reason: String,
    },
}

/// Asks the service, by a connection of its own for each question.
#[derive(Debug)]
pub(crate) struct SagaService {
    /// `ui.sagas.url`.
    address: String,
    /// The same without credentials, for responses and errors.
    url: String,
    bytes_max: usize,
}

impl SagaService {
    /// The one at `ui.sagas.url`, which its setting has checked. Nothing is asked yet.
    pub(crate) fn new(url: &str, bytes_max: usize) -> Self {
        Self { address: url.to_owned(), url: redact::url(url), bytes_max: bytes_max.min(ANSWER_BYTES_MAX) }
    }

    /// Where it is.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Those in a state, as many as the service lists. `state` is one word of the service's.
    ///
    /// # Errors
    /// [`SagaServiceError`].
    pub(crate) async fn sagas(&self, state: &'static str) -> Result<Vec<SagaSummary>, SagaServiceError> {
        Ok(self.get::<Listed>(&format!("/sagas?state={state}")).await?.sagas)
    }

    /// An order and its saga.
    ///
    /// # Errors
    /// [`SagaServiceError`]; [`SagaServiceError::UnknownOrder`] where there is none.
    pub(crate) async fn order(&self, id: &str) -> Result<OrderWithSaga, SagaServiceError> {
        // It becomes a part of a path, so it holds nothing that has a meaning there.
        let is_id =
            !id.is_empty() && id.len() <= ID_BYTES_MAX && id.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        if !is_id {
            return Err(SagaServiceError::UnknownOrder);
        }
        self.get(&format!("/orders/{id}")).await.map_err(|error| match error {
            // An id that is no UUID is refused by the example's service with 400.
            SagaServiceError::Status { status: StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST, .. } => {
                SagaServiceError::UnknownOrder
            }
            other => other,
        })
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, SagaServiceError> {
        let body = self.exchange(path).await?;
        serde_json::from_slice(&body).map_err(|error| {
            let reason = error.to_string().chars().take(REASON_CHARS_MAX).collect();
            SagaServiceError::NotSagas { url: self.url.clone(), reason }
        })
    }

    /// The body of an answer with status 200.
    async fn exchange(&self, path: &str) -> Result<bytes::Bytes, SagaServiceError> {
        // An unsampled parent keeps the page's polling out of the service's traces.
        let parent = Extraction::Denied { baggage: None }.into_context().map(|context| context.traceparent.to_string());
        let (address, url, bytes_max) = (format!("{}{path}", self.address), self.url.clone(), self.bytes_max);
        let sent = http_client::request(None, PATIENCE, bytes_max, |client| {
            let request = client.get(address).header("accept", http_client::JSON);
            parent.into_iter().fold(request, |request, parent| request.header(TRACEPARENT, parent))
        });
        match sent.await {
            Ok(response) if response.status() == StatusCode::OK => Ok(response.into_body()),
            Ok(response) => Err(SagaServiceError::Status { url, status: response.status() }),
            Err(error) => Err(match error.kind() {
                ErrorKind::TimedOut => SagaServiceError::TooLate { url },
                ErrorKind::FileTooLarge | ErrorKind::UnexpectedEof => SagaServiceError::TooLong { url, bytes_max },
                _ => SagaServiceError::Unreachable { url, reason: error.to_string() },
            }),
        }
    }
}
