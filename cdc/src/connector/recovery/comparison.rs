//! Compares the candidates with the topics and the dead letters. Both sorts spill to files, so memory is bounded.
//!
//! ```text
//!  rows ─▶ by event ─┬▶ by key, latest first ─▶ verdicts
//!  records ─▶ by event ─┘
//! ```

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use pillion_client::{AdminError, ErrorCode};

use super::bound::{Bound, CLOCK_MARGIN_MS, COMMIT_MS, DAY_MS, Verdict};
use super::diagnosis::Diagnosis;
use super::error::{RecoveryError, Result};
use super::losses::Losses;
use super::outbox::{Candidate, Outbox, Selected};
use super::returned::ReturnedRows;
use super::tails::{self, Retention, header};
use super::{Attempt, Plan};
use crate::config::OnError;
use crate::connector::stream::may_be_refused;
use crate::postgres::Lsn;
use crate::preflight::schemas::with_schemas;
use crate::progress::anchor::{Witness, Witnesses};
use crate::progress::gap::Gap;
use crate::readback::{Entry, Extent, Sorter};
use crate::router::{Poison, PoisonContent, Router};
use crate::undone::{self, Records, UndoneError};

/// Each takes a bit of memory.
const CANDIDATES_MAX: u32 = 64_000_000;
const TOPICS_MAX: usize = 10_000;
const LETTERS_MAX: usize = 100_000;
const LOST_IDS_MAX: usize = 10_000;
const EXAMPLES_MAX: usize = 5;
/// An id of this length, such as a UUID or a ULID, does not repeat across tables or after a restore.
pub(super) const UNIQUE_ID_BYTES: usize = 24;

pub(super) struct Comparison {
    pub(super) plan: Plan,
    pub(super) missing: RowSet,
    pub(super) has_held_rows: bool,
    /// The last candidate of each table.
    pub(super) last_rows: Witnesses,
}

/// Candidates by their number.
#[derive(Default)]
pub(super) struct RowSet(Vec<u64>);

/// The summary of a candidate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row {
    /// The hash of the event in the first sort, and the key with the inverted number in the second.
    pub(super) order: u128,
    pub(super) number: u32,
    /// The hash of the topic and the key, or 0 without a key.
    pub(super) key: u64,
    pub(super) topic: u32,
    pub(super) time_ms: Option<i64>,
    pub(super) other_order: Option<i64>,
    pub(super) is_found: bool,
    /// Whether its record's timestamp follows the last streamed commit.
    pub(super) has_late_record: bool,
    /// Whether a record has its id and key. A change of the column's type can alter the payload's text.
    pub(super) is_id_taken: bool,
    /// Whether it became a dead letter, and has been corrected since.
    pub(super) has_letter: bool,
}

/// A reason to report a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Risk {
    Repeated,
    Held,
    Superseded,
    Reordered,
}

/// The verdicts on all rows.
#[derive(Default)]
pub(super) struct Judge {
    pub(super) bound: Bound,
    pub(super) has_exact_times: bool,
    pub(super) has_exact_order: bool,
    /// Whether the connector may have skipped rows without a dead letter.
    pub(super) may_have_skipped: bool,
    pub(super) missing: RowSet,
    /// The number of rows, and the first few.
    pub(super) risks: BTreeMap<Risk, (u64, Vec<u32>)>,
    pub(super) later: Later,
}

/// What is true of any of the current key's later rows.
#[derive(Default, Clone, Copy)]
pub(super) struct Later {
    key: u64,
    is_found: bool,
    /// It was found, but is too new to have been streamed.
    is_republished: bool,
    is_missing: bool,
    /// The next missing row's place in the other order.
    other_order: Option<i64>,
}

struct Scan {
    rows: Sorter<Row>,
    /// Each topic's number, and the time of its oldest candidate.
    topics: BTreeMap<Arc<str>, (u32, i64)>,
    last_rows: Witnesses,
}

