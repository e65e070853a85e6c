//! Finds the connector's records whose transactions the database has lost, so that subscriptions can skip them.
//!
//! A record whose row is missing may also have been pruned or deleted, or belong to another sender. It counts as undone only
//! if this connector wrote it after the point at which the histories fork. A promoted server reports that point, or a person
//! states it. Otherwise the newest surviving row suggests it, and a person must confirm the result.

use std::collections::{BTreeSet, HashSet};

use pillion_client::{ConsumedRecord, Offset};

use super::bound::CLOCK_MARGIN_MS;
use super::diagnosis::Diagnosis;
use super::error::Result;
use super::outbox::Outbox;
use super::tails::{self, header};
use super::{Attempt, Doubt};
use crate::progress::SourceName;
use crate::progress::anchor::Anchor;
use crate::publish::{authorship, republished};
use crate::readback::{Extent, TopicReader};
use crate::setup::notes::DatabaseNote;
use crate::undone::{self, ENTRY_RANGES_MAX, Finding, Records};

/// The most ranges of offsets that all recoveries together may list in the retained records. Subscriptions keep them in memory.
const RANGES_MAX: usize = 50_000;
/// The number of records whose rows one query looks for.
const LOOKUP_RECORDS: usize = 10_000;
const EXAMPLES_MAX: usize = 5;

/// The result of the search.
#[derive(Debug, Default)]
pub(super) struct Losses {
    records: Vec<Records>,
    /// The number of undone events.
    pub(super) count: u64,
    examples: Vec<String>,
    /// The reason why other events may be undone too, although they are delivered.
    pub(super) unclear: Option<String>,
    /// The time of the first newly listed event, if only the missing rows show that the loss began before it.
    unproven_since_ms: Option<i64>,
    /// Whether the rows of events before the fork are missing too.
    lacks_earlier_rows: bool,
    /// The number of ranges, including those of earlier recoveries.
    ranges: usize,
}

/// The point at which the database's history leaves the published one, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fork {
    /// A person has named the time.
    Stated(i64),
    /// The server has replayed its last commit of the former history at this time.
    Replayed(i64),
    /// The loss began at this time or later.
    NotBefore(i64),
}

/// The times that decide about a record, in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
struct Times {
    /// No earlier transaction is lost.
    fork_ms: i64,
    /// The rows of earlier records may have been pruned.
    pruned_ms: i64,
}

/// The state of a record's row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Row {
    Present,
    /// A row has its id, but was written after the last published commit.
    WrittenAgain,
    Absent,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Valid,
    Undone,
    /// Its row may have been pruned.
    Expired,
    /// It precedes the fork, so the outbox does not keep its rows, and no absence proves a loss.
    Deleted,
}

/// A record of any producer. `id` is set for the connector's own events.
struct Seen {
    partition: i32,
    offset: i64,
    time_ms: i64,
    id: Option<String>,
    /// Whether an earlier recovery, or an earlier attempt of this one, has listed it.
    is_listed: bool,
    /// For a dead letter or a republished copy, a time at which its row existed. Such a record is listed if it is undone,
    /// but is no evidence about the fork.
    secondary_ms: Option<i64>,
}

impl Times {
    fn verdict(self, record_ms: i64, row: Row) -> Verdict {
        match row {
            Row::Present => Verdict::Valid,
            Row::WrittenAgain if record_ms < self.fork_ms => Verdict::Valid,
            Row::Absent if record_ms < self.fork_ms && record_ms < self.pruned_ms => Verdict::Valid,
            Row::Absent if record_ms < self.fork_ms => Verdict::Deleted,
            Row::Absent if record_ms < self.pruned_ms => Verdict::Expired,
            Row::Absent | Row::WrittenAgain => Verdict::Undone,
        }
    }
}

