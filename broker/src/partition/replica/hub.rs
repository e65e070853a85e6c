//! The state of replication that all logs of one term share.
//!
//! No log is locked while the hub is, so a log may call it with its own lock held.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use super::LogKey;
use crate::partition::Completion;

/// The completions that may wait for commits before producers are refused. A request that has timed out leaves its
/// completion behind, so the requests in flight are no bound. A follower stops copying while as many wait for syncs.
pub(super) const WAITERS_MAX: usize = 32 * 1024;

/// What a leader's logs may do. A follower's hub stays `Gated` until it has `Ended`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderPhase {
    /// Partitions refuse appends and commit nothing.
    Gated,
    Serving,
    /// Partitions refuse appends, and commit those that they have.
    Draining,
    /// Partitions refuse appends and fail their waiters.
    Ended,
}

/// The role of a term, the followers that commits wait for, and the followers that are connected.
pub(crate) struct ReplicationHub {
    is_leader: bool,
    term: RwLock<Term>,
    sessions: Mutex<Vec<Arc<Changes>>>,
    next_session: AtomicU64,
    waiters: AtomicUsize,
    has_failed_log: watch::Sender<bool>,
    has_lost_starts: AtomicBool,
    /// Notified when a partition's low watermark may have moved.
    pub(super) log_starts: Notify,
}

struct Term {
    phase: LeaderPhase,
    awaited: Vec<i32>,
}

/// The logs that have changed since a follower's session last asked.
struct Changes {
    id: u64,
    node: i32,
    logs: Mutex<HashSet<LogKey>>,
    wake: Notify,
}

/// A follower's connection to the leader. Compaction stays below its positions until it is dropped.
pub(crate) struct FollowerSession {
    hub: Arc<ReplicationHub>,
    changes: Arc<Changes>,
}

impl ReplicationHub {
    /// The hub of a gated leader. `awaited` are the node ids of the other members that commits wait for.
    pub(crate) fn leader(awaited: Vec<i32>) -> Arc<Self> {
        Self::new(true, awaited)
    }

    pub(crate) fn follower() -> Arc<Self> {
        Self::new(false, Vec::new())
    }

    fn new(is_leader: bool, awaited: Vec<i32>) -> Arc<Self> {
        Arc::new(Self {
            is_leader,
            term: RwLock::new(Term { phase: LeaderPhase::Gated, awaited }),
            sessions: Mutex::default(),
            next_session: AtomicU64::new(0),
            waiters: AtomicUsize::new(0),
            has_failed_log: watch::Sender::new(false),
            has_lost_starts: AtomicBool::new(false),
            log_starts: Notify::new(),
        })
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.is_leader
    }

    pub(crate) fn phase(&self) -> LeaderPhase {
        self.term.read().phase
    }

    pub(in crate::partition) fn may_commit(&self) -> bool {
        matches!(self.phase(), LeaderPhase::Serving | LeaderPhase::Draining)
    }

    /// Changes the phase, except that an ended term stays ended and a gated one does not drain. The caller then calls
    /// [`super::ReplicaLog::refresh`] on every log.
    pub(crate) fn set_phase(&self, phase: LeaderPhase) {
        let mut term = self.term.write();
        term.phase = match (term.phase, phase) {
            (LeaderPhase::Ended, _) | (LeaderPhase::Gated, LeaderPhase::Draining) => term.phase,
            (_, LeaderPhase::Serving) if !self.is_leader => term.phase,
            _ => phase,
        };
        drop(term);
        self.wake_followers();
        self.log_starts.notify_waiters();
    }

    /// Sets the node ids of the other members that commits wait for. The caller then calls
    /// [`super::ReplicaLog::refresh`] on every log.
    pub(crate) fn set_awaited(&self, awaited: Vec<i32>) {
        self.term.write().awaited = awaited;
        self.log_starts.notify_waiters();
    }

    pub(crate) fn awaited(&self) -> Vec<i32> {
        self.term.read().awaited.clone()
    }

    pub(crate) fn is_awaited(&self, node: i32) -> bool {
        self.term.read().awaited.contains(&node)
    }

    /// The lowest `offset_of` an awaited follower; `i64::MAX` if none is awaited.
    pub(super) fn lowest_awaited(&self, offset_of: impl Fn(i32) -> i64) -> i64 {
        self.term.read().awaited.iter().map(|node| offset_of(*node)).min().unwrap_or(i64::MAX)
    }

    /// Begins a follower's session, which replaces any earlier one of that node.
    pub(crate) fn connect(self: &Arc<Self>, node: i32) -> FollowerSession {
        let id = self.next_session.fetch_add(1, Ordering::Relaxed);
        let changes = Arc::new(Changes { id, node, logs: Mutex::default(), wake: Notify::new() });
        let mut sessions = self.sessions.lock();
        sessions.retain(|session| session.node != node);
        sessions.push(Arc::clone(&changes));
        FollowerSession { hub: Arc::clone(self), changes }
    }

    pub(super) fn is_connected(&self, session: u64) -> bool {
        self.sessions.lock().iter().any(|connected| connected.id == session)
    }

    /// Records that a log's positions have changed. Unless `is_urgent`, the followers learn it with their next fetch.
    pub(crate) fn log_changed(&self, key: LogKey, is_urgent: bool) {
        for session in self.sessions.lock().iter() {
            session.logs.lock().insert(key);
            if is_urgent {
                session.wake.notify_one();
            }
        }
    }

    pub(in crate::partition) fn wake_followers(&self) {
        self.sessions.lock().iter().for_each(|session| session.wake.notify_one());
    }

    /// Records that a log is offline.
    pub(crate) fn report_failed_log(&self) {
        self.has_failed_log.send_replace(true);
    }

    /// Becomes true when a log is offline, which may be so from the term's start.
    pub(crate) fn failed_log(&self) -> watch::Receiver<bool> {
        self.has_failed_log.subscribe()
    }

    /// Records that the logs were opened without their stored starts.
    pub(crate) fn report_lost_starts(&self) {
        self.has_lost_starts.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_lost_starts(&self) -> bool {
        self.has_lost_starts.load(Ordering::Relaxed)
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn has_too_many_waiters(&self) -> bool {
        self.waiters.load(Ordering::Relaxed) >= WAITERS_MAX
    }

    /// Counts `completion` as waiting until it is called.
    pub(in crate::partition) fn count_waiter(self: &Arc<Self>, completion: Completion) -> Completion {
        self.waiters.fetch_add(1, Ordering::Relaxed);
        let hub = Arc::clone(self);
        Box::new(move |outcome| {
            hub.waiters.fetch_sub(1, Ordering::Relaxed);
            completion(outcome);
        })
    }
}

impl FollowerSession {
    pub(crate) fn node(&self) -> i32 {
        self.changes.node
    }

    pub(super) fn id(&self) -> u64 {
        self.changes.id
    }

    /// The logs whose end, high watermark or start has moved since the last call.
    pub(crate) fn take_changed(&self) -> HashSet<LogKey> {
        std::mem::take(&mut self.changes.logs.lock())
    }

    /// Completes after an urgent change since the last call, and sometimes without one. It is cancel safe.
    pub(crate) async fn changed(&self) {
        self.changes.wake.notified().await;
    }
}

impl Drop for FollowerSession {
    fn drop(&mut self) {
        self.hub.sessions.lock().retain(|session| session.id != self.changes.id);
    }
}
