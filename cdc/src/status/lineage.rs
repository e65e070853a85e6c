//! Whether a connector's database still has the transactions whose events are in the topics.
//!
//! The connector finds that out, and the process's subscriptions wait for the result. Otherwise they would deliver the
//! events that a restore of the database was meant to undo.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The result of the connector's latest check. It is never stored, so each process checks again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Lineage {
    /// The connector has not reached a result since its start. This is the initial value, and a replica set's member
    /// returns to it when it becomes a follower.
    #[default]
    Unchecked,
    /// At this time, the database had every published transaction, or the connector could continue without the lost ones.
    ///
    /// The stream sets it once it is verified and has caught up, or a short time after polling has begun, and the
    /// watchdog renews the time at each check. A recovery, or the examination after a failure, sets it if no published
    /// transaction is missing or if `on.gap=recover` continues without doubts and `undone.events` is `deliver`. With
    /// `skip`, the recovery sets it once it has stored the list of undone events. The examination also sets it without a
    /// check if the stream failed at an unpublished row.
    Intact(Instant),
    /// Another process streams from the slot, and so has made the check. A standby sets it after it has waited for the
    /// slot for some time.
    CheckedElsewhere,
    /// The database is unreachable, or the evidence has several explanations.
    ///
    /// The connector sets it when it waits for PostgreSQL or opens a further session, and the stream sets it during a
    /// long backlog. A recovery or an examination sets it when it cannot decide. It never replaces `Rewound`.
    Unclear,
    /// The database has gone back in time. A person has to decide, or a recovery has yet to list the undone events. The
    /// text says what to do. A recovery, or the examination after a failure, sets it.
    Rewound(String),
}

#[derive(Debug, Default)]
pub(crate) struct SharedLineage {
    latest: Mutex<Lineage>,
    is_watched: AtomicBool,
    rewinds: AtomicU64,
}

impl SharedLineage {
    pub(crate) fn get(&self) -> Lineage {
        self.latest.lock().clone()
    }

    /// A database that has gone back in time is not excused by becoming unreachable.
    pub(crate) fn set(&self, lineage: Lineage) {
        let mut latest = self.latest.lock();
        if let Lineage::Rewound(_) = lineage {
            self.rewinds.fetch_add(1, Ordering::Relaxed);
        }
        if !matches!((&*latest, &lineage), (Lineage::Rewound(_), Lineage::Unclear)) {
            *latest = lineage;
        }
    }

    /// A number that changes with each report of a rewind, so that a subscription cannot miss a brief one.
    pub(crate) fn rewinds(&self) -> u64 {
        self.rewinds.load(Ordering::Relaxed)
    }

    /// A new session may reach another server, so the last session's result no longer holds.
    pub(crate) fn begin_session(&self) {
        if self.get() != Lineage::Unchecked {
            self.set(Lineage::Unclear);
        }
    }

    /// The session's server is still the one at the configured address.
    pub(crate) fn renew(&self) {
        if let Lineage::Intact(at) = &mut *self.latest.lock() {
            *at = Instant::now();
        }
    }

    /// Asks the connector to examine its database after each failure.
    pub(crate) fn watch(&self) {
        self.is_watched.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }
}