impl Fork {
    /// `None` if nothing shows where the loss begins. `replayed_ms` is the result of [`last_replayed_ms`].
    async fn find(outbox: &Outbox<'_>, diagnosis: &Diagnosis, replayed_ms: Option<i64>) -> Result<Option<Self>> {
        let bound = diagnosis.assessment.bound;
        let reached_ms = bound.xid.map(|_| bound.time_ms);
        // A later time is that of a crash recovery since the promotion.
        Ok(match replayed_ms.filter(|time_ms| *time_ms <= bound.published_ms && diagnosis.has_forked) {
            Some(time_ms) => Some(Self::Replayed(time_ms.max(reached_ms.unwrap_or(time_ms)))),
            None => outbox.last_time_before(bound.published_ms).await?.max(reached_ms).map(Self::NotBefore),
        })
    }

    /// `pruned_ms` is the time before which rows may have been pruned, which does not matter if a person has named the fork.
    fn times(self, pruned_ms: i64) -> Times {
        match self {
            Self::Stated(fork_ms) => Times { fork_ms, pruned_ms: pruned_ms.min(fork_ms) },
            Self::Replayed(fork_ms) | Self::NotBefore(fork_ms) => Times { fork_ms, pruned_ms },
        }
    }
}

impl Losses {
    /// Searches the topics. It needs a connection without an open transaction.
    pub(super) async fn find(attempt: &Attempt<'_>, diagnosis: &Diagnosis) -> Result<Self> {
        let Attempt { connector, control, client, .. } = attempt;
        let unclear = |reason: &str| Ok(Self::unlisted(reason));
        let Some(stored) = &diagnosis.stored else { return Ok(Self::default()) };
        let stated = connector.recovery.undone_since_ms.map(Fork::Stated);
        if connector.router.event_timestamp.is_some() {
            return unclear("table.field.event.timestamp hides when they were committed");
        }
        let has_events_without_rows = diagnosis.anchor.as_ref().is_some_and(Anchor::has_events_without_rows)
            || DatabaseNote::EventsWithoutRows.load(control, connector).await? > 0;
        if has_events_without_rows && stated.is_none() {
            return unclear("the service deletes outbox rows or emits logical messages");
        }
        let Some(mut producers) = authorship::producer_ids(client, &stored.topic).await.filter(|ids| !ids.is_empty())
        else {
            return unclear("its records cannot be told from those of other producers");
        };
        producers.extend(authorship::retired_producer_ids(client, connector).await);

        let replayed_ms = last_replayed_ms(attempt).await;
        let outbox = Outbox::open(attempt, None).await?;
        let Some(fork) = stated.or(Fork::find(&outbox, diagnosis, replayed_ms).await?) else {
            outbox.client.batch_execute("COMMIT").await?;
            return unclear("the outbox has no earlier row that shows where the loss begins");
        };
        let retention_ms = connector.outbox_retention.map_or(i64::MAX, |retention| retention.as_millis() as i64);

        let known = undone::current_records(client).await?;
        let mut search = Search {
            attempt,
            outbox: &outbox,
            producers,
            source: SourceName { system_id: stored.progress.system_id.clone(), slot: connector.slot.clone() }
                .transactional_id(),
            times: fork.times(outbox.now_ms.saturating_sub(retention_ms)),
            published_ms: diagnosis.assessment.bound.published_ms,
            last_present_ms: i64::MIN,
            first_undone_ms: None,
            losses: Self { ranges: known.iter().map(|records| records.ranges.len()).sum(), ..Self::default() },
            known,
        };
        let (letters, others): (Vec<_>, _) = client
            .admin()
            .list_topics()
            .await?
            .into_iter()
            .partition(|topic| topic.name == connector.dead_letter_topic);
        for topic in stored.own_topics(others).into_iter().chain(letters) {
            search.topic(&topic.name, &topic.topic_id.to_string()).await?;
        }
        outbox.client.batch_execute("COMMIT").await?;
        Ok(search.losses.conclude(fork, search.first_undone_ms, search.last_present_ms))
    }