impl Comparison {
    /// `losses` are the undone events, if the subscriptions skip them.
    pub(super) async fn of(
        attempt: &Attempt<'_>,
        outbox: &Outbox<'_>,
        diagnosis: &Diagnosis,
        losses: Option<&Losses>,
    ) -> Result<Self> {
        let (connector, bound) = (attempt.connector, diagnosis.assessment.bound);
        let (undone, returned) = undone_records(attempt, outbox, diagnosis, losses).await?;
        let router = connector.new_router().map_err(RecoveryError::refused)?;
        let selected = outbox.select(&diagnosis.assessment, diagnosis.has_forked, &returned.ids).await?;
        let scan = scan(attempt, outbox, &router, &letters(attempt, outbox, &bound).await?, &returned).await?;
        let (mut records, mut retentions) = (Sorter::new(), BTreeMap::new());
        for (topic, (number, oldest_ms)) in
            scan.topics.iter().filter(|(topic, _)| ***topic != *connector.dead_letter_topic)
        {
            let retention = tails::read(attempt, topic, bound.time_ms.min(*oldest_ms) - CLOCK_MARGIN_MS, |record| {
                // A row that was committed again under the id of an undone record is still unpublished.
                if undone.iter().any(|records| records.contains(record)) {
                    return Ok(());
                }
                let order = event_hash(topic, header(record, "id"), &record.key, &record.value);
                let has_late_record = record.timestamp_ms > bound.published_ms + COMMIT_MS;
                Ok(records.push(Row { order, has_late_record, ..Row::default() })?)
            });
            retentions.insert(*number, retention.await?);
        }
        let (mut rows, mut records, mut by_key) = (scan.rows.finish()?, records.finish()?, Sorter::new());
        while let Some(row) = rows.next()? {
            let has_same_id = |record: &Row| outbox.tables.len() == 1 && record.order >> 32 == row.order >> 32;
            let mut is_id_taken = false;
            while let Some(record) = records.next_if(|record| record.order < row.order)? {
                is_id_taken = has_same_id(&record);
            }
            is_id_taken |= records.peek().is_some_and(has_same_id);
            let record = records.next_if(|record| record.order == row.order)?;
            by_key.push(Row {
                order: u128::from(row.key) << 32 | u128::from(!row.number),
                is_found: record.is_some(),
                has_late_record: record.is_some_and(|it| it.has_late_record),
                is_id_taken,
                ..row
            })?;
        }
        let (has_exact_times, has_exact_order) = (outbox.has_exact_times(), outbox.has_exact_order());
        let gap = diagnosis.stored.as_ref().and_then(|it| Gap::of(&it.headers));
        let may_have_skipped = connector.on_error == OnError::Skip
            || !diagnosis.assessment.doubts.is_empty()
            || diagnosis.assessment.has_changed_publication
            || gap.as_ref().is_some_and(Gap::has_skipped_rows);
        let mut judge = Judge { bound, has_exact_times, has_exact_order, may_have_skipped, ..Judge::default() };
        let mut rows = by_key.finish()?;
        while let Some(row) = rows.next()? {
            judge.add(&row, retentions.get(&row.topic).unwrap_or(&Retention::COMPLETE));
        }
        let mut risks = risks_of_losses(attempt, outbox, diagnosis, losses).await?;
        risks.extend(returned.risk());
        risks.extend(describe(&judge, outbox, &router).await?);
        let missing_rows: u64 = judge.missing.0.iter().map(|bits| u64::from(bits.count_ones())).sum();
        if missing_rows > 0 {
            risks.extend(risks_of_tables(outbox, &selected).await?);
        }
        let (cause, doubts) = (diagnosis.cause.clone(), diagnosis.assessment.doubts.clone());
        let plan = Plan { cause, missing_rows, undone_events: losses.map_or(0, |losses| losses.count), doubts, risks };
        Ok(Self {
            plan,
            has_held_rows: judge.risks.contains_key(&Risk::Held),
            missing: judge.missing,
            last_rows: scan.last_rows,
        })
    }
}

