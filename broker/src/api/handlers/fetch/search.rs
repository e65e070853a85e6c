//! What a fetch finds: for each partition an error, nothing, or a range of a segment file.
//!
//! A search is made once a request and kept while the fetch is parked: a high watermark that moves costs a look at its
//! partition only. Whatever was found first keeps its room; the order of looking changes from answer to answer, so that
//! partitions behind the limit are not left out for ever. Partitions stay at the places they were asked for in.

use std::sync::Arc;

use pillion_wire::messages::fetch::EpochEndOffset;
use pillion_wire::{ErrorCode, Records};

use super::context::FetchState;
use super::session::{Marks, Report};
use super::visible::{self, Room};
use super::wanted::{Wanted, WantedTopic};
use crate::api::handlers::leader_epoch::check_leader_epoch;
use crate::api::replica_set::check_leader;
use crate::metadata::catalogue::{Topic, TopicsSnapshot};
use crate::partition::{Isolation, Partition, PartitionOffsets};
use crate::security::{Access, Operation, Resource};
use crate::state::BrokerState;
use crate::storage::log::{AbortedTransaction, LogError, LogSlice, ReadFrom};

/// What one look at a partition finds.
pub(super) enum Found {
    /// Nothing to send, or no room for it.
    Nothing,
    /// Batches; `more` when it was a limit that ended them, or their segment's end.
    Slice { slice: LogSlice, more: bool },
    /// Records in the committed view, which are not read yet. `bytes` is an estimate for `min_bytes`.
    Visible { bytes: usize },
    /// Batches, as they will be sent.
    Records(Records),
    /// Something that is not in memory.
    Cold,
    /// An error.
    Refused(ErrorCode),
    /// The reader's history parts from the log's here (KIP-595).
    Diverging(EpochEndOffset),
}

/// One partition asked for, and what is there.
pub(super) struct Place {
    pub(super) wanted: Wanted,
    /// The partition, or why there is none.
    held: Result<Arc<Partition>, ErrorCode>,
    /// Where it stood when it was looked at.
    pub(super) marks: Marks,
    /// Whether the client is shown the committed view of it.
    has_view: bool,
    pub(super) found: Found,
    /// Whether the answer speaks of it.
    pub(super) is_told: bool,
}

/// A fetch's answer before the bytes are read.
pub(super) struct Search {
    /// In the order they were asked for.
    pub(super) places: Vec<Place>,
    /// The place looked at first.
    first: usize,
    pub(super) isolation: Isolation,
    view: Option<View>,
    /// Whether records have been taken for the response.
    has_records: bool,
    /// The epoch the broker leads in.
    leader_epoch: i32,
    /// Bytes wanted at most; the first batch of an answer is whole nevertheless.
    bytes_max: usize,
    /// Bytes found.
    bytes: usize,
    /// The bytes of [`Found::Visible`], which take no room until they are read.
    estimated_bytes: usize,
    /// The number of those places.
    visible: usize,
    /// Places with something the client should hear of at once.
    urgent: usize,
    /// Places with something that is not in memory.
    cold: usize,
    /// Something had no room, or waits in a later segment than what was found: it takes another fetch to bring it.
    is_full: bool,
    /// Bytes of records that may still be copied into the response; the rest is sent from the files.
    pub(super) copy_bytes_left: usize,
}

/// A fetch in the committed view.
#[derive(Clone, Copy)]
pub(super) struct View {
    /// The bytes that it waits for.
    pub(super) bytes_min: usize,
}

/// The topics that a fetch may read. Each request of a session is authorized again.
pub(super) enum Permission {
    /// Those on which a consumer has Read.
    Consumer(Access),
    /// All or none, for a request that claims to come from a replica: it needs ClusterAction.
    Replica { is_allowed: bool },
}

impl Permission {
    fn find_topic<'a>(&self, topics: &'a TopicsSnapshot, asked: &WantedTopic) -> Result<&'a Arc<Topic>, ErrorCode> {
        let found = find_topic(topics, asked);
        let name = if asked.by_id { asked.found_as.get().map(|name| &**name) } else { Some(&*asked.name) };
        let is_allowed = match self {
            Self::Consumer(access) => name.is_none_or(|name| access.is_allowed(Operation::Read, Resource::Topic(name))),
            Self::Replica { is_allowed } => *is_allowed,
        };
        if is_allowed { found } else { Err(ErrorCode::TopicAuthorizationFailed) }
    }
}

