//! Notices beside the row in the arbiter's document. Reading one proves that its author uses the same database.
//!
//! A copy of the database has the members' addresses and their secret, so a peer's word is not enough. Notices change
//! neither the row nor its version, and the next swap removes them.
//!
//! The system identifier is no proof either, because a copy may have the same one. The version stays because raising it
//! could make a rolled-back row look new.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::arbiter::{ArbiterRow, ArbiterServer};
use super::row::{Lineage, Member, Row};

const KEY: &str = "notices";
const NOTICES_MAX: usize = 8;

/// A node that wants to join, or a member that cannot write the row and announces its addresses and its fence.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Notice {
    pub(super) member: Member,
    pub(super) fence: Lineage,
    /// The server on which it was written. A notice that a restore or a failover has brought along proves nothing.
    server: (i64, u32),
}

impl Notice {
    pub(super) fn new(member: Member, fence: Lineage, server: ArbiterServer) -> Self {
        Self { member, fence, server: (server.system_id, server.timeline) }
    }

    /// The notices that were written on `server`.
    pub(super) fn read(stored: &ArbiterRow, server: ArbiterServer) -> Vec<Self> {
        let mut notices: Vec<Self> = document_field(&stored.document, KEY);
        notices.retain(|notice| notice.server == (server.system_id, server.timeline));
        notices.truncate(NOTICES_MAX);
        notices
    }

    /// The document with this notice, which replaces its author's earlier one.
    pub(super) fn added_to(&self, stored: &ArbiterRow) -> String {
        let mut notices: Vec<Self> = document_field(&stored.document, KEY);
        notices.retain(|notice| notice.server == self.server && !notice.member.is(&self.member));
        notices.drain(..notices.len().saturating_sub(NOTICES_MAX - 1));
        notices.push(self.clone());
        with_document_field(&stored.document, KEY, &notices)
    }
}

/// The members of `row`, at the addresses that they have announced in `stored` on `server`.
pub(crate) fn listed_members(row: &Row, stored: &ArbiterRow, server: ArbiterServer) -> Vec<Member> {
    let notices = Notice::read(stored, server);
    row.members.iter().map(|member| announced(member, &notices).clone()).collect()
}

/// A member with the addresses of its notice, if it has one.
pub(super) fn announced<'a>(member: &'a Member, notices: &'a [Notice]) -> &'a Member {
    notices.iter().map(|notice| &notice.member).find(|author| author.is(member)).unwrap_or(member)
}

/// A field of the document, or the default if it is missing or not understood.
pub(crate) fn document_field<T: DeserializeOwned + Default>(document: &str, key: &str) -> T {
    let value = serde_json::from_str::<Map<String, Value>>(document).ok().and_then(|mut fields| fields.remove(key));
    value.and_then(|value| serde_json::from_value(value).ok()).unwrap_or_default()
}

/// The document with one field set. A damaged document stays as it is.
pub(crate) fn with_document_field(document: &str, key: &str, value: &impl Serialize) -> String {
    let changed = || {
        let mut fields: Map<String, Value> = serde_json::from_str(document).ok()?;
        fields.insert(key.to_owned(), serde_json::to_value(value).ok()?);
        serde_json::to_string(&fields).ok()
    };
    changed().unwrap_or_else(|| document.to_owned())
}
