//! Whether a fetch stands for itself or goes on with a session, and what its answer speaks of.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use pillion_wire::ErrorCode;
use pillion_wire::messages::FetchRequest;
use tokio::sync::Semaphore;

use super::cold::{COLD_READS_MAX, READ_AHEADS_MAX};
use super::search::Search;
use super::sessions::{SessionCache, SessionLimits, SharedSession};
use super::wanted::{Wanted, forgotten, wanted};
use crate::accounting::WarningRate;
use crate::api::network::session::{ConnectionId, Session};
use crate::config::{BrokerConfig, Limits, MemoryBudget};
use crate::storage::names::TOPIC_NAME_BYTES_MAX;

/// The session epoch that asks for a session.
const INITIAL_EPOCH: i32 = 0;
/// The session epoch of a client that wants none.
const FINAL_EPOCH: i32 = -1;
/// The first version that names topics by id.
const TOPIC_IDS_SINCE: i16 = 13;
/// Partitions in all sessions together, at less than 64 bytes each.
const SESSION_PARTITIONS_MAX: usize = 250_000;

/// What fetches of one broker share.
pub(crate) struct FetchState {
    sessions: Mutex<SessionCache>,
    /// Answers that may wait for the disk at the same time.
    pub(crate) cold_reads: Arc<Semaphore>,
    /// Read-aheads that may go on at the same time.
    pub(super) read_aheads: Arc<Semaphore>,
    /// The checks for aborted records that may be queued.
    pub(super) abort_checks: Arc<Semaphore>,
    unparked: WarningRate,
}

/// What a request asks for, together with its session.
pub(super) struct Asked {
    pub(super) wanted: Vec<Wanted>,
    /// The place to look at first.
    pub(super) first: usize,
    pub(super) context: Context,
}

/// What a fetch belongs to.
pub(super) enum Context {
    /// A whole request; its answer speaks of every partition. It may have opened a session.
    Whole { connection: ConnectionId, session: Option<SharedSession> },
    /// A request within a session, of this epoch; its answer speaks of what has changed.
    Changes { session: SharedSession, epoch: i32 },
}

impl FetchState {
    pub(crate) fn new(config: &BrokerConfig, limits: &Limits) -> Self {
        let in_budget = limits.requests.map_or(usize::MAX, |limits| limits.session_partitions);
        let limits = SessionLimits {
            sessions: config.fetch_sessions_max,
            partitions: SESSION_PARTITIONS_MAX.min(in_budget),
            safe_for: config.fetch_session_safe_for,
        };
        Self {
            sessions: Mutex::new(SessionCache::new(limits)),
            cold_reads: Arc::new(Semaphore::new(COLD_READS_MAX)),
            read_aheads: Arc::new(Semaphore::new(READ_AHEADS_MAX)),
            abort_checks: Arc::new(Semaphore::new(super::aborted_reads::CHECKS_MAX)),
            unparked: WarningRate::default(),
        }
    }

    /// Logs that a fetch had no memory to wait for records.
    pub(super) fn warn_of_unparked(&self) {
        if self.unparked.is_due() {
            tracing::warn!(
                "responding to a fetch without waiting for records: waiting fetches exceed their share of {}",
                MemoryBudget::KEY
            );
        }
    }

    /// Ends the session of a connection, which is gone.
    pub(crate) fn disconnected(&self, connection: ConnectionId) {
        self.sessions.lock().disconnected(connection);
    }

    /// Takes a request in. Its lists of topics are taken out of it.
    ///
    /// # Errors
    /// What is wrong with its session.
    pub(super) fn begin(&self, client: &Session, version: i16, request: &mut FetchRequest) -> Result<Asked, ErrorCode> {
        let (id, epoch, by_id) = (request.session_id, request.session_epoch, version >= TOPIC_IDS_SINCE);
        let (connection, principal) = (client.id, &client.principal);
        let wanted = wanted(std::mem::take(&mut request.topics), by_id);
        let now = Instant::now();
        // No topic has such a name, and a session would keep it in memory.
        let has_long_name = wanted.iter().any(|wanted| wanted.topic.name.len() > TOPIC_NAME_BYTES_MAX);
        if epoch == INITIAL_EPOCH || epoch == FINAL_EPOCH {
            let mut sessions = self.sessions.lock();
            if !sessions.is_foreign(id, principal) {
                sessions.close(id);
            }
            sessions.set_owner(connection, principal);
            let first = sessions.take_first(connection);
            let first = first.and_then(|first| wanted.iter().position(|wanted| wanted.key() == first.key()));
            let session = if epoch == INITIAL_EPOCH && !has_long_name {
                sessions.open(connection, by_id, &wanted, now, rand::random::<i32>)
            } else {
                None
            };
            let context = Context::Whole { connection, session };
            return Ok(Asked { wanted, first: first.unwrap_or(0), context });
        }
        let forgotten = forgotten(&request.forgotten_topics_data);
        let session = {
            let mut sessions = self.sessions.lock();
            if sessions.is_foreign(id, principal) {
                return Err(ErrorCode::FetchSessionIdNotFound);
            }
            if has_long_name {
                sessions.close(id);
            }
            sessions.go_on((id, epoch), by_id, wanted, forgotten, now)?
        };
        let Some(session) = session else {
            // Kafka goes on without a session that has become empty.
            let context = Context::Whole { connection, session: None };
            return Ok(Asked { wanted: Vec::new(), first: 0, context });
        };
        let (wanted, first) = {
            let session = session.lock();
            (session.wanted(), session.first())
        };
        Ok(Asked { wanted, first, context: Context::Changes { session, epoch } })
    }
}

impl Context {
    /// Marks the places that the answer speaks of, notes them as told, and answers the session's number.
    ///
    /// # Errors
    /// INVALID_FETCH_SESSION_EPOCH when the client has not waited for this answer.
    pub(super) fn tell(&self, state: &FetchState, search: &mut Search) -> Result<i32, ErrorCode> {
        let starved = search.starved().cloned();
        match self {
            Self::Whole { connection, session } => {
                search.places.iter_mut().for_each(|place| place.is_told = true);
                let Some(session) = session else {
                    if let Some(starved) = starved {
                        state.sessions.lock().begin_with(*connection, &starved);
                    }
                    return Ok(0);
                };
                let mut session = session.lock();
                for (place, number) in search.places.iter().zip(0..) {
                    session.tell(number, &place.wanted, place.report());
                }
                session.begin_with(starved.as_ref());
                Ok(session.id())
            }
            Self::Changes { session, epoch } => {
                let mut session = session.lock();
                if !session.is_answering(*epoch) {
                    return Err(ErrorCode::InvalidFetchSessionEpoch);
                }
                for (place, number) in search.places.iter_mut().zip(0..) {
                    place.is_told = session.tell(number, &place.wanted, place.report());
                }
                session.begin_with(starved.as_ref());
                Ok(session.id())
            }
        }
    }
}
