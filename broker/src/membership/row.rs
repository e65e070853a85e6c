//! The row that describes a replica set, and a member's durable copy of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::arbiter::{ArbiterRow, ArbiterServer};

/// A broker's `node.id`.
pub(crate) type NodeId = i32;

/// The most members that a set can have.
pub(super) const MEMBERS_MAX: usize = 3;

/// The `leader_incarnation` of a row whose leader was missing from its repair, and so has to be replaced.
pub(super) const DEPOSED: u64 = u64::MAX;

/// The most removed nodes that a row remembers.
const REMOVED_MAX: usize = 8;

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

/// The fields of a row that a later release has added. They are passed on unchanged, and play no part in comparisons,
/// because that release may write a default where the stored row has no field.
#[derive(Debug, Clone, Default, Eq, Serialize, Deserialize)]
pub(super) struct UnknownFields(BTreeMap<String, serde_json::Value>);

impl PartialEq for UnknownFields {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Hash for UnknownFields {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The state of a replica set.
///
/// Members of different releases share it during an upgrade. A new field needs a default and belongs here, not in a
/// nested type, whose unknown fields are dropped. If earlier releases must not ignore it, raise [`FORMAT`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) cluster_id: String,
    pub(super) stamp: Stamp,
    /// The leader epoch of every log.
    pub(crate) epoch: i32,
    /// The last epoch that may have begun without some committed records.
    pub(crate) unclean_epoch: Option<i32>,
    pub(crate) leader: NodeId,
    /// The process that was elected. After a restart, the leader needs a new epoch.
    pub(super) leader_incarnation: u64,
    /// Set before an automatic unclean election. An in-sync member that is still running clears it, which prevents one.
    pub(super) is_challenged: bool,
    pub(crate) preferred_leader: Option<NodeId>,
    /// Ordered by node id.
    pub(crate) members: Vec<Member>,
    /// The members that every commit awaits, the leader among them.
    pub(crate) in_sync: BTreeSet<NodeId>,
    /// In-sync members that have lost data, but that the floor keeps in the set. They are not elected.
    pub(super) rebuilding: BTreeSet<NodeId>,
    /// The floor in force. The in-sync set is smaller only after an unclean election.
    pub(crate) floor: usize,
    /// The configured floor. It comes into force when enough members are in sync or, if it is lower, have all stored
    /// it.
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
    /// The leader's security settings. A member that lacks one of them is not elected.
    #[serde(default)]
    pub(super) protections: BTreeSet<String>,
    /// Whether members with TLS accept peers without it. A leader without TLS sets it, until every member has TLS.
    #[serde(default)]
    pub(crate) allows_plaintext: bool,
    #[serde(flatten)]
    pub(super) unknown: UnknownFields,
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

    pub(super) fn is_electable(&self, node_id: NodeId) -> bool {
        self.in_sync.contains(&node_id) && !self.rebuilding.contains(&node_id)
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

    /// Records that a member has lost data.
    pub(super) fn demote(&mut self, node_id: NodeId) {
        if self.in_sync.contains(&node_id) {
            self.rebuilding.insert(node_id);
        }
    }

    /// Reduces the in-sync set to the leader and the electable members that are healthy, if those meet the floor.
    /// Otherwise all stay, so that whichever recovers first can meet it.
    pub(super) fn shrink(&mut self, is_healthy: impl Fn(NodeId) -> bool) {
        let healthy: BTreeSet<_> = self.electable().filter(|id| *id == self.leader || is_healthy(*id)).collect();
        if healthy.len() >= self.floor {
            self.in_sync = healthy;
            self.rebuilding.clear();
        }
    }

    /// Removes a follower. Returns false if too few members would remain in sync.
    pub(super) fn remove(&mut self, node_id: NodeId) -> bool {
        self.members.retain(|member| member.node_id != node_id);
        self.floor = self.floor.min(self.members.len());
        self.preferred_leader.take_if(|preferred| *preferred == node_id);
        self.replaced.remove(&node_id);
        self.failures.remove(&node_id);
        self.rebuilding.remove(&node_id);
        self.removed.push(node_id);
        self.removed.drain(..self.removed.len().saturating_sub(REMOVED_MAX));
        !self.in_sync.remove(&node_id) || self.electable().count() >= self.floor
    }

    /// Adds a node, or gives an existing one a new directory.
    pub(super) fn admit(&mut self, member: Member) {
        let node_id = member.node_id;
        if let Some(previous) = self.member(node_id) {
            self.replaced.insert(node_id, previous.directory_id.to_string());
            self.demote(node_id);
        }
        self.invited.take_if(|invited| *invited == node_id);
        self.removed.retain(|removed| *removed != node_id);
        self.put(member);
    }

    pub(super) fn encode(&self, secret: &Secret) -> ArbiterRow {
        let document = Document { format: FORMAT, secret: secret.clone(), row: self.clone() };
        let document = serde_json::to_string(&document).expect("the keys of a row are strings and numbers");
        ArbiterRow { version: self.stamp.version, server: self.stamp.lineage.server(), document }
    }

    /// The row as a placeholder on `server`, which has lost the real one.
    pub(super) fn placeholder(&self, secret: &Secret, server: ArbiterServer) -> ArbiterRow {
        ArbiterRow { version: PLACEHOLDER_VERSION, server, ..self.encode(secret) }
    }

    pub(super) fn is_placeholder(&self) -> bool {
        self.stamp.version == PLACEHOLDER_VERSION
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
/// Real rows begin at version 1, so no swap that is based on one replaces a placeholder.
const PLACEHOLDER_VERSION: i64 = 0;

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
        Self(hex::encode(random))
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
    /// Whether the logs may have lost records since they were last verified.
    #[serde(default)]
    pub(super) is_in_doubt: bool,
}

impl Saved {
    pub(super) fn new(secret: Secret, row: Row) -> Self {
        Self { secret, fence: row.stamp.lineage, row, is_in_doubt: false }
    }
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
