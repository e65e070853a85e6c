//! Searches all topics from their newest records backwards. They take turns, so a huge one cannot starve the others.
//!
//! The key's likely partitions get most turns. None is skipped, because a producer can send any record to any partition.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pillion_client::batches::{BatchHeader, BatchReader, PartitionBatches};
use pillion_client::{Client, ListedOffset, Offset, TopicListing};
use tokio::task::JoinSet;
use tokio::time::{timeout, timeout_at};

use super::event::beginning;
use super::page::Page;
use super::partition::Partition;
use super::placement::Placement;
use super::{Event, Lookup, Timeline};
use crate::api::change::plain_key;
use crate::api::decoder::Decoder;
use crate::api::error::ApiError;
use crate::api::filter::{Filter, Subject};
use crate::api::payload::IN_LIST;
use crate::api::scan::{Scanner, Walked, response_bytes, response_bytes_max};
use crate::memory::Reservation;

/// The key's partition gets at least this many turns for one of another, and this many times more once a match has shown
/// that the term is a key.
const PREFERENCE: usize = 8;
const PARTITIONS_PER_TURN: usize = 4;
const TOPICS_LISTED_AT_ONCE: usize = 32;
/// The memory of an event with its consumers.
const EVENT_BYTES: usize = 4 << 10;
/// The longest wait for one topic, which may have an offline partition.
const TURN_TIME_MAX: Duration = Duration::from_secs(3);

/// Adds the matching records to `timeline`, and returns notes on the topics that were not searched completely.
pub(super) async fn search(
    lookup: &Lookup,
    client: &Client,
    listed: &[TopicListing],
    memory: &Reservation,
    timeline: &mut Timeline,
) -> Vec<String> {
    let subject = match beginning(&lookup.term) {
        Some(prefix) => Subject::Beginning(prefix.to_owned()),
        None => Subject::any(&lookup.term),
    };
    let scanner = Scanner {
        filter: Filter::default().about(subject),
        decoder: Decoder::new(lookup.connectors.iter().map(|(_, config)| Arc::clone(config)).collect(), memory.bytes()),
        field_bytes_max: IN_LIST,
        memory: memory.bytes(),
        deadline: Instant::now() + lookup.search_time,
    };
    let mut topics: Vec<_> =
        listed.iter().map(|topic| Topic { name: topic.name.clone(), ..Topic::default() }).collect();
    let _ = timeout((lookup.search_time / 3).min(TURN_TIME_MAX), list_all(&mut topics, client)).await;
    let (key, limit) = (plain_key(&lookup.term).into_owned(), lookup.limit.min(memory.bytes() / 4 / EVENT_BYTES));
    let mut type_columns = Vec::from_iter(lookup.connectors.iter().map(|(_, config)| config.router.event_type.clone()));
    type_columns.push("type".to_owned());
    let page = Page::new(limit, lookup.resume.clone());
    let search = Search { scanner, topics, key, is_key: None, type_columns, page, scanned: 0 };
    let failed = || vec!["The search was cancelled.".to_owned()];
    let Some(mut search) = search.run((0..listed.len()).collect(), client, memory).await else { return failed() };
    timeline.scanned = search.scanned;
    timeline.omitted = search.page.omitted();
    timeline.resume = search.page.resume();
    timeline.timed_out = search.topics.iter().any(|topic| !topic.is_done());
    let mut gaps: Vec<_> = search.topics.iter().map(Topic::gap).collect();

    // A share group's dead letter may have only its record's position, which is known now.
    let origins: Vec<_> = search.page.events().filter_map(Event::position).collect();
    let again: VecDeque<_> =
        (0..listed.len()).filter(|index| search.topics[*index].has_letters && !origins.is_empty()).collect();
    again.iter().for_each(|index| search.topics[*index].partitions = None);
    search.is_key = Some(false);
    search.page.close();
    search.scanner.filter = Filter::default().about(Subject::letters_of(origins));
    search.scanner.deadline = Instant::now() + lookup.search_time / 2;
    let Some(search) = search.run(again, client, memory).await else { return failed() };
    gaps.iter_mut().zip(&search.topics).for_each(|(gap, topic)| *gap = gap.take().or_else(|| topic.gap()));

    timeline.timed_out |= search.topics.iter().any(|topic| !topic.is_done());
    timeline.complete_topics = gaps.iter().filter(|gap| gap.is_none()).count();
    let lacks_letters =
        search.page.lacks_letters().then(|| "Some dead letters of share groups are not shown.".to_owned());
    timeline.events = search.page.into_events();
    gaps.into_iter().flatten().chain(lacks_letters).collect()
}

