//! Client quotas (KIP-13, KIP-55, KIP-124).
//!
//! Each entity is a catalogue record under `quota/`. Usage is measured with leaky buckets instead of Kafka's samples.
//! The burst and the long-term rate are the same, and a bucket is two numbers. While no quota exists, a request costs
//! one atomic load.

mod buckets;
mod entity;
mod meter;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};

use buckets::{Buckets, Limit};
pub(crate) use entity::{ENTITY_TYPES, Entity, Name, QuotaKind, QuotaRecord, Values};
pub(crate) use meter::Meter;

use super::Principal;
use super::stored::{ChangeError, StoredBytes};
use crate::accounting::Account;
use crate::config::authorization::AuthorizationSettings;
use crate::metadata::catalogue::{Catalogue, CatalogueError};

/// The prefix of the catalogue's keys.
pub(crate) const QUOTA_PREFIX: &str = "quota/";

/// The entities that have quotas, sorted.
type Table = Vec<(Entity, Values)>;

/// The quotas, and the usage of the clients that they apply to.
#[derive(Debug)]
pub(crate) struct Quotas {
    has_any: AtomicBool,
    /// The write lock is held only to replace the pointer.
    table: RwLock<Arc<Table>>,
    /// Held during a change.
    stored: Mutex<StoredBytes>,
    buckets: Mutex<Buckets>,
    /// Keyed at random, so that a client cannot choose an id that shares another client's bucket.
    hasher: RandomState,
    window: Duration,
    throttled_requests: AtomicU64,
    throttled_ms: AtomicU64,
}

impl Quotas {
    /// There are no quotas yet. They will be charged to `account`.
    pub(crate) fn new(settings: &AuthorizationSettings, account: Account) -> Self {
        let window = Duration::from_secs(settings.quota_window_seconds.into());
        Self {
            has_any: AtomicBool::new(false),
            table: RwLock::default(),
            stored: Mutex::new(StoredBytes::new("quotas", account)),
            buckets: Mutex::new(Buckets::new(window.as_secs_f64() * f64::from(settings.quota_windows - 1))),
            hasher: RandomState::new(),
            window,
            throttled_requests: AtomicU64::new(0),
            throttled_ms: AtomicU64::new(0),
        }
    }

    /// Reads the stored quotas.
    ///
    /// # Errors
    /// [`CatalogueError`] if a record cannot be decoded.
    pub(crate) fn load(&self, catalogue: &Catalogue) -> Result<(), CatalogueError> {
        let parse = |(key, record): (String, QuotaRecord)| {
            record.parse().inspect_err(|reason| tracing::warn!(?key, "ignoring a stored quota: {reason}")).ok()
        };
        let entries = catalogue.entries(QUOTA_PREFIX)?.into_iter().filter_map(parse).collect();
        self.publish(&mut self.stored.lock(), entries);
        Ok(())
    }

    /// The responses that had a throttle time since the start, and the sum of those times.
    pub(crate) fn throttled(&self) -> (u64, Duration) {
        let total = Duration::from_millis(self.throttled_ms.load(Ordering::Relaxed));
        (self.throttled_requests.load(Ordering::Relaxed), total)
    }

    /// All entities with their quotas.
    pub(crate) fn snapshot(&self) -> Arc<Table> {
        Arc::clone(&self.table.read())
    }

    /// Changes the quotas of entities, in one catalogue batch. `change` gets an entity with its index and its current
    /// quotas. Blocks.
    ///
    /// # Errors
    /// [`ChangeError`]; nothing is changed then.
    pub(crate) fn alter<'a>(
        &self,
        catalogue: &Catalogue,
        entities: impl IntoIterator<Item = (usize, &'a Entity)>,
        change: impl Fn(usize, &Entity, Values) -> Values,
    ) -> Result<(), ChangeError> {
        let mut stored = self.stored.lock();
        let mut entries: BTreeMap<_, _> = self.snapshot().iter().cloned().collect();
        let (mut records, mut growth) = (Vec::new(), 0);
        for (index, entity) in entities {
            let values = entries.entry(entity.clone()).or_default();
            let new = change(index, entity, *values);
            if new != *values {
                growth += if values.is_empty() { entity.footprint() } else { 0 };
                records.push((entity.key(), (!new.is_empty()).then(|| QuotaRecord::new(entity, &new))));
                *values = new;
            }
        }
        stored.check_growth(growth)?;
        catalogue.put_entries(QUOTA_PREFIX, records)?;
        self.publish(&mut stored, entries);
        Ok(())
    }

    /// The meter of a request, if a quota applies to it. `usage` is the kind of quota that its API has, if any.
    pub(crate) fn meter(
        self: &Arc<Self>,
        principal: &Principal,
        client_id: &str,
        usage: Option<QuotaKind>,
    ) -> Option<Arc<Meter>> {
        if !self.has_any.load(Ordering::Acquire) || *principal == Principal::Internal {
            return None;
        }
        let limit = |kind| self.client_limit(kind, principal.name(), client_id);
        let (time, usage) = (limit(QuotaKind::Request), usage.and_then(|kind| Some((kind, limit(kind)?))));
        (time.is_some() || usage.is_some()).then(|| Arc::new(Meter { quotas: Arc::clone(self), time, usage }))
    }

