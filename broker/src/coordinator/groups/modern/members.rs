//! The members of a group, with the indexes that keep a heartbeat's cost independent of the group's size.
//!
//! Invariant: every index and counter describes exactly the members held.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use super::super::event::MemberProtocol;
use super::super::moment::MonotonicMs;
use super::record::{Current, Kind, Partition, Profile, Subscription, sorted};

/// The memory of a member without its texts, subscription and partitions.
const MEMBER_BYTES: usize = 640;

#[derive(Debug)]
pub(super) struct Member {
    pub(super) profile: Profile,
    pub(super) target: Arc<[Partition]>,
    pub(super) current: Current,
    pub(super) session_deadline: MonotonicMs,
    /// When the member must have revoked its partitions or, under the classic protocol, rejoined or synced.
    pub(super) rebalance_deadline: Option<MonotonicMs>,
}

impl Member {
    pub(super) fn deadline(&self) -> MonotonicMs {
        self.rebalance_deadline.map_or(self.session_deadline, |deadline| deadline.min(self.session_deadline))
    }

    fn partition_entries(&self) -> usize {
        self.target.len() + self.current.assigned.len() + self.current.revoking.len()
    }
}

/// The memory of a member without its subscription and partitions.
pub(super) fn member_bytes(member_id: &str, profile: &Profile) -> usize {
    let optional = [&profile.instance_id, &profile.rack_id, &profile.assignor].into_iter().flatten();
    let texts: usize = optional.chain([&profile.client_id, &profile.client_host]).map(|text| text.len()).sum();
    let protocols: usize = protocols(profile).iter().map(|one| 128 + one.name.len() + one.metadata.len()).sum();
    MEMBER_BYTES + member_id.len() + texts + protocols
}

fn protocols(profile: &Profile) -> &[MemberProtocol] {
    profile.classic.as_ref().map_or(&[], |classic| &classic.protocols)
}

#[derive(Debug)]
pub(super) struct Members {
    kind: Kind,
    by_id: BTreeMap<Arc<str>, Box<Member>>,
    by_instance_id: BTreeMap<Arc<str>, Arc<str>>,
    /// The distinct subscriptions, which members share, with their numbers of members.
    subscriptions: BTreeMap<Arc<Subscription>, usize>,
    assignor_votes: BTreeMap<Arc<str>, usize>,
    classic_protocols: BTreeMap<Arc<str>, usize>,
    classic_count: usize,
    /// The number of owners of a consumer group's partitions. It exceeds 1 only during a replay of a compacted log.
    owners: BTreeMap<Partition, usize>,
    partition_entries: usize,
    bytes: usize,
}

impl Members {
    pub(super) fn new(kind: Kind) -> Self {
        Self {
            kind,
            by_id: BTreeMap::new(),
            by_instance_id: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            assignor_votes: BTreeMap::new(),
            classic_protocols: BTreeMap::new(),
            classic_count: 0,
            owners: BTreeMap::new(),
            partition_entries: 0,
            bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn get(&self, member_id: &str) -> Option<&Member> {
        self.by_id.get(member_id).map(|member| &**member)
    }

    /// In order of member id.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Member)> {
        self.by_id.iter().map(|(id, member)| (id, &**member))
    }

    pub(super) fn ids(&self) -> Vec<Arc<str>> {
        self.by_id.keys().cloned().collect()
    }

    /// The member id of a static member.
    pub(super) fn id_of_instance(&self, instance_id: &str) -> Option<&Arc<str>> {
        self.by_instance_id.get(instance_id)
    }

    /// The distinct subscriptions, in order.
    pub(super) fn subscriptions(&self) -> impl Iterator<Item = &Arc<Subscription>> {
        self.subscriptions.keys()
    }

    pub(super) fn has_subscription(&self, subscription: &Subscription) -> bool {
        self.subscriptions.contains_key(subscription)
    }

    pub(super) fn votes_for(&self, assignor: &str) -> usize {
        self.assignor_votes.get(assignor).copied().unwrap_or(0)
    }

    pub(super) fn classic_count(&self) -> usize {
        self.classic_count
    }

    /// Whether every classic member offers this protocol.
    pub(super) fn all_offer(&self, protocol_name: &str) -> bool {
        self.classic_protocols.get(protocol_name).copied().unwrap_or(0) == self.classic_count
    }

    pub(super) fn is_owned(&self, partition: Partition) -> bool {
        self.owners.contains_key(&partition)
    }

    /// The partitions in all targets and assignments.
    pub(super) fn partition_entries(&self) -> usize {
        self.partition_entries
    }

    /// The memory of the members and their subscriptions, without their partitions.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn set_session_deadline(&mut self, member_id: &str, deadline: MonotonicMs) {
        if let Some(member) = self.by_id.get_mut(member_id) {
            member.session_deadline = deadline;
        }
    }