/// Lists offsets concurrently, so that topics share round trips and metadata refreshes. A topic that is left out or fails
/// is listed in its first turn.
async fn list_all(topics: &mut [Topic], client: &Client) {
    for chunk in topics.chunks_mut(TOPICS_LISTED_AT_ONCE) {
        let mut tasks = JoinSet::new();
        for (index, topic) in chunk.iter().enumerate() {
            let mut topic = Topic { name: topic.name.clone(), ..Topic::default() };
            let client = client.clone();
            tasks.spawn(async move {
                topic.partitions = topic.list_partitions(&client).await.ok();
                (index, topic)
            });
        }
        while let Some(Ok((index, topic))) = tasks.join_next().await {
            chunk[index] = topic;
        }
    }
}

struct Search {
    scanner: Scanner,
    topics: Vec<Topic>,
    /// The term as a plain key.
    key: String,
    /// Whether every match has that key, rather than only an id, which can be in any partition; `None` without a match.
    is_key: Option<bool>,
    /// The outboxes' columns for an event's type.
    type_columns: Vec<String>,
    page: Page,
    scanned: u64,
}

#[derive(Default)]
struct Topic {
    name: String,
    /// `None` until its offsets are listed.
    partitions: Option<Vec<Partition>>,
    placement: Placement,
    has_letters: bool,
    /// The reason why some records were skipped.
    skipped: Option<String>,
    error: Option<String>,
}

impl Search {
    async fn run(mut self, mut queue: VecDeque<usize>, client: &Client, memory: &Reservation) -> Option<Self> {
        let (reader, deadline) = (client.batch_reader(response_bytes_max(memory.bytes())), self.scanner.deadline);
        while let Some(index) = queue.pop_front().filter(|_| Instant::now() < deadline) {
            let fetch = self.topics[index].fetch(client, &reader, &self.key, self.is_key);
            let outcome = match timeout_at(deadline.min(Instant::now() + TURN_TIME_MAX).into(), fetch).await {
                Ok(Ok(response)) => {
                    let outcome;
                    (outcome, self) = memory.run_blocking(move || (self.absorb(index, &response), self)).await.ok()?;
                    outcome
                }
                Ok(Err(error)) => Err(error),
                Err(_) => Ok(()),
            };
            self.topics[index].error = outcome.err().map(ApiError::into_reason);
            if !self.topics[index].is_done() {
                queue.push_back(index);
            }
        }
        Some(self)
    }

    /// Searches a response. It blocks.
    fn absorb(&mut self, index: usize, response: &[PartitionBatches]) -> Result<(), ApiError> {
        let used = response_bytes(response, self.scanner.memory) + self.page.limit() * EVENT_BYTES / 2;
        self.scanner.decoder.select(&self.topics[index].name);
        let mut partitions = self.topics[index].partitions.take().unwrap_or_default();
        let outcome = response.iter().try_for_each(|fetched| {
            let partition = partitions.iter_mut().find(|one| one.index == fetched.partition);
            partition.map_or(Ok(()), |partition| self.absorb_partition(index, partition, fetched, used))
        });
        let (topic, seen) = (&mut self.topics[index], self.scanner.filter.take_seen());
        topic.partitions = Some(partitions);
        topic.has_letters |= seen.has_letters;
        if let Some(reason) = seen.undecoded_key {
            topic.skipped = Some(format!("Avro keys were not compared: {reason}"));
        }
        outcome
    }