    /// Charges a new connection to its address. Returns the delay before it is served, or `None` if that would be more
    /// than a window: it must then be closed, and is not charged.
    pub(crate) fn admit_connection(&self, address: IpAddr) -> Option<Duration> {
        if !self.has_any.load(Ordering::Acquire) {
            return Some(Duration::ZERO);
        }
        let address = address.to_canonical().to_string();
        let rate_of = |name| self.rate(QuotaKind::Connection, [Name::Absent, Name::Absent, name]);
        let Some(rate) = rate_of(Name::Exact(&address)).or_else(|| rate_of(Name::Default)) else {
            return Some(Duration::ZERO);
        };
        let limit = Limit { bucket: self.hasher.hash_one((QuotaKind::Connection, &address)), rate };
        let (mut buckets, now) = (self.buckets.lock(), Instant::now());
        let delay = buckets.add(limit, 1.0, None, now);
        if delay > self.window {
            buckets.add(limit, -1.0, None, now);
            return None;
        }
        Some(delay)
    }

    /// Finds the most specific quota: the user decides first, then the client id. Clients share it if they have the
    /// same names for the types that its entity has.
    fn client_limit(&self, kind: QuotaKind, user: &str, client_id: &str) -> Option<Limit> {
        let candidates = |name| [Name::Exact(name), Name::Default, Name::Absent].into_iter();
        let mut entities =
            candidates(user).flat_map(|user| candidates(client_id).map(move |client_id| (user, client_id)));
        entities.find_map(|(of_user, of_client)| {
            let rate = self.rate(kind, [of_user, of_client, Name::Absent])?;
            let names = ((of_user != Name::Absent).then_some(user), (of_client != Name::Absent).then_some(client_id));
            Some(Limit { bucket: self.hasher.hash_one((kind, names)), rate })
        })
    }

    fn rate(&self, kind: QuotaKind, names: [Name<&str>; 3]) -> Option<f64> {
        let table = self.table.read();
        let place = table.binary_search_by(|(entity, _)| entity.0.each_ref().map(Name::borrowed).cmp(&names)).ok()?;
        table[place].1.get(kind)
    }

    fn publish(&self, stored: &mut StoredBytes, entries: BTreeMap<Entity, Values>) {
        let table: Table = entries.into_iter().filter(|(_, values)| !values.is_empty()).collect();
        stored.set(table.iter().map(|(entity, _)| entity.footprint()).sum());
        let has_any = !table.is_empty();
        // The old table is freed after the lock is released.
        let _old = std::mem::replace(&mut *self.table.write(), Arc::new(table));
        self.has_any.store(has_any, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives the entities the produce rates 1, 2 and so on.
    fn quotas(entities: &[Vec<(&str, Option<&str>)>]) -> Arc<Quotas> {
        let quotas = Quotas::new(&crate::BrokerConfig::new("", "").authorization, Account::default());
        let entry = |(parts, rate): (&Vec<_>, u8)| {
            let (entity, mut values) =
                (Entity::parse(parts.iter().copied()).expect("a valid entity"), Values::default());
            values.set(&entity, "producer_byte_rate", Some(rate.into())).expect("a valid quota");
            (entity, values)
        };
        quotas.publish(&mut quotas.stored.lock(), entities.iter().zip(1..).map(entry).collect());
        Arc::new(quotas)
    }

    #[test]
    fn the_most_specific_entity_applies_and_decides_who_shares_its_quota() {
        let (alice, any_user) = (("user", Some("alice")), ("user", None));
        let (app, any_client) = (("client-id", Some("app")), ("client-id", None));
        let by_precedence = [
            vec![alice, app],
            vec![alice, any_client],
            vec![alice],
            vec![any_user, app],
            vec![any_user, any_client],
            vec![any_user],
            vec![app],
            vec![any_client],
        ];
        for (first, entity) in by_precedence.iter().enumerate() {
            let quotas = quotas(&by_precedence[first..]);
            let limit = |user, client_id| quotas.client_limit(QuotaKind::Produce, user, client_id);
            assert_eq!(limit("alice", "app").map(|limit| limit.rate), Some(1.0), "{entity:?}");
            let has = |entity_type| entity.iter().any(|(own, _)| *own == entity_type);
            assert_eq!(limit("alice", "app") == limit("bob", "app"), !has("user"), "{entity:?}");
            assert_eq!(limit("alice", "app") == limit("alice", "other"), !has("client-id"), "{entity:?}");
        }
    }

    #[test]
    fn only_requests_with_a_quota_are_metered() {
        let quotas = quotas(&[vec![("user", None)]]);
        assert!(quotas.meter(&Principal::Anonymous, "", Some(QuotaKind::Produce)).is_some());
        assert!(quotas.meter(&Principal::Anonymous, "", Some(QuotaKind::Fetch)).is_none());
        assert!(quotas.meter(&Principal::Internal, "", Some(QuotaKind::Produce)).is_none());
    }
}
