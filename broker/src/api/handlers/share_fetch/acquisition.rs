//! Acquires records for one ShareFetch, in rounds over the partitions of its session.
//!
//! For each partition, the coordinator names the offsets to read, their batch headers are scanned without any lock, and
//! the coordinator locks what is still available of them. Only a read from the disk leaves the event loop.

use std::sync::Arc;

use pillion_wire::messages::ShareFetchRequest;
use pillion_wire::messages::share_fetch::{AcquiredRecords, PartitionData};
use pillion_wire::{ErrorCode, Records};

use crate::api::dispatch::{Call, RequestResources};
use crate::api::handlers::fetch::cold::{self, Part};
use crate::api::handlers::share_acknowledge::coded;
use crate::api::handlers::share_sessions::PartitionId;
use crate::api::handlers::share_start_offsets;
use crate::coordinator::share::Refusal;
use crate::coordinator::share::coordinator::{Member, Position, Watch};
use crate::coordinator::share::key::ShareKey;
use crate::coordinator::share::partition::Demand;
use crate::partition::scan::{Scan, Wanted, readable_end};
use crate::partition::{HighWatermarkWatcher, Isolation, Partition};
use crate::state::BrokerState;
use crate::storage::log::{LogError, LogSlice, ReadFrom};

/// `ShareAcquireMode` for a hard limit on records (KIP-1206).
const RECORD_LIMIT: i8 = 1;

const UNREADABLE: Refusal = (ErrorCode::KafkaStorageError, "the partition cannot be read. See the broker's log");
const DELETED: Refusal = (ErrorCode::UnknownTopicId, "the topic was deleted");

pub(super) enum Round {
    /// There are records, or nothing to wait for.
    Respond,
    /// Something changed without yielding records, so another round may.
    Again,
    Wait,
    /// Like `Wait`, but a coordinator is loading and nothing signals when it is done.
    Loading,
}

pub(super) struct Acquisition {
    broker: Arc<BrokerState>,
    resources: Arc<RequestResources>,
    member: Arc<Member>,
    /// In the order in which they are tried, which rotates so that none starves.
    places: Vec<Place>,
    isolation: Isolation,
    demand: Demand,
    bytes_min: usize,
    bytes_left: usize,
    /// The bytes that may still be copied into the response. The rest is sent from the log's files.
    copy_bytes_left: usize,
    slices: Vec<LogSlice>,
}

/// A partition of the session.
struct Place {
    key: ShareKey,
    partition: Result<Arc<Partition>, Refusal>,
    /// Whether the group may not have recorded yet that the share partition has state.
    is_new: bool,
    has_state: bool,
    fetched: Option<(Records, Vec<AcquiredRecords>)>,
}

