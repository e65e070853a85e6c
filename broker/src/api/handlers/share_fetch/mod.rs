//! ShareFetch (78), versions 1 to 2: acknowledges records, then acquires more for a share group's member (KIP-932).
//!
//! The session and the acknowledgements are handled in the order of the requests. A task then waits until the
//! acknowledgements are durable, and for records: it is woken by a high watermark, by released records, and when the
//! in-flight limit has room again. The response has the log's batches as they are, with the acquired offsets in them.

mod acquisition;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pillion_wire::ErrorCode;
use pillion_wire::messages::share_fetch::{NodeEndpoint, PartitionData, ShareFetchableTopicResponse};
use pillion_wire::messages::{ShareFetchRequest, ShareFetchResponse};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::share_acknowledge::{Applied, Batches, Readable, by_topic, coded, lock_timeout_ms};
use super::share_sessions::{CLOSE, OPEN, PartitionId, SessionKey};
use super::topology::{is_misdirected, name_leader};
use crate::api::dispatch::{Call, Flow, Parked};
use crate::api::network::Responder;
use crate::api::network::listener::Listener;
use crate::coordinator::share::Refusal;
use crate::coordinator::share::coordinator::Member;
use crate::partition::HighWatermarkWatcher;
use acquisition::{Acquisition, Round};

/// The memory of a fetch that has not been answered, and of each of its partitions.
const FETCH_BYTES: usize = 2 << 10;
const PARTITION_BYTES: usize = 384;
/// A fetch of up to this many bytes can always wait for records.
const SMALL_FETCH_BYTES: usize = 8 << 10;
/// The pause after a response that would otherwise make its client fetch in a tight loop.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The rounds that a fetch may take after its deadline: a new share partition needs one to be initialized.
const LATE_ROUNDS_MAX: usize = 4;

pub(crate) fn handle(mut call: Call, mut request: ShareFetchRequest) -> Flow {
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let mut batches = Batches::new();
    for topic in std::mem::take(&mut request.topics) {
        for partition in topic.partitions {
            let id = (topic.topic_id, partition.partition_index);
            batches.entry(id).or_default().extend(partition.acknowledgement_batches);
        }
    }
    let named: Vec<PartitionId> = batches.keys().copied().collect();
    batches.retain(|_, batches| !batches.is_empty());
    let (member, partitions) = match continue_session(&call, &request, &named, !batches.is_empty()) {
        Ok(session) => session,
        Err(refusal) => {
            let (error_code, error_message) = coded(Err(refusal));
            call.answer(&ShareFetchResponse { error_code, error_message, ..ShareFetchResponse::default() });
            let is_full = refusal.0 == ErrorCode::ShareSessionLimitReached;
            return if is_full { Flow::Pause(wait.min(PAUSE_MAX)) } else { Flow::Done };
        }
    };
    let mut readable = Readable::new(&call);
    let applied = Applied::of(&call.broker, &mut readable, &member, &batches, request.is_renew_ack);
    if request.share_session_epoch == CLOSE {
        call.broker.shares.release(&member);
    }
    let partitions = if request.max_records > 0 { partitions } else { Vec::new() };
    let memory = FETCH_BYTES + partitions.len().max(named.len()) * PARTITION_BYTES;
    let parked = &call.resources.accounts.parked;
    let may_park = readable.unavailable.is_none() && (memory <= SMALL_FETCH_BYTES || parked.has_room(memory, 100));
    call.responder.hold(if may_park { parked } else { &call.resources.accounts.pending }.charge(memory));
    let deadline = Instant::now() + if may_park && request.min_bytes > 0 { wait } else { Duration::ZERO };
    let wakeup = Arc::new(Wakeup { deadline, is_over: AtomicBool::new(false), notify: Notify::new() });
    let partitions = partitions.into_iter().map(|id| (id, readable.find(id), named.binary_search(&id).is_ok()));
    let acquisition = Acquisition::new(&call, member, &request, partitions);
    tokio::spawn(serve((call.responder, call.session.listener), acquisition, applied, named, Arc::clone(&wakeup)));
    if may_park { Flow::Parked(wakeup) } else { Flow::Pause(wait.min(PAUSE_MAX)) }
}

