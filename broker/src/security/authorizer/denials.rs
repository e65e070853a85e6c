//! Counts and logs denied operations.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::index::Subject;
use super::{Operation, Resource};

/// A denial that is repeated within this time is logged only at the debug level.
const INTERVAL: Duration = Duration::from_secs(10);
/// The different denials that are logged as warnings in one interval.
const WARNINGS_MAX: usize = 50;
/// Longer names are truncated in the log.
const NAME_CHARACTERS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Denials {
    total: AtomicU64,
    /// The start of the interval, and the hashes of its warnings.
    recent: Mutex<(Option<Instant>, HashSet<u64>)>,
}

impl Denials {
    pub(super) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    pub(super) fn record(&self, subject: Subject<'_>, operation: Operation, resource: Resource<'_>) {
        let total = self.total.fetch_add(1, Ordering::Relaxed) + 1;
        let (user, name, host) = (truncated(subject.user), truncated(resource.type_and_name().1), subject.host);
        let resource_type = resource.type_name();
        // Debug formatting escapes the names, which the client chose.
        if self.is_news((user, host, operation as i8, resource_type, name)) {
            tracing::warn!(?user, %host, ?operation, resource_type, ?name, total, "access denied by the ACLs");
        } else {
            tracing::debug!(?user, %host, ?operation, resource_type, ?name, total, "access denied by the ACLs");
        }
    }

    fn is_news(&self, denial: impl std::hash::Hash) -> bool {
        let (began, warned) = &mut *self.recent.lock();
        if began.is_none_or(|began| began.elapsed() >= INTERVAL) {
            *began = Some(Instant::now());
            warned.clear();
        }
        let hash = warned.hasher().hash_one(denial);
        warned.len() < WARNINGS_MAX && warned.insert(hash)
    }
}

fn truncated(text: &str) -> &str {
    text.char_indices().nth(NAME_CHARACTERS_MAX).map_or(text, |(end, _)| &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_denial_does_not_hide_others_and_warnings_are_bounded() {
        let denials = Denials::default();
        assert_eq!([denials.is_news("a"), denials.is_news("a"), denials.is_news("b")], [true, false, true]);
        assert_eq!((0..1_000).filter(|number| denials.is_news(number)).count(), WARNINGS_MAX - 2);
    }
}