    pub(super) fn set_rebalance_deadline(&mut self, member_id: &str, deadline: Option<MonotonicMs>) {
        if let Some(member) = self.by_id.get_mut(member_id) {
            member.rebalance_deadline = deadline;
        }
    }

    /// Adds or changes a member, or removes it. Returns whether the set of distinct subscriptions may have changed.
    pub(super) fn set_profile(&mut self, member_id: &Arc<str>, profile: Option<Profile>) -> bool {
        let mut has_changed = false;
        let old = match profile {
            Some(mut profile) => {
                has_changed = self.index(member_id, &mut profile);
                match self.by_id.entry(Arc::clone(member_id)) {
                    Entry::Occupied(mut member) => Some(std::mem::replace(&mut member.get_mut().profile, profile)),
                    Entry::Vacant(place) => {
                        let (target, current, session_deadline) = (Arc::default(), Current::default(), MonotonicMs(0));
                        place.insert(Box::new(Member {
                            profile,
                            target,
                            current,
                            session_deadline,
                            rebalance_deadline: None,
                        }));
                        None
                    }
                }
            }
            None => {
                self.set_target(member_id, None);
                self.set_current(member_id, None);
                self.by_id.remove(member_id).map(|member| member.profile)
            }
        };
        old.is_some_and(|old| self.unindex(member_id, &old)) || has_changed
    }

    pub(super) fn set_target(&mut self, member_id: &Arc<str>, target: Option<Arc<[Partition]>>) {
        self.change(member_id, target.is_some(), |member, _| member.target = target.unwrap_or_default());
    }

    pub(super) fn set_current(&mut self, member_id: &Arc<str>, current: Option<Current>) {
        let is_exclusive = self.kind == Kind::Consumer;
        self.change(member_id, current.is_some(), |member, owners| {
            let old = std::mem::replace(&mut member.current, current.unwrap_or_default());
            if is_exclusive && !old.owned().eq(member.current.owned()) {
                member.current.owned().for_each(|partition| *owners.entry(partition).or_default() += 1);
                old.owned().for_each(|partition| _ = decrement(owners, &partition));
            }
        });
    }

    /// Compaction can leave a member's assignment before its profile, so `create` adds a missing member.
    fn change(
        &mut self,
        member_id: &Arc<str>,
        create: bool,
        change: impl FnOnce(&mut Member, &mut BTreeMap<Partition, usize>),
    ) {
        if create && !self.by_id.contains_key(member_id) {
            self.set_profile(member_id, Some(Profile::default()));
        }
        let Some(member) = self.by_id.get_mut(member_id) else { return };
        self.partition_entries -= member.partition_entries();
        change(member, &mut self.owners);
        self.partition_entries += member.partition_entries();
    }

    /// Returns whether the subscription is new to the group.
    fn index(&mut self, member_id: &Arc<str>, profile: &mut Profile) -> bool {
        self.bytes += member_bytes(member_id, profile);
        if let Some(instance_id) = &profile.instance_id {
            self.by_instance_id.insert(Arc::clone(instance_id), Arc::clone(member_id));
        }
        if let Some(assignor) = &profile.assignor {
            *self.assignor_votes.entry(Arc::clone(assignor)).or_default() += 1;
        }
        self.classic_count += usize::from(profile.classic.is_some());
        for name in sorted(protocols(profile).iter().map(|protocol| &protocol.name)) {
            *self.classic_protocols.entry(Arc::clone(name)).or_default() += 1;
        }
        let entry = self.subscriptions.entry(Arc::clone(&profile.subscription));
        profile.subscription = Arc::clone(entry.key());
        let count = entry.or_default();
        *count += 1;
        if *count == 1 {
            self.bytes += profile.subscription.bytes();
        }
        *count == 1
    }

    /// Returns whether the subscription has lost its last member.
    fn unindex(&mut self, member_id: &Arc<str>, old: &Profile) -> bool {
        self.bytes -= member_bytes(member_id, old);
        let kept_instance_id = self.by_id.get(member_id).and_then(|member| member.profile.instance_id.as_ref());
        if let Some(instance_id) = old.instance_id.as_ref().filter(|id| Some(*id) != kept_instance_id)
            && self.by_instance_id.get(instance_id) == Some(member_id)
        {
            self.by_instance_id.remove(instance_id);
        }
        if let Some(assignor) = &old.assignor {
            decrement(&mut self.assignor_votes, assignor);
        }
        self.classic_count -= usize::from(old.classic.is_some());
        for name in sorted(protocols(old).iter().map(|protocol| &protocol.name)) {
            decrement(&mut self.classic_protocols, name);
        }
        let was_last = decrement(&mut self.subscriptions, &old.subscription);
        if was_last {
            self.bytes -= old.subscription.bytes();
        }
        was_last
    }
}

/// Returns whether the count has reached zero, which removes the key.
fn decrement<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) -> bool {
    let Some(count) = counts.get_mut(key) else { return false };
    *count -= 1;
    *count == 0 && counts.remove(key).is_some()
}
