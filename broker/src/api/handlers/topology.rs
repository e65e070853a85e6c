//! The brokers, the leader and the replicas, as the clients of one listener see them. All partitions have the same.

use pillion_wire::ErrorCode;

use crate::api::network::listener::Listener;
use crate::api::replica_set::{is_leader, other_leader};
use crate::membership::Member;
use crate::partition::Partition;
use crate::state::BrokerState;

/// A member that has the client's listener.
pub(super) struct Node {
    pub(super) id: i32,
    pub(super) host: String,
    pub(super) port: u16,
    /// A follower that is silent or out of sync may refuse clients, or have an outdated catalogue. It is not listed as a
    /// broker, because clients send some requests to all of those.
    pub(super) is_fenced: bool,
}

pub(super) struct Topology {
    node_id: i32,
    /// On the internal listener, this is only the broker itself.
    pub(super) nodes: Vec<Node>,
    pub(super) leader_id: Option<i32>,
    pub(super) epoch: i32,
    /// The preferred leader, or else the leader, comes first.
    pub(super) replicas: Vec<i32>,
    in_sync: Vec<i32>,
    /// The members that have every committed record, but do not count as in sync at the moment (KIP-966).
    pub(super) eligible: Vec<i32>,
    offline: Vec<i32>,
}

impl Topology {
    pub(super) fn new(broker: &BrokerState, listener: &Listener) -> Self {
        let node_id = broker.config.node_id;
        let (host, port) = (listener.advertised_host.clone(), listener.advertised_port);
        let mut topology = Self {
            node_id,
            nodes: vec![Node { id: node_id, host, port, is_fenced: false }],
            leader_id: Some(node_id),
            epoch: broker.leader_epoch(),
            replicas: vec![node_id],
            in_sync: vec![node_id],
            eligible: Vec::new(),
            offline: Vec::new(),
        };
        let Some(view) = broker.cluster.as_ref().map(|cluster| cluster.view()) else { return topology };
        if !is_leader(broker) {
            (topology.leader_id, topology.epoch) = (other_leader(&view), view.epoch);
        }
        let other = |member: &Member| {
            let address = member.listeners.get(&listener.name).filter(|_| member.node_id != node_id)?;
            Some(Node { id: member.node_id, host: address.host.clone(), port: address.port, is_fenced: false })
        };
        let others: Vec<_> = view.members.iter().filter_map(other).collect();
        topology.nodes.extend(others);
        topology.nodes.sort_by_key(|node| node.id);
        // Without a leader, this member may be the one that is cut off.
        if let Some(leader_id) = topology.leader().map(|leader| leader.id) {
            for node in topology.nodes.iter_mut().filter(|node| node.id != leader_id) {
                node.is_fenced = !view.live_in_sync().any(|id| id == node.id);
            }
        }
        let mut replicas: Vec<_> = view.members.iter().map(|member| member.node_id).collect();
        replicas.sort_by_key(|id| Some(*id) != view.preferred_leader.or(topology.leader_id));
        let those = |is_wanted: &dyn Fn(&i32) -> bool| replicas.iter().copied().filter(is_wanted).collect();
        let is_live = |id: &i32| topology.leader_id.is_some() && !view.silent.contains(id);
        Self {
            in_sync: those(&|id| view.in_sync.contains(id) && is_live(id)),
            eligible: those(&|id| view.in_sync.contains(id) && !is_live(id)),
            offline: those(&|id| view.silent.contains(id)),
            replicas,
            ..topology
        }
    }

    pub(super) fn brokers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !node.is_fenced)
    }

    /// The leader, if there is one and it has the client's listener.
    pub(super) fn leader(&self) -> Option<&Node> {
        self.nodes.iter().find(|node| Some(node.id) == self.leader_id)
    }

    /// The broker to send administrative requests to. Any member accepts them, but the leader saves a hop.
    pub(super) fn controller_id(&self) -> i32 {
        self.leader().map_or(self.node_id, |leader| leader.id)
    }

    /// A partition's leader id, or -1 with the reason. Versions that do not know LISTENER_NOT_FOUND get the other one.
    pub(super) fn partition_leader(&self, knows_listener_error: bool) -> (i32, ErrorCode) {
        match self.leader() {
            Some(leader) => (leader.id, ErrorCode::None),
            None if self.leader_id.is_some() && knows_listener_error => (-1, ErrorCode::ListenerNotFound),
            None => (-1, ErrorCode::LeaderNotAvailable),
        }
    }

    /// A partition's in-sync and offline replicas. A leader whose own log is offline still leads: its clients then get a
    /// storage error, whereas they would retry a partition without a leader in silence.
    pub(super) fn in_sync_and_offline(&self, partition: Option<&Partition>) -> (Vec<i32>, Vec<i32>) {
        let (mut in_sync, mut offline) = (self.in_sync.clone(), self.offline.clone());
        if partition.is_some_and(Partition::is_closed) && !offline.contains(&self.node_id) {
            in_sync.retain(|id| *id != self.node_id);
            offline.push(self.node_id);
        }
        (in_sync, offline)
    }
}

/// Names the leader in the partitions of `$response` for which `$is_misdirected` holds, and adds its address, so that the
/// client needs no Metadata request (KIP-951). Each API has its own types for these fields, under the same names; the caller
/// imports its `NodeEndpoint`.
macro_rules! name_leader {
    ($response:expr, $partitions:ident, $is_misdirected:expr, $broker:expr, $listener:expr) => {{
        let partitions = $response.responses.iter_mut().flat_map(|topic| &mut topic.$partitions);
        let mut misdirected = partitions.filter($is_misdirected).peekable();
        let topology = misdirected.peek().map(|_| $crate::api::handlers::topology::Topology::new($broker, $listener));
        if let Some((leader, epoch)) = topology.as_ref().and_then(|topology| Some((topology.leader()?, topology.epoch)))
        {
            for partition in misdirected {
                (partition.current_leader.leader_id, partition.current_leader.leader_epoch) = (leader.id, epoch);
            }
            let (node_id, host, port) = (leader.id, leader.host.clone(), leader.port.into());
            $response.node_endpoints.push(NodeEndpoint { node_id, host, port, rack: None });
        }
    }};
}
pub(super) use name_leader;

/// Whether an error code sends a client to look for the leader.
pub(super) fn is_misdirected(error_code: i16) -> bool {
    error_code == ErrorCode::NotLeaderOrFollower.code() || error_code == ErrorCode::FencedLeaderEpoch.code()
}