    /// Checks a search's list against the fork. The times are those of the first newly listed record, and of the last record
    /// whose row is present.
    fn conclude(self, fork: Fork, first_undone_ms: Option<i64>, last_present_ms: i64) -> Self {
        // A loss takes only the last commits. Without the server's own time, an equal one may be the same transaction's.
        let precedes_survivor = first_undone_ms.is_some_and(|first_ms| {
            first_ms < last_present_ms || first_ms == last_present_ms && matches!(fork, Fork::NotBefore(_))
        });
        match fork {
            Fork::Stated(_) => self,
            _ if self.lacks_earlier_rows || precedes_survivor => {
                Self::unlisted("the outbox also lacks the rows of earlier events")
            }
            Fork::Replayed(_) => self,
            Fork::NotBefore(_) => Self { unproven_since_ms: first_undone_ms, ..self },
        }
    }

    /// The result if no event can be listed, for this reason.
    pub(super) fn unlisted(reason: &str) -> Self {
        Self { unclear: Some(reason.to_owned()), ..Self::default() }
    }

    /// The doubts that leave the decision to a person.
    pub(super) fn doubts(&self) -> impl Iterator<Item = Doubt> {
        let unproven = self.unproven_since_ms.map(|time_ms| {
            let time = jiff::Timestamp::from_millisecond(time_ms).unwrap_or_default();
            Doubt::UnprovenLosses(time.to_string())
        });
        self.unclear.clone().map(Doubt::UnclearLosses).into_iter().chain(unproven)
    }

    /// Whether a doubt only says that the database has lost commits. Once a person has confirmed that, and all of their
    /// events are listed, nothing remains to be reported.
    pub(super) fn explains(&self, doubt: &Doubt) -> bool {
        let is_complete = self.count > 0 && self.unclear.is_none() && !self.lacks_earlier_rows;
        match doubt {
            Doubt::UnprovenLosses(_) => true,
            Doubt::Rewound | Doubt::MissingWitness(..) | Doubt::Moved(..) => is_complete,
            _ => false,
        }
    }

    pub(super) fn records(&self) -> &[Records] {
        &self.records
    }

    /// A sentence about the undone events, if there are any.
    pub(super) fn description(&self) -> Option<String> {
        let (count, examples) = (self.count, self.examples.join(", "));
        (count > 0).then(|| {
            format!(
                "the database lacks {count} of the published events, which the log lists ({examples}). Subscriptions skip \
                 them, but Kafka consumers receive them"
            )
        })
    }

    /// Stores the list for the subscriptions.
    pub(super) async fn publish(&self, Attempt { client, connector, .. }: &Attempt<'_>) -> Result<()> {
        if self.records.is_empty() {
            return Ok(());
        }
        let findings = self.records.iter().cloned().map(Finding::Records).collect();
        Ok(undone::write(client, &connector.topic_creation, findings).await?)
    }

    /// Adds a record. `follows_undone` means that the partition's previous record was added too.
    fn add(&mut self, (topic, topic_id): (&str, &str), record: &Seen, follows_undone: bool) -> bool {
        let is_same_log = |records: &Records| records.topic == topic && records.partition == record.partition;
        match self.records.last_mut().filter(|records| is_same_log(records)) {
            Some(records) if follows_undone => {
                records.ranges.last_mut().into_iter().for_each(|(_, last)| *last = record.offset);
                records.until_ms = records.until_ms.max(record.time_ms);
            }
            _ if self.ranges >= RANGES_MAX => {
                self.unclear = Some("they are too many to be listed".to_owned());
                return false;
            }
            Some(records) if records.ranges.len() < ENTRY_RANGES_MAX => {
                records.ranges.push((record.offset, record.offset));
                records.until_ms = records.until_ms.max(record.time_ms);
                self.ranges += 1;
            }
            _ => {
                self.records.push(Records {
                    topic: topic.to_owned(),
                    topic_id: topic_id.to_owned(),
                    partition: record.partition,
                    ranges: vec![(record.offset, record.offset)],
                    until_ms: record.time_ms,
                });
                self.ranges += 1;
            }
        }
        self.count_event(record);
        true
    }

    fn count_event(&mut self, record: &Seen) {
        if record.secondary_ms.is_some() {
            return;
        }
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.extend(record.id.clone());
        }
    }
}

