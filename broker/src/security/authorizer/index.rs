//! An immutable, sorted set of ACLs. Pure.
//!
//! A decision takes a few binary searches and does not allocate.

use std::cmp::Ordering;
use std::net::IpAddr;
use std::sync::Arc;

use super::acl::{ALLOW, Acl, LITERAL, PREFIXED, TOPIC, WILDCARD};
use super::host::HostPattern;
use super::{Operation, Resource};

const USER_PREFIX: &str = "User:";

/// An ACL with its key in the catalogue.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) acl: Acl,
    host: HostPattern,
}

impl Entry {
    pub(super) fn new(key: String, acl: Acl) -> Arc<Self> {
        Arc::new(Self { key, host: HostPattern::parse(&acl.host).unwrap_or(HostPattern::Unmatched), acl })
    }
}

/// The client that a decision is about.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subject<'a> {
    pub(super) user: &'a str,
    pub(super) host: IpAddr,
}

#[derive(Debug, Default)]
pub(super) struct AclIndex(Vec<Arc<Entry>>);

impl AclIndex {
    pub(super) fn new(entries: impl IntoIterator<Item = Arc<Entry>>) -> Self {
        let mut entries: Vec<_> = entries.into_iter().collect();
        entries.sort_by(|left, right| left.acl.cmp(&right.acl));
        Self(entries)
    }

    /// Sorted by resource type, pattern type and name.
    pub(super) fn entries(&self) -> &[Arc<Entry>] {
        &self.0
    }

    pub(super) fn contains(&self, acl: &Acl) -> bool {
        self.0.binary_search_by(|entry| entry.acl.cmp(acl)).is_ok()
    }

    /// The memory of all ACLs.
    pub(super) fn footprint(&self) -> usize {
        self.0.iter().map(|entry| entry.acl.footprint()).sum()
    }

    /// Whether the operation is allowed, or `None` if the resource has no ACL for any principal.
    pub(super) fn decide(&self, subject: Subject<'_>, operation: Operation, resource: Resource<'_>) -> Option<bool> {
        let (resource_type, name) = resource.type_and_name();
        let literal = self.section(resource_type, LITERAL);
        let exact = [name, WILDCARD].map(|name| equal_range(literal, |acl| acl.name.as_str().cmp(name)));
        let mut decision = None;
        for pattern in exact.into_iter().chain(prefixes_of(self.section(resource_type, PREFIXED), name)) {
            let is_allowed = if pattern.is_empty() { continue } else { decision.get_or_insert(false) };
            for acl in applying(pattern, subject, operation) {
                if acl.permission != ALLOW {
                    return Some(false);
                }
                *is_allowed = true;
            }
        }
        decision
    }

    /// Whether an ACL allows the operation on some topic, and no denial covers all that it allows. It scans the topics' ACLs.
    pub(super) fn allows_on_some_topic(&self, subject: Subject<'_>, operation: Operation) -> bool {
        let (literal, prefixed) = (self.section(TOPIC, LITERAL), self.section(TOPIC, PREFIXED));
        let denies = |pattern: &[Arc<Entry>]| applying(pattern, subject, operation).any(|acl| acl.permission != ALLOW);
        let denies_literal = |name: &str| denies(equal_range(literal, |acl| acl.name.as_str().cmp(name)));
        let is_usable = |entry: &Arc<Entry>| {
            let acl = &entry.acl;
            let allows = applying(std::slice::from_ref(entry), subject, operation).any(|acl| acl.permission == ALLOW);
            let is_denied = || {
                (acl.pattern_type == LITERAL && denies_literal(&acl.name))
                    || prefixes_of(prefixed, &acl.name).any(denies)
            };
            allows && !is_denied()
        };
        !denies_literal(WILDCARD) && literal.iter().chain(prefixed).any(is_usable)
    }

    /// The topics for which an ACL denies the operation. A prefix ends with `*`. It scans the topics' ACLs.
    pub(super) fn denied_topics(&self, subject: Subject<'_>, operation: Operation) -> Vec<String> {
        let entries = self.section(TOPIC, LITERAL).chunks(1).chain(self.section(TOPIC, PREFIXED).chunks(1));
        let denials =
            entries.flat_map(|entry| applying(entry, subject, operation)).filter(|acl| acl.permission != ALLOW);
        denials.map(|acl| acl.name.clone() + if acl.pattern_type == PREFIXED { WILDCARD } else { "" }).collect()
    }

    fn section(&self, resource_type: i8, pattern_type: i8) -> &[Arc<Entry>] {
        equal_range(&self.0, |acl| (acl.resource_type, acl.pattern_type).cmp(&(resource_type, pattern_type)))
    }
}

/// The entries for which `compare` returns `Equal`.
fn equal_range(entries: &[Arc<Entry>], compare: impl Fn(&Acl) -> Ordering) -> &[Arc<Entry>] {
    let rest = &entries[entries.partition_point(|entry| compare(&entry.acl).is_lt())..];
    match rest.first() {
        Some(first) if compare(&first.acl).is_eq() => {
            &rest[..rest.partition_point(|entry| compare(&entry.acl).is_eq())]
        }
        _ => &[],
    }
}

/// The ACLs of each pattern in `entries` that is a prefix of `name`, longest first.
///
/// The greatest pattern that is not above the name is either a prefix of it, or shows that no prefix is longer than the
/// part that the two have in common.
fn prefixes_of<'a>(mut entries: &'a [Arc<Entry>], name: &'a str) -> impl Iterator<Item = &'a [Arc<Entry>]> {
    let mut name = name.as_bytes();
    std::iter::from_fn(move || {
        loop {
            entries = &entries[..entries.partition_point(|entry| entry.acl.name.as_bytes() <= name)];
            let candidate = entries.last()?.acl.name.as_bytes();
            if name.starts_with(candidate) {
                let pattern;
                (entries, pattern) =
                    entries.split_at(entries.partition_point(|entry| entry.acl.name.as_bytes() < candidate));
                return Some(pattern);
            }
            name = &name[..name.iter().zip(candidate).take_while(|(left, right)| left == right).count()];
        }
    })
}

/// The ACLs of one pattern that apply to a client's operation.
fn applying<'a>(
    pattern: &'a [Arc<Entry>],
    subject: Subject<'_>,
    operation: Operation,
) -> impl Iterator<Item = &'a Acl> + use<'a> {
    let of_user = |user: &str| {
        equal_range(pattern, |acl| match acl.principal.strip_prefix(USER_PREFIX) {
            Some(name) => name.cmp(user),
            None => acl.principal.as_str().cmp(USER_PREFIX),
        })
    };
    let (entries, host) = (of_user(subject.user).iter().chain(of_user(WILDCARD)), subject.host);
    entries.filter(move |entry| entry.acl.covers(operation) && entry.host.matches(host)).map(|entry| &entry.acl)
}