impl Acquisition {
    /// `partitions` has each one's log, and whether the request names it.
    pub(super) fn new(
        call: &Call,
        member: Arc<Member>,
        request: &ShareFetchRequest,
        partitions: impl Iterator<Item = (PartitionId, Result<Arc<Partition>, Refusal>, bool)>,
    ) -> Self {
        let place = |((topic_id, index), partition, is_new)| {
            let key = ShareKey { group: Arc::clone(&member.group), topic_id, partition: index };
            Place { key, partition, is_new, has_state: false, fetched: None }
        };
        let mut places: Vec<_> = partitions.map(place).collect();
        // Not by the epoch, which ShareAcknowledge also advances: a fixed stride would skip partitions.
        let first = rand::random::<u32>() as usize % places.len().max(1);
        places.rotate_left(first);
        let bytes = |asked: i32| usize::try_from(asked).unwrap_or(0);
        let bytes_left = bytes(request.max_bytes).min(call.broker.config.fetch_bytes_max);
        let read_committed = call.broker.group_configs.get(&member.group).share.read_committed
            || call.broker.config.has_committed_view();
        let is_strict = request.share_acquire_mode == RECORD_LIMIT;
        let batch_size = if is_strict || request.batch_size <= 0 { i64::MAX } else { request.batch_size.into() };
        Self {
            broker: Arc::clone(&call.broker),
            resources: Arc::clone(&call.resources),
            places,
            isolation: if read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted },
            demand: Demand {
                owner: member.owner,
                records: request.max_records.into(),
                batch_size,
                is_strict,
                is_first: true,
            },
            member,
            bytes_min: bytes(request.min_bytes).min(bytes_left),
            bytes_left,
            copy_bytes_left: call
                .resources
                .accounts
                .backlog
                .as_ref()
                .map_or(usize::MAX, |backlog| backlog.copy_allowance()),
            slices: Vec::new(),
        }
    }

    pub(super) fn broker(&self) -> &Arc<BrokerState> {
        &self.broker
    }

    pub(super) fn member(&self) -> &Member {
        &self.member
    }

    /// Has `watcher` told of everything that can make records available, until the result is dropped.
    pub(super) fn watch(&self, watcher: &Arc<dyn HighWatermarkWatcher>) -> Vec<Watch> {
        let watch = |place: &Place| {
            place.partition.as_ref().ok()?.watch(Arc::clone(watcher));
            Some(self.broker.shares.watch(place.key.clone(), Arc::clone(watcher)))
        };
        self.places.iter().filter_map(watch).collect()
    }

    /// Tries every partition once. `is_late` waives `min_bytes`.
    pub(super) async fn round(&mut self, is_late: bool) -> Round {
        let (mut round, mut uninitialized, mut available) = (Round::Wait, Vec::new(), Vec::new());
        for index in 0..self.places.len() {
            match self.position(index) {
                Ok(Some(Position::Offsets(offsets))) => available.push((index, offsets)),
                Ok(Some(Position::Uninitialized)) => uninitialized.push(index),
                Ok(Some(Position::Blocked) | None) => {}
                Err(refusal) => self.refuse(index, refusal, &mut round),
            }
        }
        if !uninitialized.is_empty() {
            let keys: Vec<_> = uninitialized.iter().map(|index: &usize| self.places[*index].key.clone()).collect();
            let outcomes = share_start_offsets::initialize(&self.broker, &self.member.group, &keys).await;
            for (index, outcome) in uninitialized.into_iter().zip(outcomes) {
                match outcome {
                    Ok(()) => (self.places[index].is_new, round) = (true, Round::Again),
                    Err(refusal) => self.refuse(index, refusal, &mut round),
                }
            }
        }
        if is_late || self.has_enough_bytes(available.iter().map(|(index, offsets)| (*index, offsets.start))) {
            for (index, offsets) in available {
                if self.demand.records <= 0 || (self.bytes_left == 0 && !self.demand.is_first) {
                    break;
                }
                match self
                    .acquire(index, Wanted { offsets, bytes_max: self.bytes_left, isolation: self.isolation })
                    .await
                {
                    Ok(true) => round = Round::Again,
                    Ok(false) => {}
                    Err(refusal) => self.refuse(index, refusal, &mut round),
                }
            }
        }
        let is_hopeless = self.member.has_left() || self.places.iter().all(|place| place.partition.is_err());
        if !self.demand.is_first || is_hopeless { Round::Respond } else { round }
    }

    /// Where to read a partition; `None` if it has failed or has no records there.
    fn position(&mut self, index: usize) -> Result<Option<Position>, Refusal> {
        let place = &mut self.places[index];
        let Ok(partition) = &place.partition else { return Ok(None) };
        if partition.is_deleted() {
            return Err(DELETED);
        }
        // Its log may look empty, and the state must not be cut to fit that.
        if partition.is_offline() {
            return Err(UNREADABLE);
        }
        let position =
            self.broker.shares.position(&place.key, partition, self.broker.leader_epoch(), self.demand.records)?;
        place.has_state = position != Position::Uninitialized;
        let is_at_end =
            matches!(&position, Position::Offsets(offsets) if offsets.start >= readable_end(partition, self.isolation));
        Ok((!is_at_end).then_some(position))
    }

    fn refuse(&mut self, index: usize, refusal: Refusal, round: &mut Round) {
        if refusal.0 != ErrorCode::CoordinatorLoadInProgress {
            self.places[index].partition = Err(refusal);
        } else if matches!(round, Round::Wait) {
            *round = Round::Loading;
        }
    }

    /// Whether the partitions have `min_bytes` from the given offsets on, or waiting would not add to one read.
    fn has_enough_bytes(&self, available: impl Iterator<Item = (usize, i64)>) -> bool {
        let bytes = |(index, offset): (usize, i64)| match &self.places[index].partition {
            Ok(partition) if !partition.is_in_closed_segment(offset) => {
                let slice = partition.read(offset, self.bytes_min, ReadFrom::Memory, self.isolation);
                slice.ok().flatten().map_or(self.bytes_min, |slice| slice.length)
            }
            _ => self.bytes_min,
        };
        self.bytes_min <= 1 || available.map(bytes).sum::<usize>() >= self.bytes_min
    }

    /// Acquires what a partition has; returns whether its log had anything at the wanted offsets.
    async fn acquire(&mut self, index: usize, wanted: Wanted) -> Result<bool, Refusal> {
        let partition = self.places[index].partition.clone()?;
        let scan = match Scan::of(&partition, &wanted, ReadFrom::Memory) {
            Err(LogError::NotCached) => {
                let partition = Arc::clone(&partition);
                self.on_disk(move || Scan::of(&partition, &wanted, ReadFrom::Disk)).await?
            }
            scan => scan,
        };
        let scan = match scan {
            // Only the first batch of a response may exceed its size.
            Ok(Some(scan)) if scan.bytes() <= self.bytes_left || self.demand.is_first => scan,
            Ok(_) => return Ok(false),
            // The log's start has just moved, which the next round takes into account.
            Err(LogError::OffsetOutOfRange { .. }) => return Ok(true),
            Err(LogError::Deleted) => return Err(DELETED),
            Err(error) => return Err(unreadable(&partition, &error)),
        };
        let acquired = self.broker.shares.acquire(&self.places[index].key, &self.member, &scan, self.demand);
        let ends = acquired.ranges.first().zip(acquired.ranges.last());
        let Some(slice) = ends.and_then(|(first, last)| scan.slice(first.first_offset, last.last_offset)) else {
            return Ok(true);
        };
        self.demand.records = if acquired.is_isolated { 0 } else { self.demand.records - acquired.records };
        self.demand.is_first = false;
        self.bytes_left = self.bytes_left.saturating_sub(slice.length);
        partition.fetched(slice.length);
        let part = match cold::in_memory(&slice) {
            Ok(Some(Part::Bytes(bytes))) if bytes.len() <= self.copy_bytes_left => {
                self.copy_bytes_left -= bytes.len();
                Part::Bytes(bytes)
            }
            // The connection brings what is missing into memory before it sends it.
            _ if slice.file.descriptor().is_some() => Part::File(slice),
            _ => self
                .on_disk(move || cold::from_disk(&slice, &mut 0))
                .await?
                .map_err(|error| unreadable(&partition, &error))?,
        };
        self.places[index].fetched = Some((part.into_records(&mut self.slices), acquired.ranges));
        Ok(true)
    }

    /// Runs a read that may wait for the disk, within the limit that it shares with Fetch.
    async fn on_disk<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Result<T, Refusal> {
        let _permit = self.resources.fetches.cold_reads.acquire().await;
        tokio::task::spawn_blocking(read).await.map_err(|_| UNREADABLE)
    }

    /// The partitions with records or errors, and the slices that their records refer to.
    pub(super) fn finish(self) -> (Vec<(PartitionId, PartitionData)>, Vec<LogSlice>) {
        let new = self.places.iter().filter(|place| place.is_new && place.has_state);
        drop(share_start_offsets::report(&self.broker, &self.member.group, new.map(|place| &place.key)));
        let data = |Place { key, partition, fetched, .. }: Place| {
            let (error_code, error_message) = coded(partition.map(|_| ()));
            let (records, acquired_records) = fetched.or_else(|| (error_code != 0).then(Default::default))?;
            let partition_index = key.partition;
            let data = PartitionData {
                partition_index,
                error_code,
                error_message,
                records,
                acquired_records,
                ..Default::default()
            };
            Some(((key.topic_id, key.partition), data))
        };
        (self.places.into_iter().filter_map(data).collect(), self.slices)
    }
}

fn unreadable(partition: &Partition, error: &dyn std::error::Error) -> Refusal {
    tracing::error!(topic = %partition.topic(), partition = partition.index(), %error, "cannot read a log");
    UNREADABLE
}
