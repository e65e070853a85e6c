//! Share sessions: the partitions that a member fetches, and the epoch that orders its requests.
//!
//! A session belongs to the principal that opened it, and ends with the connection that opened it. Its member's locks
//! are released then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use pillion_wire::ErrorCode;
use uuid::Uuid;

use crate::accounting::Charge;
use crate::api::dispatch::Call;
use crate::api::network::session::ConnectionId;
use crate::coordinator::groups::limits::TEXT_BYTES_MAX;
use crate::coordinator::runtime::Growth;
use crate::coordinator::share::Refusal;
use crate::coordinator::share::coordinator::{Member, ShareCoordinator};
use crate::security::{Operation, Principal, Resource};

/// The epochs that open and close a session.
pub(super) const OPEN: i32 = 0;
pub(super) const CLOSE: i32 = -1;

/// Kafka's limit, which is the length of a UUID.
const MEMBER_ID_BYTES_MAX: usize = 36;
const PARTITIONS_MAX: usize = 100_000;
/// The memory of a session, and of each of its partitions.
const SESSION_BYTES: usize = 768;
const PARTITION_BYTES: usize = 48;

const NOT_FOUND: Refusal = (ErrorCode::ShareSessionNotFound, "the member has no share session. Open one with epoch 0");
const TOO_MANY: Refusal = (
    ErrorCode::ShareSessionLimitReached,
    "the broker has too many share sessions. Raise group.share.max.share.sessions",
);
const TOO_LARGE: Refusal = (ErrorCode::ShareSessionLimitReached, "a share session can have at most 100,000 partitions");

pub(super) type PartitionId = (Uuid, i32);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SessionKey {
    group: Arc<str>,
    member_id: Arc<str>,
}

impl SessionKey {
    /// Checks a request's ids, and that the connection may read as the group.
    pub(super) fn authorize(call: &Call, group: Option<&str>, member_id: Option<&str>) -> Result<Self, Refusal> {
        let group = group.filter(|group| group.len() <= TEXT_BYTES_MAX);
        let group = group.ok_or((ErrorCode::InvalidRequest, "the group id is missing or too long"))?;
        if !call.is_allowed(Operation::Read, Resource::Group(group)) {
            return Err((ErrorCode::GroupAuthorizationFailed, "the principal needs the Read permission on the group"));
        }
        let member_id = member_id.filter(|id| (1..=MEMBER_ID_BYTES_MAX).contains(&id.len()));
        let member_id = member_id.ok_or((ErrorCode::InvalidRequest, "the member id must have 1 to 36 characters"))?;
        Ok(Self { group: group.into(), member_id: member_id.into() })
    }
}

#[derive(Default)]
pub(crate) struct ShareSessions {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sessions: BTreeMap<SessionKey, Session>,
    by_connection: BTreeMap<ConnectionId, BTreeSet<SessionKey>>,
}

struct Session {
    member: Arc<Member>,
    principal: Principal,
    connection: ConnectionId,
    next_epoch: i32,
    partitions: BTreeSet<PartitionId>,
    charge: Charge,
}

impl ShareSessions {
    /// Opens, continues or closes a session for a ShareFetch, and returns its member and the partitions to fetch.
    /// After [`CLOSE`] there are none, and the caller releases the member.
    pub(super) fn fetch(
        &self,
        call: &Call,
        (key, epoch): (&SessionKey, i32),
        added: &[PartitionId],
        forgotten: impl Iterator<Item = PartitionId>,
    ) -> Result<(Arc<Member>, Vec<PartitionId>), Refusal> {
        let mut state = self.state.lock();
        let known = state.sessions.get(key);
        let is_known = |id: &&PartitionId| epoch != OPEN && known.is_some_and(|known| known.partitions.contains(id));
        let new = if epoch == CLOSE { 0 } else { added.len() - added.iter().filter(is_known).count() };
        let growth = known.map_or(footprint(key, new), |_| new * PARTITION_BYTES);
        if known.map_or(0, |known| known.partitions.len()) + new > PARTITIONS_MAX {
            return Err(TOO_LARGE);
        }
        let memory = call.broker.shares.memory();
        if !memory.admits(Growth::Member, growth, "a share session") {
            return Err((ErrorCode::ShareSessionLimitReached, memory.shortage()));
        }
        let member = if epoch == OPEN { state.open(call, key)? } else { state.advance(call, key, epoch)? };
        let Some(session) = state.sessions.get_mut(key) else { return Ok((member, Vec::new())) };
        session.partitions.extend(added);
        for id in forgotten {
            session.partitions.remove(&id);
        }
        session.charge.set(footprint(key, session.partitions.len()));
        Ok((member, session.partitions.iter().copied().collect()))
    }

