//! Responses to `acks=all` that wait for commits, and their timeouts in a replica set.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use pillion_wire::ErrorCode;
use pillion_wire::messages::ProduceResponse;
use tokio::time::Instant;

use super::{explanation, refusal};
use crate::api::network::Responder;
use crate::api::replica_set::is_isolated;
use crate::partition::{AppendError, Partition, PartitionShared};
use crate::state::cluster::ClusterHandle;

/// How often timeouts are checked while any request waits.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// An offset that must be committed before a batch is acknowledged.
pub(super) struct Awaited {
    /// The indexes of the batch's topic and partition in the response.
    pub(super) place: (usize, usize),
    pub(super) log: Arc<Partition>,
    pub(super) end: i64,
    /// The members that must have it, if a commit alone does not guarantee that many.
    pub(super) copies: Option<usize>,
    /// Whether the batch belongs to a conditional commit, which succeeds even if the topic is deleted before the sync.
    pub(super) is_decided: bool,
}

/// A response that some commits still have to confirm. It is empty once it has been sent.
pub(super) struct Pending(Mutex<Option<Unsent>>);

struct Unsent {
    responder: Responder,
    response: ProduceResponse,
    waiting: usize,
}

/// Responds once every batch is committed or has failed. Returns `None` if there was none to wait for.
pub(super) fn answer_when_durable(
    responder: Responder,
    response: ProduceResponse,
    appended: Vec<Awaited>,
    shared: &PartitionShared,
) -> Option<Arc<Pending>> {
    if appended.is_empty() {
        responder.answer(&response);
        return None;
    }
    let pending = Arc::new(Pending(Mutex::new(Some(Unsent { responder, response, waiting: appended.len() }))));
    for Awaited { place, log, end, copies, is_decided } in appended {
        let (pending, needed) =
            (Arc::clone(&pending), copies.and_then(|copies| Some((copies, shared.replication.clone()?))));
        let settle = move |result: Result<(), AppendError>| {
            let error = match result {
                Err(AppendError::Deleted) if is_decided => None,
                Err(error) => Some((ErrorCode::from(&error), Some(error.to_string()))),
                Ok(()) if needed.is_some_and(|(copies, hub)| hub.awaited().len() + 1 < copies) => {
                    let code = ErrorCode::NotEnoughReplicasAfterAppend;
                    Some((code, explanation(code)))
                }
                Ok(()) => None,
            };
            pending.settle(place, error);
        };
        log.answer_when_durable(end, Box::new(settle));
    }
    Some(pending)
}

impl Pending {
    fn settle(&self, (topic, partition): (usize, usize), error: Option<(ErrorCode, Option<String>)>) {
        let mut state = self.0.lock();
        let Some(unsent) = state.as_mut() else { return };
        if let Some((code, message)) = error {
            let result = &mut unsent.response.responses[topic].partition_responses[partition];
            *result = refusal(result.index, code, message);
        }
        unsent.waiting -= 1;
        if let Some(Unsent { responder, response, .. }) = state.take_if(|unsent| unsent.waiting == 0) {
            responder.answer(&response);
        }
    }

    /// Fails every appended batch. One follower holds up all logs, so they are not told apart.
    fn expire(&self, code: ErrorCode) {
        let Some(Unsent { responder, mut response, .. }) = self.0.lock().take() else { return };
        let results = response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses);
        for result in results.filter(|result| result.error_code == ErrorCode::None.code()) {
            *result = refusal(result.index, code, explanation(code));
        }
        responder.answer(&response);
    }
}

/// The deadlines of pending responses. One task checks them all, so that a request costs no timer of its own.
#[derive(Default)]
pub(crate) struct ProduceTimeouts(Arc<Mutex<Deadlines>>);

#[derive(Default)]
struct Deadlines {
    pending: VecDeque<(Instant, Weak<Pending>)>,
    has_task: bool,
}

impl ProduceTimeouts {
    /// Must be called within the runtime.
    pub(super) fn watch(&self, pending: &Arc<Pending>, timeout: Duration, cluster: &Arc<ClusterHandle>) {
        let mut deadlines = self.0.lock();
        while deadlines.pending.pop_front_if(|(_, pending)| pending.strong_count() == 0).is_some() {}
        deadlines.pending.push_back((Instant::now() + timeout, Arc::downgrade(pending)));
        if !std::mem::replace(&mut deadlines.has_task, true) {
            tokio::spawn(expire_overdue(Arc::clone(&self.0), Arc::clone(cluster)));
        }
    }
}

/// Runs until no response is pending. An isolated leader fails all of them: a producer looks for the successor only
/// after an error, and its Metadata request may wait on the same connection.
async fn expire_overdue(deadlines: Arc<Mutex<Deadlines>>, cluster: Arc<ClusterHandle>) {
    let mut has_task = true;
    while has_task {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_isolated = is_isolated(&cluster.view());
        let (now, mut overdue, mut deadlines) = (Instant::now(), Vec::new(), deadlines.lock());
        deadlines.pending.retain(|(deadline, pending)| {
            let is_overdue = is_isolated || *deadline <= now;
            if is_overdue {
                overdue.extend(pending.upgrade());
            }
            !is_overdue && pending.strong_count() > 0
        });
        has_task = !deadlines.pending.is_empty();
        deadlines.has_task = has_task;
        drop(deadlines);
        let code = if is_isolated { ErrorCode::NotLeaderOrFollower } else { ErrorCode::RequestTimedOut };
        overdue.iter().for_each(|pending| pending.expire(code));
    }
}
