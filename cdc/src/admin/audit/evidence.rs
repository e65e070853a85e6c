//! Decides whether an absent event is missing. Pure.
//!
//! Nothing records where the connector started or what retention deleted, so both are inferred from the events that were
//! found. A record's timestamp is its row's commit time, and a row that was written after that time was committed later.
//! Such a row was therefore written after the connector's start, and its event would follow that record in the partition.
//! Transaction ids prove neither: they are not in commit order, and an update or a table rewrite changes them.
//! The topic's retention time and the gaps that the connector has recorded decide where no event was found.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::AuditOptions;
use super::entries::{DEAD_LETTERS, Flags, NO_TOPIC, Place, Record};
use super::report::Unverifiable;
use crate::config::{ConnectorConfig, OnError, SnapshotMode};

/// Transactions that are remembered per table. Only the earliest matter, because later ones are placed by their time.
const TRANSACTIONS_MAX: usize = 1024;

/// The judgement on an absent event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Missing,
    Unverifiable(Unverifiable),
}

/// The ways in which a topic may have lost records legitimately.
#[derive(Debug, Default)]
pub(super) struct TopicLog {
    /// A reason that applies to every event of the topic.
    pub(super) doubt: Option<Unverifiable>,
    /// The partitions whose first records were deleted, each with the earliest commit time that was found in it.
    pub(super) truncated: BTreeMap<i32, Option<i64>>,
    /// Rows after this time are younger than `retention.ms`.
    pub(super) expiry: Option<i64>,
    /// Whether a size limit or an event's own timestamp can remove the record of such a row.
    pub(super) may_expire_early: bool,
}

/// The evidence of when the connector started to publish a table.
#[derive(Debug, Default)]
struct TableStart {
    /// The earliest commit time among the events that were found.
    first_commit: Option<i64>,
    /// The row time and transaction id of rows that the connector handled.
    transactions: BTreeSet<(i64, u32)>,
}

/// Everything that is known about absences. Times are in microseconds since the Unix epoch.
#[derive(Debug)]
pub(super) struct Evidence {
    skips: bool,
    /// Whether every row was meant to be published.
    expects_all: bool,
    /// Whether every audited row that has a time was meant to be published.
    has_since: bool,
    logs: BTreeMap<u32, TopicLog>,
    starts: BTreeMap<u32, TableStart>,
    first_progress: Option<i64>,
    /// The most by which a row's time exceeded its commit time, as with a local time in a column without a time zone.
    clock_skew: i64,
    /// The periods whose rows the connector is known to have skipped.
    gaps: Vec<Range<i64>>,
}

impl Evidence {
    /// `first_progress` is the time of the connector's earliest progress record.
    pub(super) fn new(
        config: &ConnectorConfig,
        options: &AuditOptions,
        logs: BTreeMap<u32, TopicLog>,
        first_progress: Option<i64>,
    ) -> Evidence {
        Evidence {
            skips: config.on_error == OnError::Skip,
            expects_all: options.since_ms == Some(0) || config.source_options.snapshot == SnapshotMode::Initial,
            has_since: options.since_ms.is_some(),
            logs,
            starts: BTreeMap::new(),
            first_progress,
            clock_skew: 0,
            gaps: Vec::new(),
        }
    }

    pub(super) fn add_gap(&mut self, period_ms: Range<i64>) {
        self.gaps.push(period_ms.start.saturating_mul(1000)..period_ms.end.saturating_mul(1000));
    }

    /// Adds a row that the connector is known to have handled, with its record if that was found.
    pub(super) fn add_handled(&mut self, place: &Place, record: Option<&Record>) {
        let start = self.starts.entry(place.table).or_default();
        start.transactions.extend(place.time.map(|time| (time, place.transaction)));
        if start.transactions.len() > TRANSACTIONS_MAX {
            start.transactions.pop_last();
        }
        let Some(&Record { key, committed_by: Some(committed), partition, .. }) = record else { return };
        let keep_earliest = |time: &mut Option<i64>| *time = Some(time.map_or(committed, |time| time.min(committed)));
        keep_earliest(&mut start.first_commit);
        if let Some(first) = self.logs.get_mut(&key.topic).and_then(|log| log.truncated.get_mut(&partition)) {
            keep_earliest(first);
        }
        self.clock_skew = self.clock_skew.max(place.time.map_or(0, |time| time.saturating_sub(committed)));
    }

    pub(super) fn verdict(&self, place: &Place, topic: u32, flags: Flags) -> Verdict {
        let reason = if self.skips {
            Some(Unverifiable::Skipped)
        } else if topic == NO_TOPIC {
            Some(Unverifiable::Unroutable)
        } else if flags.has(Flags::FILTERED_TABLE) && flags.has(Flags::PREDATES_PUBLICATION) {
            Some(Unverifiable::RowFilter)
        } else {
            self.loss_from(topic, place)
                .or_else(|| self.loss_from(DEAD_LETTERS, place).filter(|_| flags.has(Flags::REFUSABLE)))
                .or_else(|| (!self.is_after_start(place, flags)).then_some(Unverifiable::BeforeStart))
        };
        reason.map_or(Verdict::Missing, Verdict::Unverifiable)
    }

    /// Whether a repair fails if it leaves out this unverifiable row, because its event should be in the topic.
    pub(super) fn is_expected(&self, place: &Place, topic: u32, reason: Unverifiable) -> bool {
        let is_young = self.logs.get(&topic).is_some_and(|log| self.is_after(place, log.expiry));
        self.is_in_gap(place) || is_young && matches!(reason, Unverifiable::Retention | Unverifiable::IncompleteTopic)
    }

    fn is_in_gap(&self, place: &Place) -> bool {
        self.gaps.iter().any(|gap| self.is_after(place, Some(gap.start)) && !self.is_after(place, Some(gap.end)))
    }

    /// A way in which the topic may have lost the row's record. Every partition counts, because the number of
    /// partitions, and with it the row's partition, may have changed.
    fn loss_from(&self, topic: u32, place: &Place) -> Option<Unverifiable> {
        let log = self.logs.get(&topic)?;
        let is_retained = self.is_in_gap(place)
            || (!log.may_expire_early && self.is_after(place, log.expiry))
            || log.truncated.values().all(|first| self.is_after(place, *first));
        log.doubt.or((!is_retained).then_some(Unverifiable::Retention))
    }

    fn is_after_start(&self, place: &Place, flags: Flags) -> bool {
        // A table rewrite gives earlier rows the same transaction id too.
        let shares_transaction = |start: &TableStart| {
            start.transactions.iter().any(|&(time, id)| id == place.transaction && Some(time) <= place.time)
        };
        let follows_event = |start: &TableStart| self.is_after(place, start.first_commit) || shares_transaction(start);
        self.expects_all
            || self.is_in_gap(place)
            || (self.has_since && place.time.is_some())
            || flags.has(Flags::LAST_HANDLED)
            || self.starts.get(&place.table).is_some_and(follows_event)
            || (!flags.has(Flags::PREDATES_PUBLICATION) && self.is_after(place, self.first_progress))
    }

    fn is_after(&self, place: &Place, moment: Option<i64>) -> bool {
        place.time.zip(moment).is_some_and(|(time, moment)| time > moment.saturating_add(self.clock_skew))
    }
}
