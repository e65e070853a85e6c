//! What the catalogue remembers of a listed user, and which differences in a node's list are edits. Pure.

use bytes::Bytes;
use pillion_wire::Message;

use crate::security::authentication::credentials::{CredentialRecord, SALT_BYTES};
use crate::security::authentication::scram::{ITERATIONS_MIN, ScramMechanism};

/// The most replaced passwords that are recognized in a list.
const FORMER_MAX: usize = 4;
/// The most nodes whose entries are remembered.
const ENTRIES_MAX: usize = 16;

/// The stored history of one user.
#[derive(Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub(super) struct History {
    /// It grows with each change, so that the leader can refuse a follower's decision about an older state.
    pub(super) revision: i64,
    /// Whether the removal of an entry deleted the user, and the API had not changed it before.
    pub(super) is_removed: bool,
    /// The stored keys of the credentials that have the listed password.
    pub(super) stored_keys: Vec<Bytes>,
    /// The hashes of the passwords that later entries replaced, oldest first.
    former: Vec<CredentialRecord>,
    entries: Vec<Entry>,
}

/// A user's entry in one node's list, as that node last read it.
#[derive(Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
struct Entry {
    node_id: i32,
    setting: String,
    hash: CredentialRecord,
    is_listed: bool,
    /// Whether another node has removed the user since. Dropping this entry then only catches up with that.
    is_obsolete: bool,
}

/// All that is stored about a user.
pub(super) struct State<'a> {
    pub(super) history: &'a History,
    /// The hash of the password that a list last applied.
    pub(super) applied: Option<&'a CredentialRecord>,
    pub(super) credentials: Vec<(ScramMechanism, CredentialRecord)>,
}

/// The consequences of a node's list for one user.
pub(super) struct Decision {
    pub(super) history: History,
    /// The new credentials, in the order of [`ScramMechanism::ALL`], or none.
    pub(super) credentials: Vec<CredentialRecord>,
    /// Whether to delete the credentials that have the listed password.
    pub(super) removes: bool,
    pub(super) warning: Option<&'static str>,
}

impl State<'_> {
    /// Decides about a user that the list of `node_id` has. `is_alone` holds outside a replica set.
    pub(super) fn listed(&self, node_id: i32, is_alone: bool, setting: &str, password: &str) -> Decision {
        let matches = |hash: &CredentialRecord| ScramMechanism::Sha256.verify(hash, password);
        let derive = |hash: ScramMechanism| hash.derive(password, &rand::random::<[u8; SALT_BYTES]>(), ITERATIONS_MIN);
        let (mut decision, entry) = (self.unchanged(), self.history.entry(node_id));
        let is_removed = self.history.is_removed && self.credentials.is_empty();
        let applied = self.applied.filter(|applied| matches(applied));
        let unedited = entry.filter(|entry| {
            entry.is_listed && if Some(&entry.hash) == self.applied { applied.is_some() } else { matches(&entry.hash) }
        });
        let is_edit = || {
            let was_current = entry
                .is_some_and(|entry| if is_removed { !entry.is_listed } else { Some(&entry.hash) == self.applied });
            // A list that was not current may be catching up, so only a password that was never applied counts. A
            // member's first list may be older than the history.
            let is_new = || applied.is_none() && !self.history.former.iter().any(matches);
            unedited.is_none() && (was_current || ((entry.is_some() || is_removed || is_alone) && is_new()))
        };
        let history = &mut decision.history;
        let (hash, is_obsolete) = if let Some(applied) = applied.filter(|_| !is_removed) {
            if unedited.is_none() {
                // Earlier releases did not store which credentials a list had set.
                let listed = self.credentials.iter().filter(|(hash, record)| hash.verify(record, password));
                let keys: Vec<_> = listed.map(|(_, record)| record.stored_key.clone()).collect();
                if !keys.is_empty() {
                    history.stored_keys = keys;
                }
            }
            decision.warning = self.credentials.is_empty().then_some(
                "a listed user stays deleted, because it was deleted through the API. Remove its entry, or give it a \
                 new password",
            );
            (applied.clone(), false)
        } else if self.applied.is_none() || is_edit() {
            let [sha256, sha512] = [ScramMechanism::Sha256, ScramMechanism::Sha512].map(derive);
            history.is_removed = false;
            history.stored_keys = vec![sha256.stored_key.clone(), sha512.stored_key.clone()];
            history.former.extend(self.applied.cloned());
            history.former.drain(..history.former.len().saturating_sub(FORMER_MAX));
            decision.credentials = vec![sha256.clone(), sha512];
            (sha256, false)
        } else {
            decision.warning = Some(
                "an entry of the list of SCRAM users is not applied, because the user was changed or removed by \
                 another list. Give all members the same list",
            );
            let hash = unedited.map_or_else(|| derive(ScramMechanism::Sha256), |entry| entry.hash.clone());
            (hash, is_removed || unedited.is_some_and(|entry| entry.is_obsolete))
        };
        history.set(Entry { node_id, setting: setting.to_owned(), hash, is_listed: true, is_obsolete });
        decision
    }

    /// Decides about a user that the list of `node_id` lacks. `settings` are that node's settings that have entries.
    pub(super) fn unlisted(&self, node_id: i32, settings: &[&str]) -> Decision {
        let mut decision = self.unchanged();
        let entry = self.history.entry(node_id).filter(|entry| entry.is_listed);
        if let Some(entry) = entry.filter(|entry| settings.contains(&entry.setting.as_str())) {
            decision.history.set(Entry { is_listed: false, ..entry.clone() });
            decision.removes = !entry.is_obsolete;
            decision.history.entries.iter_mut().for_each(|entry| entry.is_obsolete |= decision.removes);
        } else if !settings.is_empty()
            && self.credentials.iter().any(|(_, record)| Some(record) == self.applied)
            && (entry.is_some() || !self.history.entries.iter().any(|entry| entry.is_listed))
        {
            decision.warning =
                Some("a user that is not listed any more can still log in. Run pillion user delete to remove it");
        }
        decision
    }

    fn unchanged(&self) -> Decision {
        Decision { history: self.history.clone(), credentials: Vec::new(), removes: false, warning: None }
    }
}

impl History {
    fn entry(&self, node_id: i32) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.node_id == node_id)
    }

    fn set(&mut self, entry: Entry) {
        match self.entries.iter_mut().find(|known| known.node_id == entry.node_id) {
            Some(known) => *known = entry,
            None => self.entries.push(entry),
        }
        self.entries.drain(..self.entries.len().saturating_sub(ENTRIES_MAX));
    }
}
