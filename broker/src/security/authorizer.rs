//! Kafka's access control lists, with the rules of its StandardAuthorizer.
//!
//! Each ACL is a catalogue record under `acl/ID`. A change is one catalogue batch. Once that is durable, a new index
//! replaces the old one, so a request sees all of a change or none of it.

mod access;
mod acl;
mod denials;
mod host;
mod index;
mod resource;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use uuid::Uuid;

pub(crate) use access::Access;
pub(crate) use acl::{Acl, AclFilter};
use denials::Denials;
use index::{AclIndex, Entry};
pub(crate) use resource::{Denied, Operation, Resource};

use super::Principal;
use super::stored::{ChangeError, StoredBytes};
use crate::accounting::Account;
use crate::config::authorization::AuthorizationSettings;
use crate::metadata::catalogue::{Catalogue, CatalogueError};

/// The prefix of the catalogue's keys.
pub(crate) const ACL_PREFIX: &str = "acl/";
/// A deletion reports an ACL once for each filter that matches it. Such repetitions may take this much memory.
const REPEATED_BYTES_MAX: usize = 1 << 20;

/// The ACLs, and the settings that decide where no ACL does.
#[derive(Debug)]
pub(crate) struct Authorizer {
    /// The write lock is held only to replace the pointer.
    acls: RwLock<Arc<AclIndex>>,
    /// Held during a change.
    stored: Mutex<StoredBytes>,
    /// Without the `User:` prefix.
    super_users: BTreeSet<String>,
    allow_if_no_acl: bool,
    denials: Denials,
}

impl Authorizer {
    /// An authorizer without ACLs. They will be charged to `account`.
    pub(crate) fn new(settings: &AuthorizationSettings, account: Account) -> Self {
        let super_users = settings.super_users.iter().filter_map(|principal| principal.strip_prefix("User:"));
        Self {
            acls: RwLock::default(),
            stored: Mutex::new(StoredBytes::new("ACLs", account)),
            super_users: super_users.map(str::to_owned).collect(),
            allow_if_no_acl: settings.allow_if_no_acl,
            denials: Denials::default(),
        }
    }

    /// Reads the stored ACLs, and warns if there is no authorizer to enforce them.
    ///
    /// # Errors
    /// [`CatalogueError`] if a record cannot be decoded.
    pub(crate) fn load(authorizer: Option<&Self>, catalogue: &Catalogue) -> Result<(), CatalogueError> {
        let acls = catalogue.entries::<Acl>(ACL_PREFIX)?;
        if let Some(authorizer) = authorizer {
            let index = AclIndex::new(acls.into_iter().map(|(key, acl)| Entry::new(key, acl)));
            authorizer.publish(&mut authorizer.stored.lock(), index);
        } else if !acls.is_empty() {
            tracing::warn!(
                acls = acls.len(),
                "the stored ACLs are not enforced, so every client is allowed every operation. Set \
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer to enforce them"
            );
        }
        Ok(())
    }

    /// The operations that were denied since the start, apart from those that only filter a listing.
    pub(crate) fn denials(&self) -> u64 {
        self.denials.total()
    }

    /// The ACLs that a filter matches, sorted by their resource patterns.
    pub(crate) fn find(&self, filter: &AclFilter) -> Vec<Acl> {
        self.snapshot().entries().iter().map(|entry| &entry.acl).filter(|acl| filter.matches(acl)).cloned().collect()
    }

    /// Adds valid ACLs, and ignores those that exist. Blocks.
    ///
    /// # Errors
    /// [`ChangeError`]; none is added then.
    pub(crate) fn create(&self, catalogue: &Catalogue, acls: impl IntoIterator<Item = Acl>) -> Result<(), ChangeError> {
        let mut stored = self.stored.lock();
        let current = self.snapshot();
        let added: BTreeSet<_> = acls.into_iter().filter(|acl| !current.contains(acl)).collect();
        stored.check_growth(added.iter().map(Acl::footprint).sum())?;
        let added: Vec<_> = added.into_iter().map(|acl| Entry::new(Uuid::new_v4().to_string(), acl)).collect();
        catalogue.put_entries(ACL_PREFIX, added.iter().map(|entry| (entry.key.clone(), Some(entry.acl.clone()))))?;
        self.publish(&mut stored, AclIndex::new(current.entries().iter().cloned().chain(added)));
        Ok(())
    }

    /// Deletes the ACLs that any filter matches, and returns each filter's matches. Blocks.
    ///
    /// # Errors
    /// [`ChangeError`]; none is deleted then.
    pub(crate) fn delete(&self, catalogue: &Catalogue, filters: &[AclFilter]) -> Result<Vec<Vec<Acl>>, ChangeError> {
        let mut stored = self.stored.lock();
        let current = self.snapshot();
        let (mut keys, mut repeated_bytes, mut matches) = (HashSet::new(), 0, Vec::new());
        for filter in filters {
            let mut matched = Vec::new();
            for entry in current.entries().iter().filter(|entry| filter.matches(&entry.acl)) {
                if !keys.insert(&entry.key) {
                    repeated_bytes += entry.acl.footprint();
                }
                if repeated_bytes > REPEATED_BYTES_MAX {
                    return Err(ChangeError::OverlappingFilters);
                }
                matched.push(entry.acl.clone());
            }
            matches.push(matched);
        }
        catalogue.put_entries::<Acl>(ACL_PREFIX, keys.iter().map(|key| ((*key).clone(), None)))?;
        let kept = current.entries().iter().filter(|entry| !keys.contains(&entry.key));
        self.publish(&mut stored, AclIndex::new(kept.cloned()));
        Ok(matches)
    }

    fn is_super_user(&self, principal: &Principal) -> bool {
        *principal == Principal::Internal || self.super_users.contains(principal.name())
    }

    /// The current ACLs, for work that is too long to hold the lock.
    fn snapshot(&self) -> Arc<AclIndex> {
        Arc::clone(&self.acls.read())
    }

    fn publish(&self, stored: &mut StoredBytes, index: AclIndex) {
        stored.set(index.footprint());
        // The old index is freed after the lock is released.
        let _old = std::mem::replace(&mut *self.acls.write(), Arc::new(index));
    }
}