    fn absorb_partition(
        &mut self,
        index: usize,
        partition: &mut Partition,
        fetched: &PartitionBatches,
        used: usize,
    ) -> Result<(), ApiError> {
        let mut too_large = fetched.oversized.map(|header| header.base_offset);
        // Nothing is left before the end if the log was truncated meanwhile.
        let mut next = if partition.position >= fetched.stable_offset { i64::MAX } else { fetched.next_offset };
        for batch in &fetched.batches {
            let producer_id = BatchHeader::parse(batch).ok().map(|header| header.producer_id).filter(|id| *id >= 0);
            let walked = self.scanner.walk(batch, partition.position, used, |record, preview, is_match| {
                partition.position = record.offset.saturating_add(1);
                if record.offset >= partition.window.end {
                    return ControlFlow::Break(());
                }
                self.scanned += 1;
                let topic = &mut self.topics[index];
                topic.placement.observe(partition.index, &preview);
                if is_match {
                    partition.has_match = true;
                    self.is_key = Some(self.is_key != Some(false) && preview.has_key(&self.key));
                    let event = Event::of_record(&topic.name, partition.index, record, &preview, &self.type_columns);
                    self.page.add(Event { producer_id, ..event });
                }
                ControlFlow::Continue(())
            })?;
            match walked {
                Walked::Whole => {}
                Walked::TooLarge { offset, .. } => too_large = Some(offset),
                Walked::Stopped => {
                    next = partition.position;
                    break;
                }
            }
        }
        if let Some(offset) = too_large {
            let example = format!("{}:{offset}", partition.index);
            self.topics[index].skipped = Some(format!("batches such as {example} exceed the memory for a search"));
        }
        partition.advance_to(next);
        Ok(())
    }
}

impl Topic {
    /// Fetches from the partitions whose turn it is.
    async fn fetch(
        &mut self,
        client: &Client,
        reader: &BatchReader,
        key: &str,
        is_key: Option<bool>,
    ) -> Result<Vec<PartitionBatches>, ApiError> {
        if self.partitions.is_none() {
            self.partitions = Some(self.list_partitions(client).await?);
        }
        let of_key = if is_key == Some(false) { Vec::new() } else { self.placement.partitions_of(key) };
        let is_likely = |one: &Partition| one.has_match || of_key.contains(&one.index);
        let mut left: Vec<_> = self.partitions.iter_mut().flatten().filter(|one| one.is_due()).collect();
        left.sort_by_key(|one| (one.cost, !is_likely(one)));
        let least = left.first().map_or(0, |one| one.cost);
        let preference = left.len().max(PREFERENCE) * if is_key == Some(true) { PREFERENCE } else { 1 };
        let due = left.into_iter().take(PARTITIONS_PER_TURN).take_while(|one| one.cost == least);
        let positions = Vec::from_iter(due.map(|one| {
            one.cost += if is_likely(one) { 1 } else { preference };
            (one.index, one.position)
        }));
        Ok(reader.fetch(&self.name, &positions).await?)
    }

    async fn list_partitions(&mut self, client: &Client) -> Result<Vec<Partition>, ApiError> {
        let admin = client.admin();
        // Listed first, so that only an open transaction can leave a stable offset below it.
        let latest = admin.list_offsets(&self.name, Offset::Latest).await?;
        let (starts, ends) =
            tokio::try_join!(admin.list_offsets(&self.name, Offset::Earliest), admin.list_stable_offsets(&self.name))?;
        if let Some((end, _)) = ends.iter().zip(&latest).find(|(end, latest)| end.offset < latest.offset) {
            let (partition, offset) = (end.partition, end.offset.unwrap_or(0));
            self.skipped = Some(format!("an open transaction hides the records from {partition}:{offset} on"));
        }
        self.placement = Placement::new(ends.len());
        let log = |(start, end): (&ListedOffset, &ListedOffset)| {
            let log = start.offset.unwrap_or(0)..end.offset.unwrap_or(0);
            (!log.is_empty()).then(|| Partition::new(end.partition, log))
        };
        Ok(starts.iter().zip(&ends).filter_map(log).collect())
    }

    fn is_done(&self) -> bool {
        self.error.is_some() || self.partitions.as_ref().is_some_and(|all| !all.iter().any(Partition::is_due))
    }

    /// A sentence about the part that was not searched.
    fn gap(&self) -> Option<String> {
        let name = &self.name;
        match (&self.error, &self.partitions) {
            (Some(error), _) => Some(format!("Topic {name} could not be searched: {error}.")),
            (None, None) => Some(format!("Topic {name} was not reached in time.")),
            _ if self.is_done() => self.skipped.as_ref().map(|reason| format!("In topic {name}, {reason}.")),
            (None, Some(partitions)) => {
                let sum = |sum: (i64, i64), (searched, all)| (sum.0 + searched, sum.1 + all);
                let (searched, all) = partitions.iter().map(Partition::progress).fold((0, 0), sum);
                Some(format!("In topic {name}, only {searched} of {all} offsets were searched, mostly the newest."))
            }
        }
    }
}