struct Search<'a> {
    attempt: &'a Attempt<'a>,
    outbox: &'a Outbox<'a>,
    producers: BTreeSet<i64>,
    /// The connector's name in the former history.
    source: String,
    /// The records that an earlier recovery has listed.
    known: Vec<Records>,
    times: Times,
    published_ms: i64,
    /// The latest commit time among the connector's records whose rows are present.
    last_present_ms: i64,
    /// The earliest commit time among the newly listed records.
    first_undone_ms: Option<i64>,
    losses: Losses,
}

impl Search<'_> {
    /// Reading starts before the fork, where absent rows would show that the outbox does not keep them.
    async fn topic(&mut self, topic: &str, topic_id: &str) -> Result<()> {
        let Attempt { client, connector, .. } = self.attempt;
        let mut extent = Extent::of(client, topic).await?;
        let from = Offset::Timestamp((self.times.fork_ms - CLOCK_MARGIN_MS).max(0));
        for ((_, range), start) in extent.0.iter_mut().zip(client.admin().list_offsets(topic, from).await?) {
            range.start = start.offset.unwrap_or(range.end);
        }

        let (mut seen, mut follows_undone) = (Vec::new(), false);
        let mut reader = TopicReader::new(client, topic, &extent).within(connector.record_bytes_max());
        while let Some(records) = reader.next().await? {
            let own = authorship::offsets_of(client, &records, &self.producers).await?;
            let is_own = |record: &ConsumedRecord| own.iter().any(|offsets| offsets.contains(&record.offset));
            seen.extend(records.iter().map(|record| {
                let copied_ms = republished::copied_at_ms(record, &self.source);
                Seen {
                    partition: record.partition,
                    offset: record.offset,
                    time_ms: record.timestamp_ms,
                    id: header(record, "id").filter(|_| is_own(record) || copied_ms.is_some()).map(tails::id_text),
                    is_listed: self.known.iter().any(|known| known.contains(record)),
                    secondary_ms: if topic == connector.dead_letter_topic {
                        Some(record.timestamp_ms)
                    } else {
                        copied_ms
                    },
                }
            }));
            if seen.len() >= LOOKUP_RECORDS {
                self.judge((topic, topic_id), std::mem::take(&mut seen), &mut follows_undone).await?;
            }
        }
        self.judge((topic, topic_id), seen, &mut follows_undone).await
    }

    async fn judge(&mut self, topic: (&str, &str), seen: Vec<Seen>, follows_undone: &mut bool) -> Result<()> {
        let ids = Vec::from_iter(seen.iter().filter_map(|record| record.id.clone()));
        let without_earlier_row = self.outbox.lacking_until(ids, Some(self.published_ms)).await?;
        let absent = HashSet::<String>::from_iter(self.outbox.lacking(without_earlier_row.clone()).await?);
        let without_earlier_row = HashSet::<String>::from_iter(without_earlier_row);

        let mut undone_ids = Vec::new();
        for record in &seen {
            let row = match &record.id {
                Some(id) if absent.contains(id) => Row::Absent,
                Some(id) if without_earlier_row.contains(id) => Row::WrittenAgain,
                _ => Row::Present,
            };
            let verdict = self.times.verdict(record.secondary_ms.unwrap_or(record.time_ms), row);
            match verdict {
                _ if record.secondary_ms.is_some() => {}
                Verdict::Undone if record.is_listed => self.losses.count_event(record),
                Verdict::Undone => {
                    self.first_undone_ms = Some(self.first_undone_ms.unwrap_or(i64::MAX).min(record.time_ms));
                }
                Verdict::Valid if row == Row::Present && record.id.is_some() && !record.is_listed => {
                    self.last_present_ms = self.last_present_ms.max(record.time_ms);
                }
                Verdict::Deleted if !record.is_listed => self.losses.lacks_earlier_rows = true,
                Verdict::Expired if !record.is_listed => {
                    self.losses.unclear = Some("some of them are older than outbox.retention.ms".to_owned());
                }
                _ => {}
            }
            let is_new = verdict == Verdict::Undone && !record.is_listed;
            *follows_undone = is_new && self.losses.add(topic, record, *follows_undone);
            undone_ids.extend(record.id.as_ref().filter(|_| *follows_undone));
        }
        undone_ids.chunks(100).for_each(|ids| tracing::warn!(?ids, "the topics have events that the database lacks"));
        Ok(())
    }
}