/// A topic and what is held of it.
type FoundTopic<'a> = (Arc<WantedTopic>, Result<&'a Arc<Topic>, ErrorCode>);

/// Of a partition that nothing is known of.
const UNKNOWN_MARKS: Marks = Marks { high_watermark: -1, last_stable_offset: -1, log_start_offset: -1 };

impl Search {
    /// Finds the partitions and looks at each.
    pub(super) fn new(
        (broker, permission): (&BrokerState, &Permission),
        (wanted, first): (Vec<Wanted>, usize),
        bytes_max: usize,
        isolation: Isolation,
        view: Option<View>,
    ) -> Self {
        let topics = broker.topics.snapshot();
        let leads = check_leader(broker);
        let mut topic: Option<FoundTopic<'_>> = None;
        let place = |wanted: Wanted| {
            let known = topic.as_ref().filter(|(known, _)| Arc::ptr_eq(known, &wanted.topic)).map(|(_, held)| *held);
            let held = known.unwrap_or_else(|| {
                let held = permission.find_topic(&topics, &wanted.topic);
                topic = Some((Arc::clone(&wanted.topic), held));
                held
            });
            let held = held
                .and_then(|topic| topic.partition(wanted.partition).cloned().ok_or(ErrorCode::UnknownTopicOrPartition));
            let held = held.and_then(|partition| leads.map(|()| partition));
            let has_view = view.is_some() && held.as_ref().is_ok_and(|partition| !partition.is_exempt_from_view());
            Place { wanted, held, has_view, marks: UNKNOWN_MARKS, found: Found::Nothing, is_told: false }
        };
        let places: Vec<_> = wanted.into_iter().map(place).collect();
        let leader_epoch = broker.leader_epoch();
        let (bytes, urgent, cold, is_full, copy_bytes_left) = (0, 0, 0, false, usize::MAX);
        let mut search = Self {
            places,
            first,
            isolation,
            view,
            has_records: false,
            estimated_bytes: 0,
            visible: 0,
            leader_epoch,
            bytes_max,
            bytes,
            urgent,
            cold,
            is_full,
            copy_bytes_left,
        };
        search.order().for_each(|place| search.look(place, ReadFrom::Memory));
        search
    }

    /// The places in the order of looking.
    pub(super) fn order(&self) -> impl Iterator<Item = usize> + use<> {
        (self.first..self.places.len()).chain(0..self.first)
    }

    /// Whether it may be answered before its deadline.
    pub(super) fn is_enough(&self, bytes_min: usize) -> bool {
        let must = self.urgent > 0 || self.cold > 0 || self.is_full || self.places.is_empty();
        must || self.bytes + self.estimated_bytes >= bytes_min
    }

    /// Looks at a partition, once more perhaps.
    pub(super) fn look(&mut self, place: usize, from: ReadFrom) {
        self.put(place, Found::Nothing);
        let left = self.bytes_max.saturating_sub(self.bytes);
        let Place { wanted, held, .. } = &self.places[place];
        let (marks, found) = match held {
            Ok(held) => self.look_at(held, wanted, left, from),
            Err(code) => (UNKNOWN_MARKS, Found::Refused(*code)),
        };
        let found = match found {
            // Only the first batch of an answer may be larger than what is left.
            Found::Slice { slice, .. } if slice.length > left && self.bytes > 0 => Found::Nothing,
            found => found,
        };
        let has_more = wanted.fetch_offset < marks.end(self.isolation);
        let ends_with_segment = |held: &Arc<Partition>| held.is_in_closed_segment(wanted.fetch_offset);
        let found = match (found, held) {
            (Found::Slice { slice, more: false }, Ok(held)) if ends_with_segment(held) => {
                self.is_full = true;
                Found::Slice { slice, more: true }
            }
            (found @ Found::Visible { .. }, Ok(held)) => {
                self.is_full |= ends_with_segment(held);
                found
            }
            (found, _) => found,
        };
        self.is_full |= has_more && matches!(found, Found::Nothing);
        self.places[place].marks = marks;
        self.put(place, found);
    }

