//! The last status of each peer, and failure detection. Only liveness depends on its timing.

use std::collections::BTreeSet;

use super::notices::{Notice, announced};
use super::row::{Member, NodeId, Row};
use super::status::{Condition, Status};

/// The most members and applicants that are tracked.
const PEERS_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Peer {
    /// As its notice describes it, or else as the row lists it.
    member: Member,
    is_listed: bool,
    status: Option<Status>,
    /// The time of its last status, or `None` if it is lost.
    heard_ms: Option<u64>,
    /// Likewise, but only for responses on connections that this member has opened.
    reached_ms: Option<u64>,
    /// The process that gave such a response, until it is lost.
    reached_incarnation: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Peers {
    /// Ordered by node id and directory id.
    peers: Vec<Peer>,
}

impl Peers {
    /// Follows the row's members and the notices' authors, and loses the peers that have been silent for `timeout_ms`.
    /// If the row has this node with another directory or address, whoever may still be there is a peer too. Returns
    /// whether there is a new address.
    pub(super) fn update(&mut self, row: &Row, notices: &[Notice], own: &Member, now_ms: u64, timeout_ms: u64) -> bool {
        let is_peer = |listed: &&Member| !listed.is(own) || listed.peer_address != own.peer_address;
        let listed = row.members.iter().filter(is_peer).map(|it| if it.is(own) { it } else { announced(it, notices) });
        let authors = notices.iter().map(|notice| &notice.member).filter(|it| !row.has(it) && !it.is(own));
        let mut has_news = false;
        for (member, time) in listed.map(|it| (it, Some(now_ms))).chain(authors.map(|it| (it, None))) {
            match self.position(member) {
                Ok(index) if self.peers[index].member == *member => continue,
                Ok(index) => (self.peers[index].member, self.peers[index].reached_ms) = (member.clone(), time),
                Err(_) if time.is_none() && self.peers.len() >= PEERS_MAX => continue,
                Err(index) => {
                    let (member, heard_ms, reached_ms) = (member.clone(), time, time);
                    let peer =
                        Peer { member, is_listed: true, status: None, heard_ms, reached_ms, reached_incarnation: None };
                    self.peers.insert(index, peer);
                }
            }
            has_news = true;
        }
        self.peers.retain_mut(|peer| {
            peer.is_listed = row.members.iter().filter(is_peer).any(|member| member.is(&peer.member));
            peer.heard_ms.take_if(|heard_ms| now_ms - *heard_ms >= timeout_ms);
            peer.reached_ms.take_if(|reached_ms| now_ms - *reached_ms >= timeout_ms);
            peer.reached_incarnation = peer.reached_incarnation.filter(|_| peer.reached_ms.is_some());
            let has_notice = !peer.member.is(own) && notices.iter().any(|notice| notice.member.is(&peer.member));
            peer.is_listed || has_notice || (peer.heard_ms.is_some() && peer.status.is_some())
        });
        has_news
    }

    fn position(&self, member: &Member) -> Result<usize, usize> {
        let key = |member: &Member| (member.node_id, member.directory_id);
        self.peers.binary_search_by_key(&key(member), |peer| key(&peer.member))
    }

    /// Whether the row lists the node with this directory, or it has left a notice. Other nodes are ignored.
    pub(super) fn knows(&self, member: &Member) -> bool {
        self.position(member).is_ok()
    }

    /// Whether the row lists the node with this directory, and it is expected at `address`.
    pub(super) fn is_listed_at(&self, member: &Member, address: &str) -> bool {
        self.listed(member.node_id).is_some_and(|peer| peer.member.is(member) && peer.member.peer_address == address)
    }

    /// Records a status, unless a later one has arrived. Returns whether it is the first of its process.
    pub(super) fn hear(&mut self, status: Status, dialed: Option<&str>, now_ms: u64) -> bool {
        let Ok(index) = self.position(&status.member) else { return false };
        let peer = &mut self.peers[index];
        if dialed == Some(&peer.member.peer_address) && dialed == Some(&status.member.peer_address) {
            peer.reached_incarnation = Some(status.incarnation);
        }
        let is_new = peer.status.as_ref().is_none_or(|last| last.incarnation != status.incarnation);
        // A member that has just started gets one timeout to be reached.
        if dialed == Some(&peer.member.peer_address) || (is_new && peer.is_listed) {
            peer.reached_ms = Some(now_ms);
        }
        peer.heard_ms = Some(now_ms);
        if is_new || peer.status.as_ref().is_some_and(|last| last.sequence <= status.sequence) {
            peer.status = Some(status);
        }
        is_new
    }

    /// Records that nobody but `occupant` listens at `address`.
    pub(super) fn vacate(&mut self, address: &str, occupant: Option<&Member>) {
        for peer in self.peers.iter_mut().filter(|peer| peer.member.peer_address == address) {
            // A peer that was unreachable already, but is heard, has a wrong address and is not down.
            if occupant.is_none_or(|occupant| !occupant.is(&peer.member)) && peer.reached_ms.take().is_some() {
                peer.heard_ms = None;
            }
        }
    }

    fn listed(&self, node_id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.is_listed && peer.member.node_id == node_id)
    }

    /// Whether the row's member with this id, which is not this process, has stopped or been silent for the timeout.
    pub(super) fn is_lost(&self, node_id: NodeId) -> bool {
        self.listed(node_id).is_some_and(|peer| peer.heard_ms.is_none())
    }

    /// Whether this member cannot connect to the row's member, even if that can connect here.
    pub(super) fn is_unreachable(&self, node_id: NodeId) -> bool {
        self.listed(node_id).is_some_and(|peer| peer.reached_ms.is_none())
    }

    /// Whether the row lists this node with another directory or address, where a process may still run.
    pub(super) fn is_contested(&self, own: &Member) -> bool {
        self.listed(own.node_id).is_some_and(|peer| peer.heard_ms.is_some())
    }

    pub(super) fn hears(&self, member: &Member) -> bool {
        self.position(member).is_ok_and(|index| self.peers[index].heard_ms.is_some())
    }

    /// The last status of the row's member with this id, however old.
    pub(super) fn status(&self, node_id: NodeId) -> Option<&Status> {
        self.listed(node_id)?.status.as_ref()
    }

    pub(super) fn status_of(&self, member: &Member) -> Option<&Status> {
        self.peers[self.position(member).ok()?].status.as_ref()
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.peers.iter().filter_map(|peer| peer.status.as_ref())
    }

    /// The statuses of the row's members that are not lost.
    pub(super) fn running(&self) -> impl Iterator<Item = &Status> {
        let running = self.peers.iter().filter(|peer| peer.is_listed && peer.heard_ms.is_some());
        running.filter_map(|peer| peer.status.as_ref())
    }

    pub(super) fn condition(&self, node_id: NodeId) -> Option<&Condition> {
        self.status(node_id).map(|status| &status.condition)
    }

    /// The processes that have responded at their addresses.
    pub(super) fn reached(&self) -> BTreeSet<u64> {
        self.peers.iter().filter_map(|peer| peer.reached_incarnation).collect()
    }

    /// Whether every running peer reports that it can connect to this process. A follower that reaches nobody is at fault
    /// itself.
    pub(super) fn all_reach(&self, incarnation: u64) -> bool {
        let others = self.running().filter(|status| status.incarnation != incarnation && !status.is_leaving);
        let mut reports = others.map(|status| (&status.condition.reaches, status.leading.is_some()));
        reports.all(|(reaches, is_leader)| reaches.contains(&incarnation) || (reaches.is_empty() && !is_leader))
    }

    /// Whether the row's member reports a log failure that the row has not recorded.
    pub(super) fn new_failure(&self, row: &Row, node_id: NodeId) -> Option<u64> {
        self.status(node_id)?.failure.filter(|failure| row.failures.get(&node_id) != Some(failure))
    }

    /// Whether the row's member is running, is not about to stop, and reports no log failure.
    pub(super) fn is_healthy(&self, node_id: NodeId) -> bool {
        !self.is_lost(node_id) && self.status(node_id).is_none_or(|last| !last.is_leaving && last.failure.is_none())
    }

    /// The other members that have lost the leader of `row` too. A node with a new directory counts for its old one.
    pub(super) fn witnesses(&self, row: &Row) -> usize {
        let present = |peer: &&Peer| peer.heard_ms.is_some() && (peer.is_listed || self.is_lost(peer.member.node_id));
        let statuses = self.peers.iter().filter(present).filter_map(|peer| peer.status.as_ref());
        let witnesses = statuses.filter(|status| status.has_lost_leader && status.row.epoch == row.epoch);
        witnesses.map(|status| status.member.node_id).collect::<BTreeSet<_>>().len()
    }

    /// The nodes that want to join, each with whether it has responded at its advertised address.
    pub(super) fn applicants(&self) -> impl Iterator<Item = (&Member, bool)> {
        let running = self.peers.iter().filter(|peer| !peer.is_listed && peer.heard_ms.is_some());
        running.map(|peer| (&peer.member, peer.reached_ms.is_some()))
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.peers.iter().map(|peer| &peer.member)
    }
}