impl Judge {
    /// Takes each key's rows together, the latest first.
    pub(super) fn add(&mut self, row: &Row, retention: &Retention) {
        if row.key == 0 || row.key != self.later.key {
            self.later = Later { key: row.key, ..Later::default() };
        }
        let later = self.later;
        if row.is_found {
            self.later.is_found = true;
            self.later.is_republished |= row.has_late_record && retention.has_commit_times
                || row.time_ms.is_none_or(|time_ms| time_ms > self.bound.published_ms);
            return;
        }
        let verdict = self.bound.verdict(row.time_ms, retention.retained_ms, self.has_exact_times);
        match verdict {
            Verdict::Handled => {}
            // Publishing it would overwrite the key's current value.
            _ if later.is_found && retention.is_compacted => {
                if row.time_ms.is_none_or(|time_ms| time_ms >= self.bound.time_ms) {
                    self.report(Risk::Superseded, row);
                }
            }
            Verdict::Held => self.report(Risk::Held, row),
            Verdict::Missing | Verdict::MayRepeat => {
                let may_repeat = verdict == Verdict::MayRepeat || row.is_id_taken;
                if may_repeat {
                    self.report(Risk::Repeated, row);
                }
                let may_be_deleted = row.time_ms.is_none_or(|time_ms| time_ms <= retention.first_ms);
                // The stream is in commit order, so a row that it has not skipped was committed after all streamed rows.
                let may_be_late =
                    may_repeat || may_be_deleted || row.has_letter || self.may_have_skipped || later.is_republished;
                let has_weak_order = !self.has_exact_order && (later.is_found || later.is_missing);
                let contradicts_other_order = later.other_order.is_some() && row.other_order > later.other_order;
                if has_weak_order || contradicts_other_order || later.is_found && may_be_late {
                    self.report(Risk::Reordered, row);
                }
                self.later.is_missing = true;
                self.later.other_order = row.other_order;
                self.missing.insert(row.number);
            }
        }
    }

    fn report(&mut self, risk: Risk, row: &Row) {
        let (count, examples) = self.risks.entry(risk).or_default();
        *count += 1;
        if examples.len() < EXAMPLES_MAX {
            examples.push(row.number);
        }
    }
}

impl RowSet {
    pub(super) fn contains(&self, number: u32) -> bool {
        self.0.get(number as usize / 64).is_some_and(|bits| bits >> (number % 64) & 1 == 1)
    }

    fn insert(&mut self, number: u32) {
        let index = number as usize / 64;
        self.0.resize(self.0.len().max(index + 1), 0);
        self.0[index] |= 1 << (number % 64);
    }
}