fn continue_session(
    call: &Call,
    request: &ShareFetchRequest,
    named: &[PartitionId],
    has_acknowledgements: bool,
) -> Result<(Arc<Member>, Vec<PartitionId>), Refusal> {
    let key = SessionKey::authorize(call, request.group_id.as_deref(), request.member_id.as_deref())?;
    let limits = [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms];
    if request.is_renew_ack && limits != [0; 4] {
        return Err((ErrorCode::InvalidRequest, "a fetch that renews locks must have 0 for its sizes and its wait"));
    }
    if request.share_session_epoch == OPEN && has_acknowledgements {
        return Err((ErrorCode::InvalidRequest, "a fetch that opens a share session cannot acknowledge records"));
    }
    let forgotten = request.forgotten_topics_data.iter();
    let forgotten = forgotten.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
    call.resources.share_sessions.fetch(call, (&key, request.share_session_epoch), named, forgotten)
}

async fn serve(
    (responder, listener): (Responder, Arc<Listener>),
    mut acquisition: Acquisition,
    applied: Applied,
    named: Vec<PartitionId>,
    wakeup: Arc<Wakeup>,
) {
    // Locks begin after the sync, so that a slow disk does not use them up.
    let acknowledged = applied.outcomes().await;
    let (mut watches, mut late_rounds) = (None, 0);
    while !responder.is_closed() && late_rounds < LATE_ROUNDS_MAX {
        let is_late = wakeup.is_over.load(Ordering::Acquire) || Instant::now() >= wakeup.deadline;
        late_rounds += usize::from(is_late);
        match acquisition.round(is_late).await {
            Round::Respond => break,
            Round::Again => tokio::task::yield_now().await,
            Round::Wait if is_late => break,
            // Another round follows, for what happened before the watches were in place.
            Round::Wait if watches.is_none() => watches = Some(acquisition.watch(&(Arc::clone(&wakeup) as _))),
            Round::Wait => wakeup.notify.notified().await,
            Round::Loading => drop(tokio::time::timeout(PAUSE_MAX, wakeup.notify.notified()).await),
        }
    }
    wakeup.is_over.store(true, Ordering::Release);
    drop(watches);
    let acquisition_lock_timeout_ms = lock_timeout_ms(acquisition.broker(), acquisition.member());
    let blank = |(_, partition_index): PartitionId| PartitionData { partition_index, ..PartitionData::default() };
    let mut partitions: BTreeMap<_, _> = named.into_iter().map(|id| (id, blank(id))).collect();
    let broker = Arc::clone(acquisition.broker());
    let (fetched, slices) = acquisition.finish();
    partitions.extend(fetched);
    for (id, outcome) in acknowledged {
        let data = partitions.entry(id).or_insert_with(|| blank(id));
        (data.acknowledge_error_code, data.acknowledge_error_message) = coded(outcome);
    }
    let partitions = partitions.into_iter().map(|((topic_id, _), data)| (topic_id, data));
    let responses = by_topic(partitions, |topic_id, partitions| ShareFetchableTopicResponse { topic_id, partitions });
    let mut response = ShareFetchResponse { acquisition_lock_timeout_ms, responses, ..ShareFetchResponse::default() };
    name_leader!(response, partitions, |data| is_misdirected(data.error_code), &broker, &listener);
    responder.answer_with_slices(&response, &slices);
}

/// Wakes a waiting fetch's task. The connection enforces the deadline.
struct Wakeup {
    deadline: Instant,
    /// The fetch is answered, or must not wait any longer.
    is_over: AtomicBool,
    notify: Notify,
}

impl HighWatermarkWatcher for Wakeup {
    fn is_done(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    fn moved(&self) {
        self.notify.notify_one();
    }
}

impl Parked for Wakeup {
    fn deadline(&self) -> Instant {
        self.deadline
    }

    fn is_done(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    fn expire(&self) {
        self.is_over.store(true, Ordering::Release);
        self.notify.notify_one();
    }

    fn abandon(&self) {
        self.expire();
    }
}
