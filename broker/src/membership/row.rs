//! The row that describes a replica set, and a member's durable copy of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::arbiter::{ArbiterRow, ArbiterServer};

/// A broker's `node.id`.
pub(crate) type NodeId = i32;

/// The most members that a set can have.
pub(super) const MEMBERS_MAX: usize = 3;

/// The advertised address of a client listener.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// A node with one particular data directory.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) node_id: NodeId,
    #[serde(with = "uuid_text")]
    pub(crate) directory_id: Uuid,
    /// The advertised `host:port` of the peer listener.
    pub(crate) peer_address: String,
    /// The advertised client listeners, by name.
    pub(crate) listeners: BTreeMap<String, Address>,
}

impl Member {
    /// Whether both are the same node and directory, whatever their addresses.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.node_id == other.node_id && self.directory_id == other.directory_id
    }
}

/// One history of the arbiter, within which versions only rise. Later histories compare as greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Lineage {
    /// Counts the repairs that a higher timeline did not mark: after a rollback, or on another server.
    pub(super) generation: u32,
    pub(super) timeline: u32,
    pub(super) system_id: i64,
}

impl Lineage {
    pub(super) fn new(generation: u32, server: ArbiterServer) -> Self {
        Self { generation, timeline: server.timeline, system_id: server.system_id }
    }

    pub(super) fn server(self) -> ArbiterServer {
        ArbiterServer { system_id: self.system_id, timeline: self.timeline }
    }
}

/// The position of a row among all rows of its set. Newer rows compare as greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Stamp {
    pub(super) lineage: Lineage,
    pub(super) version: i64,
}

/// The state of a replica set. It is stored, so a field that a later release adds needs a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) cluster_id: String,
    pub(super) stamp: Stamp,
    /// The leader epoch of every log.
    pub(crate) epoch: i32,
    /// The last epoch that may have begun without some committed records.
    pub(crate) unclean_epoch: Option<i32>,
    pub(crate) leader: NodeId,
    pub(crate) preferred_leader: Option<NodeId>,
    /// Ordered by node id.
    pub(crate) members: Vec<Member>,
    /// The members that every commit awaits, the leader among them.
    pub(crate) in_sync: BTreeSet<NodeId>,
    /// In-sync members that have lost data, but that the floor keeps in the set. They are not elected.
    pub(super) rebuilding: BTreeSet<NodeId>,
    /// The floor in force. The in-sync set is smaller only after an unclean election.
    pub(crate) floor: usize,
    /// The configured floor. It comes into force when enough members are in sync or, if it is lower, have all stored it.
    pub(super) target_floor: usize,
    /// Nodes join by themselves until the set has this many members.
    pub(super) size: usize,
    /// The node that an operator has allowed to join.
    pub(super) invited: Option<NodeId>,
    /// The nodes that were removed last, oldest first. They rejoin only when invited.
    pub(super) removed: Vec<NodeId>,
    /// Each member's previous directory id, which must not take the node id back.
    pub(super) replaced: BTreeMap<NodeId, String>,
    /// Each member's last log failure that a leader has recorded. Only then may the member discard the log.
    pub(super) failures: BTreeMap<NodeId, u64>,
}

impl Row {
    pub(crate) fn member(&self, node_id: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.node_id == node_id)
    }

    /// Whether the row lists the node with this directory.
    pub(super) fn has(&self, member: &Member) -> bool {
        self.members.iter().any(|listed| listed.is(member))
    }

    /// The members that have every committed record.
    pub(super) fn electable(&self) -> impl Iterator<Item = NodeId> {
        self.in_sync.difference(&self.rebuilding).copied()
    }

    /// The fewest members that have stored any settled row or committed record.
    pub(super) fn copies(&self) -> usize {
        self.floor.min(self.in_sync.len())
    }

    /// Adds a member, or replaces the one with its node id.
    pub(super) fn put(&mut self, member: Member) {
        match self.members.binary_search_by_key(&member.node_id, |listed| listed.node_id) {
            Ok(index) => self.members[index] = member,
            Err(index) => self.members.insert(index, member),
        }
    }

    /// Takes a member out of the in-sync set.
    pub(super) fn drop_from_sync(&mut self, node_id: NodeId) {
        self.in_sync.remove(&node_id);
        self.rebuilding.remove(&node_id);
    }

    pub(super) fn encode(&self, secret: &Secret) -> ArbiterRow {
        let document = Document { format: FORMAT, secret: secret.clone(), row: self.clone() };
        let document = serde_json::to_string(&document).expect("the keys of a row are strings and numbers");
        ArbiterRow { version: self.stamp.version, server: self.stamp.lineage.server(), document }
    }

    /// Returns `None` for a document that is damaged or has a later format.
    pub(crate) fn decode(stored: &ArbiterRow) -> Option<(Self, Secret)> {
        let Document { format, secret, mut row } = serde_json::from_str(&stored.document).ok()?;
        let lineage = Lineage::new(row.stamp.lineage.generation, stored.server);
        row.stamp = Stamp { lineage, version: stored.version };
        let is_valid = format == FORMAT
            && row.members.len() <= MEMBERS_MAX
            && row.members.is_sorted_by(|one, next| one.node_id < next.node_id)
            && row.in_sync.contains(&row.leader)
            && row.in_sync.iter().all(|node_id| row.member(*node_id).is_some())
            && row.floor > 0;
        is_valid.then_some((row, secret))
    }
}

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Document {
    format: u32,
    secret: Secret,
    row: Row,
}

/// The secret that peers prove to each other. It is not part of [`Row`], which may cross the network unencrypted.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Secret(String);

impl Secret {
    pub(crate) fn new(random: [u8; 32]) -> Self {
        Self(random.iter().map(|byte| format!("{byte:02x}")).collect())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret")
    }
}

/// The state that a member keeps on its disk.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub(crate) secret: Secret,
    /// The newest row that the member knows.
    pub(crate) row: Row,
    /// The member accepts no row of an earlier lineage. It is later than the row's while a repair is pending.
    pub(super) fence: Lineage,
}

mod uuid_text {
    use serde::{Deserialize, Deserializer, Serializer};
    use uuid::Uuid;

    pub(super) fn serialize<S: Serializer>(id: &Uuid, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Uuid, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
