//! A merge join of rows and records, both sorted by id and topic.

use std::io;

use super::entries::{Absent, DEAD_LETTERS, Flags, Key, Record, Row, TopicNames};
use super::evidence::Evidence;
use super::report::{Audit, Unverifiable};
use super::{AuditStage, OnProgress};
use crate::readback::{Sorted, Sorter};

/// The outputs of the comparison.
pub(super) struct Comparison<'a> {
    pub(super) topics: &'a TopicNames,
    pub(super) evidence: &'a mut Evidence,
    pub(super) report: &'a mut Audit,
    /// Covered rows without an event. They are judged afterwards, when the evidence is complete.
    pub(super) absent: &'a mut Sorter<Absent>,
}

/// The records that have one key.
#[derive(Default)]
struct Matches {
    first: Option<Record>,
    count: u64,
    /// Those that no row accounts for yet.
    unclaimed: u64,
    has_open_letter: bool,
}

impl Matches {
    /// Consumes the records up to and including `key`. Those before it belong to pruned rows or to other producers.
    fn take(records: &mut Sorted<Record>, key: Key) -> io::Result<Matches> {
        let mut matches = Matches::default();
        while let Some(record) = records.next_if(|record| record.key <= key)? {
            if record.key == key {
                matches.first.get_or_insert(record);
                matches.count += 1;
                matches.has_open_letter |= record.is_open;
            }
        }
        Ok(Matches { unclaimed: matches.count, ..matches })
    }

    fn claim(&mut self) -> Option<Record> {
        self.unclaimed = self.unclaimed.checked_sub(1)?;
        self.first
    }
}

impl Comparison<'_> {
    pub(super) fn run(
        mut self,
        mut rows: Sorted<Row>,
        mut records: Sorted<Record>,
        on_progress: OnProgress<'_>,
    ) -> io::Result<()> {
        let (mut id, mut letters) = (None, Matches::default());
        while let Some(&Row(key, ..)) = rows.peek() {
            if id.replace(key.id) != Some(key.id) {
                letters = Matches::take(&mut records, Key { id: key.id, topic: DEAD_LETTERS })?;
            }
            let mut events = Matches::take(&mut records, key)?;
            let mut is_in_scope = false;
            while let Some(row) = rows.next_if(|row| row.0 == key)? {
                is_in_scope |= !row.2.has(Flags::OUT_OF_SCOPE);
                self.compare(row, &mut events, &mut letters)?;
            }
            if is_in_scope && events.unclaimed > 0 {
                self.report.add_repeated(&key.id, self.topics.name(key.topic), events.count);
            }
            on_progress(AuditStage::Comparison, rows.taken(), rows.total());
        }
        Ok(())
    }

    fn compare(&mut self, Row(key, place, flags): Row, events: &mut Matches, letters: &mut Matches) -> io::Result<()> {
        let record = events.claim().or_else(|| letters.claim());
        if record.is_some() || flags.has(Flags::LAST_HANDLED) {
            self.evidence.add_handled(&place, record.as_ref());
        }
        match record {
            _ if flags.has(Flags::OUT_OF_SCOPE) => {}
            Some(record) if record.key.topic == DEAD_LETTERS => match letters.has_open_letter {
                // A replay has written the row again, and the connector has not reached it.
                false if flags.has(Flags::PENDING) => self.report.pending += 1,
                is_open => {
                    self.report.dead_lettered += 1;
                    self.report.dismissed += u64::from(!is_open);
                }
            },
            Some(_) => self.report.delivered += 1,
            None if flags.has(Flags::PENDING) => self.report.pending += 1,
            None if events.count + letters.count > 0 => self.report.add_unverifiable(Unverifiable::AmbiguousId, 1),
            None => self.absent.push(Absent(place, key, flags))?,
        }
        Ok(())
    }
}