/// Routes each candidate as the connector does, and skips those that have a dead letter or only the id of an undone event.
async fn scan(
    attempt: &Attempt<'_>,
    outbox: &Outbox<'_>,
    router: &Router,
    letters: &HashSet<u128>,
    returned: &ReturnedRows,
) -> Result<Scan> {
    let (mut layouts, mut last_rows) = (Vec::new(), BTreeMap::new());
    for table in &outbox.tables {
        let layout = router.layout(&table.relation).map_err(RecoveryError::refused)?;
        layouts.push(with_schemas(outbox.client, attempt.connector, &table.relation, layout).await?);
    }
    let (mut rows, mut topics, mut candidates) = (Sorter::new(), BTreeMap::new(), outbox.candidates().await?);
    for number in 0.. {
        let Some(candidate) = candidates.next().await? else { break };
        if number == CANDIDATES_MAX || topics.len() > TOPICS_MAX {
            return Err(RecoveryError::Refused(
                "the gap has too many rows or topics; use `pillion outbox republish --from TIME`".to_owned(),
            ));
        }
        let (layout, row) = (&layouts[candidate.table], &candidate.cells);
        let (event, is_routed) = match router.route(layout, row, outbox.now_ms) {
            Ok(event) => (event, true),
            Err(_) => {
                let content = PoisonContent::Row { layout, row };
                let poison = Poison {
                    source: "",
                    reason: "",
                    table: "",
                    commit_lsn: Lsn::ZERO,
                    ordinal: 0,
                    commit_time_ms: 0,
                    content,
                };
                (router.dead_letter(&attempt.connector.dead_letter_topic, &poison), false)
            }
        };
        let id = event.id().map(|id| &id[..]);
        let order = event_hash(&event.topic, id, &event.key, &event.value);
        if candidate.precedes_bound && !returned.contains(order) {
            continue;
        }
        let has_letter =
            !letters.is_empty() && id.is_some_and(|id| letters.contains(&letter_hash(candidate.table, id)));
        // A letter's row that can be published now has been replayed.
        if has_letter && (!is_routed || may_be_refused(&event)) {
            continue;
        }
        if is_routed {
            let id = layout.id_of(row).ok_or_else(|| {
                RecoveryError::Refused("a row has no id by which to find its event; set one".to_owned())
            })?;
            last_rows.insert(candidate.table, (id, candidate.xid));
        }
        let next = topics.len() as u32;
        let (topic, oldest_ms) = topics.entry(Arc::clone(&event.topic)).or_insert((next, i64::MAX));
        *oldest_ms = candidate.time_ms.unwrap_or(0).min(*oldest_ms);
        let key = event.key.as_ref().map_or(0, |key| hash(&[event.topic.as_bytes(), key]) as u64);
        let Candidate { time_ms, other_order, .. } = candidate;
        rows.push(Row { order, number, key, topic: *topic, time_ms, other_order, has_letter, ..Row::default() })?;
    }
    let witness = |(table, (id, xid)): (usize, (Bytes, u32))| {
        (
            outbox.tables[table].name().to_string(),
            Witness { id: String::from_utf8_lossy(&id).into(), xid, time_ms: outbox.now_ms },
        )
    };
    Ok(Scan { rows, topics, last_rows: last_rows.into_iter().map(witness).collect() })
}

/// The connector's dead letters since the bound, under any system id.
async fn letters(attempt: &Attempt<'_>, outbox: &Outbox<'_>, bound: &Bound) -> Result<HashSet<u128>> {
    let (config, mut letters) = (attempt.connector, HashSet::new());
    // A connector that has never written a letter may lack the right to that topic.
    let is_denied = |error: AdminError| error.error_code() == Some(ErrorCode::TopicAuthorizationFailed);
    if config.on_error != OnError::DeadLetter
        && Extent::of(&attempt.client, &config.dead_letter_topic).await.is_err_and(is_denied)
    {
        return Ok(letters);
    }
    let from_ms = bound.time_ms - CLOCK_MARGIN_MS - if bound.xid.is_some() { 0 } else { DAY_MS };
    let suffix = format!("-{}", config.slot);
    let reading = tails::read(attempt, &config.dead_letter_topic, from_ms, |record| {
        let text = |name| str::from_utf8(header(record, name)?).ok();
        // Beyond the limit, a row gets a second letter.
        if letters.len() < LETTERS_MAX
            && text("pillion.dead-letter.source").is_some_and(|source| source.ends_with(&suffix))
            && let Some(table) = text("pillion.dead-letter.table").and_then(|name| outbox.table_of(name))
        {
            letters.extend(header(record, "id").map(|id| letter_hash(table, id)));
        }
        Ok(())
    });
    reading.await?;
    Ok(letters)
}

/// The risks that cannot be attributed to single rows.
async fn risks_of_tables(outbox: &Outbox<'_>, selected: &Selected) -> Result<Vec<String>> {
    let mut risks = Vec::new();
    if outbox.has_untimed_updates().await? {
        risks.push("the outbox has had updates and has no created_at, so old rows may be published twice".to_owned());
    }
    if selected.has_doubtful_order {
        risks.push("the identity column and the rows' times disagree, so events may be out of order".to_owned());
    }
    Ok(risks)
}

