//! Fetch (1), versions 4 to 18: batches below the high watermark, as they lie in the log.
//!
//! A request stands for itself, or says what has changed since its session's last (KIP-227, `session.rs`). What it
//! asks for is searched for in memory (`search.rs`); too little is waited for (`pending.rs`), what is not in memory is
//! brought there by a blocking thread (`cold.rs`). Small answers are read and sent in one call, larger ones by
//! sendfile. From version 16 on, a client that asks a follower or has an older epoch is told the leader (KIP-951).
//! In the committed view, a search only finds where the partitions end, and `visible.rs` reads their records.
//! Left out: what only replicas ask for.

mod aborted_reads;
mod answer;
pub(super) mod cold;
mod context;
mod pending;
mod search;
mod session;
mod sessions;
mod visible;
mod wanted;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pillion_wire::messages::FetchRequest;
use tokio::runtime::Handle;
use tokio::time::Instant;

pub(crate) use context::FetchState;

use crate::api::dispatch::{Call, Flow, Parked};
use crate::partition::Isolation;
use crate::security::quotas::QuotaKind;
use crate::security::{Operation, Resource};
use answer::Origin;
use context::Asked;
use pending::{PendingFetch, Waiting};
use search::{Permission, Search, View};

/// The memory of a fetch that has not been answered, and of each of its partitions.
const FETCH_BYTES: usize = 768;
const PARTITION_BYTES: usize = 224;
/// A fetch of up to this many bytes can always wait for records.
const SMALL_FETCH_BYTES: usize = 4 << 10;
/// The longest pause after a fetch that had no memory to wait. It keeps its consumer from fetching in a tight loop.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Answers at once, or when there is enough to answer.
pub(crate) fn handle(mut call: Call, mut request: FetchRequest) -> Flow {
    let asked = call.resources.fetches.begin(&call.session, call.version(), &mut request);
    let Asked { mut wanted, mut first, context } = match asked {
        Ok(asked) => asked,
        Err(code) => return call.answer(&answer::refusal(code)),
    };
    let bytes = |asked: i32| usize::try_from(asked).unwrap_or(0);
    let mut bytes_max = bytes(request.max_bytes).min(call.broker.config.fetch_bytes_max);
    if let Some(throttle) = call.responder.throttle() {
        bytes_max = throttle.meter().burst(QuotaKind::Fetch).map_or(bytes_max, |burst| bytes_max.min(burst));
        if throttle.is_exceeded(QuotaKind::Fetch) {
            // An empty response with a throttle time (KIP-219). The session has taken the request's changes.
            (wanted, first) = (Vec::new(), 0);
        }
    }
    let isolation = Isolation::from_level(request.isolation_level);
    let memory = FETCH_BYTES + wanted.len() * PARTITION_BYTES;
    let accounts = &call.resources.accounts;
    call.responder.hold(accounts.pending.charge(memory));
    let may_park = memory <= SMALL_FETCH_BYTES || accounts.parked.has_room(memory, 100);
    let permission = if request.replica_id >= 0 || request.replica_state.replica_id >= 0 {
        Permission::Replica { is_allowed: call.is_allowed(Operation::ClusterAction, Resource::Cluster) }
    } else {
        Permission::Consumer(call.access())
    };
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    // Nobody waits for what cannot be sent, nor for time that there is none of.
    let mut bytes_min = if wait.is_zero() { 0 } else { bytes(request.min_bytes).min(bytes_max) };
    let is_consumer = matches!(permission, Permission::Consumer(_)) && !call.reads_whole_log();
    if is_consumer
        && call.has_view()
        && let Some(backlog) = &accounts.backlog
    {
        // A response of short runs is copied, so it cannot be larger than this.
        bytes_min = bytes_min.min(backlog.copy_allowance().max(1));
    }
    let view = (is_consumer && call.has_view()).then_some(View { bytes_min });
    let uncommitted_reader = if is_consumer && view.is_none() {
        aborted_reads::uncommitted_reader(call.header.client_id.as_deref().unwrap_or_default(), isolation)
    } else {
        None
    };
    let search = Search::new((&call.broker, &permission), (wanted, first), bytes_max, isolation, view);
    let fetch = Arc::new(PendingFetch {
        bytes_min,
        deadline: Instant::now() + wait,
        origin: Arc::new(Origin {
            broker: call.broker,
            resources: call.resources,
            context,
            listener: call.session.listener,
            uncommitted_reader,
        }),
        runtime: Handle::current(),
        is_done: Arc::default(),
        waiting: Mutex::new(Some(Waiting { search, responder: call.responder })),
    });
    if fetch.try_answer() {
        Flow::Done
    } else if !may_park {
        fetch.origin.resources.fetches.warn_of_unparked();
        fetch.expire();
        Flow::Pause(wait.min(PAUSE_MAX))
    } else if fetch.watch(memory) {
        Flow::Done
    } else {
        Flow::Parked(fetch)
    }
}
