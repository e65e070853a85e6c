//! Runs each change once, however often its request is repeated.
//!
//! A request names its change in `Idempotency-Key`. The change runs to its end even if the connection is lost, and a
//! repetition gets the stored response. The responses are kept only in memory, so a repetition also sends the *epoch*
//! in which it was first sent. If its response may have been forgotten since then, it is refused instead of run.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::SystemTime;

use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::watch;

use crate::viewer::UserId;

/// Names a change in its request. A response has it too if it is that change's final result.
const KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The epoch in which a repeated request was first sent.
const FIRST_SENT: HeaderName = HeaderName::from_static("x-pillion-first-sent");
/// The current epoch, in every response: the process and the number of changes that it has started.
pub(crate) const EPOCH: HeaderName = HeaderName::from_static("x-pillion-epoch");

const KEY_BYTES_MAX: usize = 128;
/// The most changes that are remembered, and the most bytes in their responses.
const CHANGES_MAX: usize = 128;
const RESPONSE_BYTES_MAX: usize = 128 << 10;

/// The recent changes of this process.
pub(crate) struct Changes {
    /// Tells this process from an earlier one, and from another member of a replica set.
    process: String,
    recent: Mutex<Recent>,
}

/// A request that names its change.
pub(crate) struct NamedChange {
    identity: Identity,
    first_sent: Option<String>,
}

/// A key belongs to one user and one path, so nobody gets another user's response.
#[derive(Clone, PartialEq, Eq)]
struct Identity {
    key: HeaderValue,
    user: Option<UserId>,
    path: String,
}

#[derive(Default)]
struct Recent {
    /// The oldest comes first.
    changes: VecDeque<(Identity, Outcome)>,
    /// The number of changes before those.
    forgotten: u64,
}

/// A change's response, which is `None` while the change runs.
type Outcome = watch::Receiver<Option<Response<Bytes>>>;

impl NamedChange {
    /// `None` if the request has no key.
    pub(crate) fn of(headers: &HeaderMap, user: Option<UserId>, path: &str) -> Option<Self> {
        // A copy does not keep the connection's buffer alive.
        let key = HeaderValue::from_bytes(headers.get(KEY)?.as_bytes()).ok()?;
        let first_sent = headers.get(FIRST_SENT).map(|epoch| epoch.to_str().unwrap_or_default().to_owned());
        Some(Self { identity: Identity { key, user, path: path.to_owned() }, first_sent })
    }
}

impl Changes {
    pub(crate) fn new() -> Arc<Self> {
        let started = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Arc::new(Self { process: format!("{:x}", started.as_nanos()), recent: Mutex::default() })
    }

    pub(crate) fn epoch(&self) -> String {
        let recent = self.recent.lock();
        format!("{}-{}", self.process, recent.forgotten + recent.changes.len() as u64)
    }

    /// Runs `work` unless this change has been started before, and returns the change's response.
    pub(crate) async fn run_once(
        self: &Arc<Self>,
        change: NamedChange,
        work: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        let key = change.identity.key.clone();
        if key.len() > KEY_BYTES_MAX {
            return refusal(StatusCode::BAD_REQUEST, &format!("the Idempotency-Key exceeds {KEY_BYTES_MAX} bytes"));
        }
        let mut response = match self.find_or_start(change, work) {
            Some(mut outcome) => match outcome.wait_for(Option::is_some).await.ok().and_then(|done| done.clone()) {
                Some(response) => response.map(Body::from),
                None => return refusal(StatusCode::SERVICE_UNAVAILABLE, "pillion is stopping"),
            },
            None => refusal(
                StatusCode::CONFLICT,
                "pillion has restarted or made many other changes since this one was first sent, so it cannot tell \
                 whether this one was made. Nothing was changed now. Check the current state before you send it again",
            ),
        };
        response.headers_mut().insert(KEY, key);
        response
    }

    /// `None` for a repetition whose first attempt may have been forgotten.
    fn find_or_start(
        self: &Arc<Self>,
        change: NamedChange,
        work: impl Future<Output = Response> + Send + 'static,
    ) -> Option<Outcome> {
        let mut recent = self.recent.lock();
        if let Some((_, outcome)) = recent.changes.iter().find(|(identity, _)| *identity == change.identity) {
            return Some(outcome.clone());
        }
        if change.first_sent.is_some_and(|epoch| !remembers_since(&epoch, &self.process, recent.forgotten)) {
            return None;
        }
        let (done, outcome) = watch::channel(None);
        recent.changes.push_back((change.identity, outcome.clone()));
        let changes = Arc::clone(self);
        tokio::spawn(async move {
            let (head, body) = work.await.into_parts();
            // A copy does not keep the request's memory reserved.
            let body = Bytes::copy_from_slice(&to_bytes(body, usize::MAX).await.unwrap_or_default());
            done.send_replace(Some(Response::from_parts(head, body)));
            changes.recent.lock().trim();
        });
        Some(outcome)
    }
}

impl Recent {
    fn trim(&mut self) {
        let size = |outcome: &Outcome| outcome.borrow().as_ref().map_or(0, |response| response.body().len());
        while self.changes.len() > CHANGES_MAX
            || self.changes.iter().map(|(_, outcome)| size(outcome)).sum::<usize>() > RESPONSE_BYTES_MAX
        {
            self.changes.pop_front();
            self.forgotten += 1;
        }
    }
}

/// Whether `process`, which has forgotten its first `forgotten` changes, remembers all that it has started since `epoch`.
fn remembers_since(epoch: &str, process: &str, forgotten: u64) -> bool {
    epoch.split_once('-').is_some_and(|(sent_to, started)| {
        sent_to == process && started.parse::<u64>().is_ok_and(|started| started >= forgotten)
    })
}

fn refusal(status: StatusCode, reason: &str) -> Response {
    (status, Json(json!({ "error": reason }))).into_response()
}

#[cfg(test)]
mod tests;