/// The records that this recovery or an earlier one has listed as undone, and the rows of those that the database has again.
async fn undone_records(
    attempt: &Attempt<'_>,
    outbox: &Outbox<'_>,
    diagnosis: &Diagnosis,
    losses: Option<&Losses>,
) -> Result<(Vec<Records>, ReturnedRows)> {
    let mut records = match undone::current_records(&attempt.client).await {
        // A connector that may not read the topic has not written to it either.
        Err(UndoneError::Forbidden) => Vec::new(),
        records => records?,
    };
    let found_now = losses.map_or(&[][..], Losses::records);
    let own = own_topics(attempt, diagnosis).await?;
    let is_own = |it: &&Records| own.contains(&it.topic) && it.topic != attempt.connector.dead_letter_topic;
    let earlier = Vec::from_iter(records.iter().filter(is_own).filter(|it| !found_now.contains(it)));
    let returned = Box::pin(ReturnedRows::find(attempt, outbox, &earlier)).await?;
    records.extend_from_slice(found_now);
    Ok((records, returned))
}

/// The names of the existing topics to which the connector has published records with keys.
async fn own_topics(attempt: &Attempt<'_>, diagnosis: &Diagnosis) -> Result<Vec<String>> {
    let Some(stored) = &diagnosis.stored else { return Ok(Vec::new()) };
    let topics = stored.own_topics(attempt.client.admin().list_topics().await?);
    Ok(topics.into_iter().map(|topic| topic.name).collect())
}

/// Undone events that the subscriptions skip need a person only if something else may read their topics.
async fn risks_of_losses(
    attempt: &Attempt<'_>,
    outbox: &Outbox<'_>,
    diagnosis: &Diagnosis,
    losses: Option<&Losses>,
) -> Result<Vec<String>> {
    match losses {
        Some(losses) if losses.count > 0 || losses.unclear.is_none() => {
            let groups = attempt.client.admin().list_groups().await.unwrap_or_default();
            let has_only_subscriptions =
                !groups.is_empty() && groups.iter().all(|group| group.group_id.starts_with("pillion-subscription-"));
            Ok(Vec::from_iter(losses.description().filter(|_| !has_only_subscriptions)))
        }
        _ if diagnosis.assessment.has_lost_commits => Ok(vec![lost_events(attempt, outbox, diagnosis).await?]),
        _ => Ok(Vec::new()),
    }
}

/// Names the published events whose rows the database lacks.
async fn lost_events(attempt: &Attempt<'_>, outbox: &Outbox<'_>, diagnosis: &Diagnosis) -> Result<String> {
    let Bound { xid, time_ms, .. } = diagnosis.assessment.bound;
    let from_ms = if xid.is_some() { time_ms } else { outbox.last_time_before(time_ms).await?.unwrap_or(0) };
    let (mut lost, mut is_complete) = (Vec::new(), true);
    for topic in own_topics(attempt, diagnosis).await?.iter().filter(|it| **it != attempt.connector.dead_letter_topic) {
        let mut ids = std::collections::VecDeque::new();
        let reading = tails::read(attempt, topic, from_ms, |record| {
            ids.extend(header(record, "id").map(tails::id_text));
            is_complete &= ids.len() <= LOST_IDS_MAX || ids.pop_front().is_none();
            Ok(())
        });
        reading.await?;
        lost.extend(outbox.lacking(ids.into()).await?);
        is_complete &= lost.len() <= LOST_IDS_MAX;
        lost.truncate(LOST_IDS_MAX);
    }
    if lost.is_empty() {
        // A later row may have a lost one's integer id, and records may have expired.
        return Ok("the database may lack published events, which could not be identified".to_owned());
    }
    lost.chunks(100).for_each(|ids| tracing::warn!(?ids, "the topics have events that the database lacks"));
    let (count, more) = (lost.len(), if is_complete { "" } else { " or more" });
    lost.truncate(EXAMPLES_MAX);
    Ok(format!("the database lacks {count}{more} of the published events, which the log lists ({})", lost.join(", ")))
}