    /// Looks once more at the partitions that have changed since they were looked at.
    pub(super) fn refresh(&mut self) {
        for place in self.order() {
            let Ok(held) = &self.places[place].held else { continue };
            let marks = match self.places[place].has_view {
                true => visible_marks(held, &self.places[place].wanted, ReadFrom::Memory).ok(),
                false => Some(Marks::from(held.offsets())),
            };
            if marks != Some(self.places[place].marks) || held.is_deleted() {
                self.look(place, ReadFrom::Memory);
            }
        }
    }

    /// Whether a look at this place may find more than the last one.
    pub(super) fn may_grow(&self, place: usize) -> bool {
        !matches!(self.places[place].found, Found::Slice { more: true, .. })
            || self.places[place].held.as_ref().is_ok_and(|held| held.is_deleted())
    }

    /// Replaces what was found at a place.
    pub(super) fn put(&mut self, place: usize, found: Found) {
        self.has_records |= matches!(found, Found::Records(_));
        let before = std::mem::replace(&mut self.places[place].found, found);
        for (found, sign) in [(&before, -1), (&self.places[place].found, 1)] {
            match found {
                Found::Slice { slice, .. } => self.bytes = self.bytes.wrapping_add_signed(sign * slice.length as isize),
                Found::Visible { bytes } => {
                    self.estimated_bytes = self.estimated_bytes.wrapping_add_signed(sign * *bytes as isize);
                    self.visible = self.visible.wrapping_add_signed(sign);
                }
                Found::Cold => self.cold = self.cold.wrapping_add_signed(sign),
                Found::Refused(_) | Found::Diverging(_) => self.urgent = self.urgent.wrapping_add_signed(sign),
                Found::Records(records) => {
                    self.bytes = self.bytes.wrapping_add_signed(sign * records.length() as isize)
                }
                Found::Nothing => {}
            }
        }
    }

    /// Reads the records of a [`Found::Visible`], and returns their bytes; `None` if that needs the disk and there are no
    /// `disk_bytes`. The partitions share those and the limit on copying equally, so that one backlog does not hold up the others.
    pub(super) fn take_visible(
        &mut self,
        state: &FetchState,
        place: usize,
        disk_bytes: Option<usize>,
        slices: &mut Vec<LogSlice>,
    ) -> Option<usize> {
        let Place { wanted, held: Ok(held), marks, .. } = &self.places[place] else { return Some(0) };
        self.copy_bytes_left = self.copy_bytes_left.min(visible::BYTES_MAX);
        let room = Room {
            bytes: self.bytes_max.saturating_sub(self.bytes),
            copy_bytes: self.copy_bytes_left / self.visible.max(1),
            is_empty: !self.has_records,
        };
        let offsets = wanted.fetch_offset..marks.last_stable_offset;
        let mut limit = usize::try_from(wanted.bytes_max).unwrap_or(0);
        let mut from = ReadFrom::Memory;
        if let Some(bytes) = disk_bytes {
            from = ReadFrom::Disk;
            limit = limit.min(bytes / self.visible.max(1));
        }
        let found = match visible::read((state, held), offsets, limit, &room, from, slices) {
            Ok(records) => records.map_or(Found::Nothing, Found::Records),
            Err(LogError::NotCached) => return None,
            Err(error) => refusal(held, &error),
        };
        if let Found::Records(Records::Bytes(copied)) = &found {
            self.copy_bytes_left = self.copy_bytes_left.saturating_sub(copied.len());
        }
        let before = self.bytes;
        self.put(place, found);
        Some(self.bytes - before)
    }