/// The commit time of the last transaction that a promoted server has replayed. A server that refuses the function, or has
/// been restarted, does not report it.
async fn last_replayed_ms(attempt: &Attempt<'_>) -> Option<i64> {
    let query = "select floor(1000 * extract(epoch from pg_last_xact_replay_timestamp()))::int8";
    attempt.control.client().query_one(query, &[]).await.ok()?.try_get(0).ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_after_the_fork_whose_row_cannot_be_pruned_is_undone() {
        let letter = |verdict| match verdict {
            Verdict::Valid => 'v',
            Verdict::Undone => 'u',
            Verdict::Expired => 'e',
            Verdict::Deleted => 'd',
        };
        // Each result has a letter for a present row, a row that was written again, and an absent one.
        for (name, fork_ms, pruned_ms, expected) in [
            ("after the fork", 50, 0, "vuu"),
            ("before the fork", 150, 0, "vvd"),
            ("pruned before the fork", 150, 120, "vvv"),
            ("older than the retention", 50, 120, "vue"),
        ] {
            let verdicts = [Row::Present, Row::WrittenAgain, Row::Absent]
                .map(|row| Times { fork_ms, pruned_ms }.verdict(100, row));
            assert_eq!(String::from_iter(verdicts.map(letter)), expected, "{name}");
        }
    }

    #[test]
    fn a_list_needs_a_person_unless_the_server_or_a_person_has_named_the_fork() {
        let doubt = |fork, lacks_earlier_rows, last_present_ms| {
            let losses = Losses { lacks_earlier_rows, ..Losses::default() }.conclude(fork, Some(100), last_present_ms);
            match losses.doubts().next() {
                None => "none",
                Some(Doubt::UnprovenLosses(_)) => "unproven",
                Some(_) => "unlisted",
            }
        };
        // Each row has the results for an outbox that keeps its rows, for earlier missing rows, and for a later present row.
        for (fork, expected) in [
            (Fork::Stated(50), ["none", "none", "none"]),
            (Fork::Replayed(50), ["none", "unlisted", "unlisted"]),
            (Fork::NotBefore(50), ["unproven", "unlisted", "unlisted"]),
        ] {
            assert_eq!([doubt(fork, false, 40), doubt(fork, true, 40), doubt(fork, false, 110)], expected, "{fork:?}");
        }
    }

    #[test]
    fn the_ranges_of_earlier_recoveries_count_towards_the_limit() {
        let mut losses = Losses { ranges: RANGES_MAX - 1, ..Losses::default() };
        let record = |offset| Seen { partition: 0, offset, time_ms: 0, id: None, is_listed: false, secondary_ms: None };
        assert!(losses.add(("t", "id"), &record(1), false) && losses.add(("t", "id"), &record(2), true));
        assert!(!losses.add(("t", "id"), &record(4), false) && losses.unclear.is_some());
    }

    #[test]
    fn another_senders_record_or_another_partition_ends_a_range() {
        let mut losses = Losses::default();
        for (partition, offset, follows_undone) in [(0, 3, false), (0, 5, true), (0, 8, false), (1, 2, true)] {
            losses.add(
                ("t", "id"),
                &Seen { partition, offset, time_ms: offset, id: None, is_listed: false, secondary_ms: None },
                follows_undone,
            );
        }
        let ranges = Vec::from_iter(losses.records.iter().map(|it| (it.partition, it.ranges.clone(), it.until_ms)));
        assert_eq!(ranges, [(0, vec![(3, 5), (8, 8)], 8), (1, vec![(2, 2)], 2)]);
    }
}