/// Describes each risk, with the ids of its first rows.
async fn describe(judge: &Judge, outbox: &Outbox<'_>, router: &Router) -> Result<Vec<String>> {
    let mut examples =
        BTreeMap::from_iter(judge.risks.values().flat_map(|(_, rows)| rows).map(|row| (*row, String::new())));
    for (number, example) in &mut examples {
        let Some(candidate) = outbox.candidate(*number).await? else { continue };
        let layout = router.layout(&outbox.tables[candidate.table].relation).map_err(RecoveryError::refused)?;
        *example = tails::id_text(&layout.id_of(&candidate.cells).unwrap_or_default());
    }
    let describe = |(risk, (count, rows)): (&Risk, &(u64, Vec<u32>))| {
        let effect = match risk {
            Risk::Repeated => {
                "may be published twice, because their topics no longer reach back to them, or they were changed"
            }
            Risk::Held => {
                "look like old rows that were updated or copied, and are not published; `pillion outbox republish --id ID` republishes one"
            }
            Risk::Superseded => "are not published, because their compacted topic has a later event of their key",
            Risk::Reordered => {
                "may be out of order with other events of their keys, because a later one is published, their commit times disagree, or created_at lacks DEFAULT clock_timestamp()"
            }
        };
        let ids = Vec::from_iter(rows.iter().filter_map(|row| examples.get(row).map(String::as_str)));
        format!("{count} of the rows {effect} ({})", ids.join(", "))
    };
    Ok(judge.risks.iter().map(describe).collect())
}

/// For a short id, the low 32 bits are those of the value, so that the events of one id and key sort together.
pub(super) fn event_hash(topic: &str, id: Option<&[u8]>, key: &Option<Bytes>, value: &Option<Bytes>) -> u128 {
    let id = id.unwrap_or_default();
    // An id in a schema's envelope is long whatever its type.
    if id.len() >= UNIQUE_ID_BYTES && !id.starts_with(b"{") {
        return hash(&[topic.as_bytes(), id]);
    }
    hash(&[topic.as_bytes(), id, key.as_deref().unwrap_or_default()]) << 32
        | hash(&[value.as_deref().unwrap_or_default()]) >> 96
}

fn letter_hash(table: usize, id: &[u8]) -> u128 {
    hash(&[&table.to_be_bytes(), id])
}

fn hash(parts: &[&[u8]]) -> u128 {
    let mut context = ring::digest::Context::new(&ring::digest::SHA256);
    for part in parts {
        context.update(&(part.len() as u32).to_be_bytes());
        context.update(part);
    }
    context.finish().as_ref().get_u128()
}

impl Entry for Row {
    const SIZE: usize = 52;

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u128(self.order);
        bytes.put_u32(self.number);
        bytes.put_u64(self.key);
        bytes.put_u32(self.topic);
        bytes.put_i64(self.time_ms.unwrap_or(i64::MIN));
        bytes.put_i64(self.other_order.unwrap_or(i64::MIN));
        bytes.put_u8(self.is_found.into());
        bytes.put_u8(self.has_late_record.into());
        bytes.put_u8(self.is_id_taken.into());
        bytes.put_u8(self.has_letter.into());
    }

    fn decode(bytes: &mut &[u8]) -> Self {
        Row {
            order: bytes.get_u128(),
            number: bytes.get_u32(),
            key: bytes.get_u64(),
            topic: bytes.get_u32(),
            time_ms: Some(bytes.get_i64()).filter(|time| *time != i64::MIN),
            other_order: Some(bytes.get_i64()).filter(|time| *time != i64::MIN),
            is_found: bytes.get_u8() == 1,
            has_late_record: bytes.get_u8() == 1,
            is_id_taken: bytes.get_u8() == 1,
            has_letter: bytes.get_u8() == 1,
        }
    }
}