    /// The partitions asked for that are there, by their places.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (usize, &Arc<Partition>)> {
        self.places.iter().enumerate().filter_map(|(place, asked)| Some((place, asked.held.as_ref().ok()?)))
    }

    /// Whether transaction indexes must be read for what was taken, which may wait for the disk.
    pub(super) fn looks_for_aborted(&self) -> bool {
        let looks = |place: &Place| match (&place.found, &place.held) {
            (Found::Records(_), Ok(held)) => !place.has_view && held.tells_of_aborted(place.wanted.fetch_offset),
            _ => false,
        };
        self.isolation == Isolation::ReadCommitted && self.places.iter().any(looks)
    }

    /// The first partition with records that this answer has none of.
    pub(super) fn starved(&self) -> Option<&Wanted> {
        let is_starved = |place: &&Place| {
            let has_more = place.wanted.fetch_offset < place.marks.end(self.isolation);
            has_more && matches!(place.found, Found::Nothing | Found::Cold)
        };
        self.order().map(|place| &self.places[place]).find(is_starved).map(|place| &place.wanted)
    }

    fn look_at(&self, held: &Partition, wanted: &Wanted, left: usize, from: ReadFrom) -> (Marks, Found) {
        let refused = |code| (UNKNOWN_MARKS, Found::Refused(code));
        if let Err(code) = check_leader_epoch(wanted.current_leader_epoch, self.leader_epoch) {
            return refused(code);
        }
        if held.is_deleted() {
            return refused(ErrorCode::UnknownTopicOrPartition);
        }
        if held.is_offline() {
            return refused(ErrorCode::KafkaStorageError);
        }
        if let Some(view) = self.view.filter(|_| !held.is_exempt_from_view()) {
            return match view.look_at(held, wanted, from) {
                Ok(found) => found,
                Err(LogError::NotCached) => (UNKNOWN_MARKS, Found::Cold),
                Err(error) => (UNKNOWN_MARKS, refusal(held, &error)),
            };
        }
        // Before the read: a high watermark that moves in between must be seen to have moved.
        let offsets = held.offsets();
        let marks = Marks::from(offsets);
        if let Some(diverging) = diverging_epoch(held, wanted) {
            return (marks, Found::Diverging(diverging));
        }
        let first = if left == 0 && self.bytes > 0 { offsets.log_start_offset } else { marks.end(self.isolation) };
        // Most partitions of a large fetch have nothing new: no second lock is taken to see it.
        if (first..=offsets.log_end_offset).contains(&wanted.fetch_offset) {
            return (marks, Found::Nothing);
        }
        let limit = usize::try_from(wanted.bytes_max).unwrap_or(0).min(left);
        match held.read(wanted.fetch_offset, limit, from, self.isolation) {
            Ok(Some(slice)) => {
                let more = slice.length >= limit;
                (marks, Found::Slice { slice, more })
            }
            Ok(None) => (marks, Found::Nothing),
            Err(LogError::NotCached) => (marks, Found::Cold),
            Err(error) => (UNKNOWN_MARKS, refusal(held, &error)),
        }
    }
}

impl View {
    fn look_at(self, held: &Partition, wanted: &Wanted, from: ReadFrom) -> Result<(Marks, Found), LogError> {
        let marks = visible_marks(held, wanted, from)?;
        if let Some(diverging) = diverging_epoch(held, wanted) {
            return Ok((marks, Found::Diverging(diverging)));
        }
        held.check_range(wanted.fetch_offset)?;
        if wanted.fetch_offset >= marks.last_stable_offset {
            return Ok((marks, Found::Nothing));
        }
        let mut bytes = 1;
        if self.bytes_min > 1 {
            let limit = usize::try_from(wanted.bytes_max).unwrap_or(0).min(self.bytes_min);
            let slice = held.read(wanted.fetch_offset, limit, from, Isolation::ReadCommitted)?;
            bytes = slice.map_or(bytes, |slice| slice.length);
        }
        Ok((marks, Found::Visible { bytes }))
    }
}

impl Place {
    /// Whether its end in the committed view must be found on the disk before a response can be sent.
    pub(super) fn lacks_end(&self) -> bool {
        self.has_view && matches!(self.found, Found::Cold)
    }

    /// The offsets for the response. `marks` precede the read, so the records may reach beyond them.
    pub(super) fn reported_marks(&self) -> Marks {
        match (&self.found, &self.held) {
            (Found::Records(_), Ok(held)) if !self.has_view => {
                Marks { log_start_offset: self.marks.log_start_offset, ..held.offsets().into() }
            }
            _ => self.marks,
        }
    }

