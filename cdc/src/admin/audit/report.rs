//! The findings of an audit.

use std::collections::BTreeMap;
use std::fmt;

use super::entries::Id;

/// Events of each kind that are listed. All are counted.
const LISTED_MAX: usize = 100;

/// The findings of an audit. Each audited row is delivered, dead-lettered, pending, missing or unverifiable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Audit {
    /// Rows whose event is in its topic, once or more.
    pub delivered: u64,
    /// Rows that are in the dead-letter topic instead.
    pub dead_lettered: u64,
    /// Those of them that have no open letter, because it was dismissed or replayed under another id.
    pub dismissed: u64,
    /// Rows whose event was not found and that the committed progress is not known to cover.
    pub pending: u64,
    /// Rows whose event is absent, with nothing to explain it.
    pub missing: u64,
    /// Rows whose event is absent for what may be a legitimate reason.
    pub unverifiable: BTreeMap<Unverifiable, u64>,
    /// Delivered events that are in their topic more than once.
    pub repeated: u64,
    /// Missing events that the repair published.
    pub repaired: u64,
    /// The first 100 missing events.
    pub missing_events: Vec<AuditedEvent>,
    /// Up to 100 repeated events.
    pub repeated_events: Vec<AuditedEvent>,
    /// Up to 100 missing or probably missing events that the repair did not publish, each as its id and the cause.
    pub repair_failures: Vec<String>,
}

/// A missing or repeated event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditedEvent {
    /// Its `id` header. One of more than 47 bytes is abbreviated.
    pub id: String,
    /// The topic that it is routed to.
    pub topic: String,
    /// The number of committed records with this id in that topic.
    pub records: u64,
}

/// A possible explanation for an absent event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unverifiable {
    /// The row may predate the connector's first start.
    BeforeStart,
    /// Retention may have removed the event or its dead letter.
    Retention,
    /// The topic is compacted.
    Compaction,
    /// The publication's row filter excludes the row, or an earlier filter may have.
    RowFilter,
    /// `on.error=skip` may have skipped the row.
    Skipped,
    /// No record can be made of the row, and it has no dead letter.
    Unroutable,
    /// The row has no id, or shares it with another row.
    AmbiguousId,
    /// The topic could not be read to its end, or its settings could not be read.
    IncompleteTopic,
}

impl Audit {
    /// The number of audited rows.
    pub fn rows(&self) -> u64 {
        self.delivered + self.dead_lettered + self.pending + self.missing + self.unverifiable.values().sum::<u64>()
    }

    pub(super) fn add_unverifiable(&mut self, reason: Unverifiable, rows: u64) {
        if rows > 0 {
            *self.unverifiable.entry(reason).or_default() += rows;
        }
    }

    pub(super) fn add_missing(&mut self, id: &Id, topic: &str) {
        self.missing += 1;
        list(&mut self.missing_events, || AuditedEvent { id: id.to_string(), topic: topic.to_owned(), records: 0 });
    }

    pub(super) fn add_repeated(&mut self, id: &Id, topic: &str, records: u64) {
        self.repeated += 1;
        list(&mut self.repeated_events, || AuditedEvent { id: id.to_string(), topic: topic.to_owned(), records });
    }

    pub(super) fn add_repair_failure(&mut self, id: &Id, reason: &str) {
        list(&mut self.repair_failures, || format!("{id}: {reason}"));
    }
}

fn list<T>(listed: &mut Vec<T>, item: impl FnOnce() -> T) {
    if listed.len() < LISTED_MAX {
        listed.push(item());
    }
}

impl Unverifiable {
    /// A stable name, for JSON.
    pub fn name(self) -> &'static str {
        match self {
            Unverifiable::BeforeStart => "beforeStart",
            Unverifiable::Retention => "retention",
            Unverifiable::Compaction => "compaction",
            Unverifiable::RowFilter => "rowFilter",
            Unverifiable::Skipped => "skipped",
            Unverifiable::Unroutable => "unroutable",
            Unverifiable::AmbiguousId => "ambiguousId",
            Unverifiable::IncompleteTopic => "incompleteTopic",
        }
    }
}

impl fmt::Display for Unverifiable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unverifiable::BeforeStart => {
                "the row may predate the connector; use --since to state which rows should have been published"
            }
            Unverifiable::Retention => "retention may have deleted the event or its dead letter",
            Unverifiable::Compaction => "compaction may have removed the event",
            Unverifiable::RowFilter => "the publication's row filter may have excluded the row",
            Unverifiable::Skipped => "on.error=skip may have skipped the row",
            Unverifiable::Unroutable => "the row cannot be converted to a record, and it has no dead letter",
            Unverifiable::AmbiguousId => "the row has no id, or shares it with another row",
            Unverifiable::IncompleteTopic => {
                "the topic has an open transaction, was truncated during the audit, or its configuration cannot be read"
            }
        })
    }
}