    /// Continues or closes a session for a ShareAcknowledge. After [`CLOSE`], the caller releases the member.
    pub(super) fn acknowledge(&self, call: &Call, key: &SessionKey, epoch: i32) -> Result<Arc<Member>, Refusal> {
        if epoch == OPEN {
            return Err((ErrorCode::InvalidShareSessionEpoch, "only ShareFetch can open a share session"));
        }
        self.state.lock().advance(call, key, epoch)
    }

    /// Ends the sessions of a connection that has closed.
    pub(crate) fn disconnected(&self, connection: ConnectionId, shares: &ShareCoordinator) {
        let mut state = self.state.lock();
        let keys = state.by_connection.remove(&connection).unwrap_or_default();
        let ended: Vec<_> = keys.iter().filter_map(|key| state.sessions.remove(key)).collect();
        drop(state);
        for session in ended {
            shares.release(&session.member);
        }
    }
}

impl State {
    /// A member that opens its session again keeps its locks, as in Kafka.
    fn open(&mut self, call: &Call, key: &SessionKey) -> Result<Arc<Member>, Refusal> {
        let (shares, principal, connection) = (&call.broker.shares, call.session.principal.clone(), call.session.id);
        if self.sessions.get(key).is_some_and(|session| session.principal != principal) {
            return Err((
                ErrorCode::GroupAuthorizationFailed,
                "another principal has a share session with this member id",
            ));
        }
        let member = match self.remove(key) {
            Some(session) => session.member,
            None if self.sessions.len() >= call.broker.config.share_groups.sessions_max => return Err(TOO_MANY),
            None => Arc::new(shares.new_member(Arc::clone(&key.group))),
        };
        let (partitions, charge) = (BTreeSet::new(), shares.memory().members.charge(0));
        let session = Session { member: Arc::clone(&member), principal, connection, next_epoch: 1, partitions, charge };
        self.sessions.insert(key.clone(), session);
        self.by_connection.entry(connection).or_default().insert(key.clone());
        Ok(member)
    }

    fn advance(&mut self, call: &Call, key: &SessionKey, epoch: i32) -> Result<Arc<Member>, Refusal> {
        let session = self.sessions.get_mut(key).filter(|session| session.principal == call.session.principal);
        let session = session.ok_or(NOT_FOUND)?;
        let member = Arc::clone(&session.member);
        if epoch == CLOSE {
            self.remove(key);
        } else if epoch == session.next_epoch {
            session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        } else {
            return Err((ErrorCode::InvalidShareSessionEpoch, "the epoch does not follow the session's last one"));
        }
        Ok(member)
    }

    fn remove(&mut self, key: &SessionKey) -> Option<Session> {
        let session = self.sessions.remove(key)?;
        let keys = self.by_connection.get_mut(&session.connection)?;
        keys.remove(key);
        if keys.is_empty() {
            self.by_connection.remove(&session.connection);
        }
        Some(session)
    }
}

fn footprint(key: &SessionKey, partitions: usize) -> usize {
    SESSION_BYTES + 2 * key.group.len() + partitions * PARTITION_BYTES
}