    /// The aborted transactions that a reader of committed records must skip in what was found; `None` for one who has
    /// not asked. They may reach beyond what was found: a reader takes note of those it comes to.
    pub(super) fn aborted(&self, isolation: Isolation) -> Result<Option<Vec<AbortedTransaction>>, LogError> {
        match (&self.found, &self.held, isolation) {
            (Found::Refused(_), ..) | (.., Isolation::ReadUncommitted) => Ok(None),
            (Found::Records(records), Ok(held), Isolation::ReadCommitted) if !self.has_view => {
                // Not by the marks, which were taken before the read: a transaction may have been aborted in between.
                let (from, end) = (self.wanted.fetch_offset, held.offsets().last_stable_offset);
                held.aborted_transactions(from, records.length(), end).map(Some)
            }
            (.., Isolation::ReadCommitted) => Ok(Some(Vec::new())),
        }
    }

    /// Counts what is sent of it.
    pub(super) fn count_bytes(&self) {
        if let (Found::Records(records), Ok(held)) = (&self.found, &self.held) {
            held.fetched(records.length());
            if self.wanted.fetch_offset == self.marks.log_start_offset {
                held.note_start_fetched();
            }
        }
    }

    /// What its session is told.
    pub(super) fn report(&self) -> Report {
        Report {
            marks: self.marks,
            has_records: matches!(self.found, Found::Records(_)),
            has_error: matches!(self.found, Found::Refused(_) | Found::Diverging(_)),
        }
    }
}

impl Marks {
    /// Up to where a reader may read.
    fn end(self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset,
        }
    }
}

impl From<PartitionOffsets> for Marks {
    fn from(offsets: PartitionOffsets) -> Self {
        let PartitionOffsets { high_watermark, last_stable_offset, log_start_offset, .. } = offsets;
        Self { high_watermark, last_stable_offset, log_start_offset }
    }
}

/// The offsets of the committed view. A consumer whose valid position is after the end is given that position as the end,
/// because librdkafka and kafka-go recognize the end only if the two are equal.
fn visible_marks(held: &Partition, wanted: &Wanted, from: ReadFrom) -> Result<Marks, LogError> {
    let offsets = held.offsets();
    let mut end = held.visible_end(from)?;
    if wanted.fetch_offset <= offsets.log_end_offset {
        end = end.max(wanted.fetch_offset);
    }
    Ok(Marks { high_watermark: end, last_stable_offset: end, log_start_offset: offsets.log_start_offset })
}

fn refusal(held: &Partition, error: &LogError) -> Found {
    if !matches!(error, LogError::OffsetOutOfRange { .. } | LogError::Deleted) {
        tracing::error!(topic = %held.topic(), partition = held.index(), %error, "cannot read a log");
    }
    Found::Refused(ErrorCode::from(error))
}

/// The topic asked for. One that a session knew and that is gone is missed under its name, as Kafka does.
fn find_topic<'a>(topics: &'a TopicsSnapshot, asked: &WantedTopic) -> Result<&'a Arc<Topic>, ErrorCode> {
    if !asked.by_id {
        return topics.by_name(&asked.name).ok_or(ErrorCode::UnknownTopicOrPartition);
    }
    if let Some(topic) = topics.by_id(&asked.id) {
        let _ = asked.found_as.set(Arc::clone(&topic.name));
        return Ok(topic);
    }
    Err(match asked.found_as.get() {
        None => ErrorCode::UnknownTopicId,
        Some(name) if topics.by_name(name).is_some() => ErrorCode::InconsistentTopicId,
        Some(_) => ErrorCode::UnknownTopicOrPartition,
    })
}

/// Where the reader's history parts from the log's, if it says what it read last (KIP-595).
fn diverging_epoch(held: &Partition, wanted: &Wanted) -> Option<EpochEndOffset> {
    if wanted.last_fetched_epoch < 0 {
        return None;
    }
    let (epoch, end_offset) = held.end_of_consumed_epoch(wanted.last_fetched_epoch);
    let diverges = epoch < wanted.last_fetched_epoch || end_offset < wanted.fetch_offset;
    diverges.then_some(EpochEndOffset { epoch, end_offset })
}

#[cfg(test)]
mod tests;
