//! Brings what a search found into an answer, and sends it.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use pillion_wire::messages::FetchResponse;
use pillion_wire::messages::fetch::{AbortedTransaction, FetchableTopicResponse, NodeEndpoint, PartitionData};
use pillion_wire::{ErrorCode, Records};

use super::cold::{self, Part};
use super::context::{Context, FetchState};
use super::search::{Found, Place, Search};
use crate::api::dispatch::RequestResources;
use crate::api::handlers::topology::{is_misdirected, name_leader};
use crate::api::network::Responder;
use crate::api::network::listener::Listener;
use crate::partition::Isolation;
use crate::state::BrokerState;
use crate::storage::log::{LogSlice, ReadFrom};

/// The first version whose answers tell who leads (KIP-951).
const LEADERS_SINCE: i16 = 16;

/// Whom an answer is for, and on whose behalf.
pub(super) struct Origin {
    pub(super) broker: Arc<BrokerState>,
    pub(super) resources: Arc<RequestResources>,
    pub(super) context: Context,
    /// The listener the request came in by.
    pub(super) listener: Arc<Listener>,
    /// The client id of a consumer that may be given aborted records.
    pub(super) uncommitted_reader: Option<String>,
}

/// Takes what is in memory; false when what comes first is not, or the committed view needs the disk. What is not in memory
/// further behind is left for the next answer, which will look for it first.
pub(super) fn take_from_memory(state: &FetchState, search: &mut Search, slices: &mut Vec<LogSlice>) -> bool {
    if search.places.iter().any(Place::lacks_end) {
        return false;
    }
    let mut has_records = false;
    for place in search.order() {
        let part = match &search.places[place].found {
            Found::Visible { .. } => {
                // Most often only the transaction index is needed, so the partition is not left for the next response.
                let Some(bytes) = search.take_visible(state, place, None, slices) else { return false };
                has_records |= bytes > 0;
                continue;
            }
            Found::Cold => None,
            Found::Slice { slice, more } => match cold::in_memory(slice) {
                Ok(Some(part)) => {
                    if let Part::File(sent) = &part
                        && (*more || sent.length < slice.length)
                    {
                        cold::read_ahead_behind(state, sent);
                    }
                    Some(Ok(part))
                }
                Ok(None) => {
                    // It will be there when the next answer looks for it.
                    if has_records {
                        cold::read_ahead_behind(state, &LogSlice { length: 0, ..slice.clone() });
                    }
                    None
                }
                Err(error) => Some(Err(error)),
            },
            _ => continue,
        };
        match part {
            None if !has_records => return false,
            None => search.put(place, Found::Nothing),
            Some(part) => {
                has_records = true;
                take(search, place, part, slices);
            }
        }
    }
    true
}

/// Takes what is in memory and what the disk brings. Blocks.
pub(super) fn take_from_disk(state: &FetchState, search: &mut Search, slices: &mut Vec<LogSlice>) {
    // The partitions of the committed view are counted first, because they share the limits.
    for place in search.order() {
        if search.places[place].lacks_end() {
            search.look(place, ReadFrom::Disk);
        }
    }
    let mut budget = cold::COLD_BYTES;
    for place in search.order() {
        if matches!(search.places[place].found, Found::Cold) && budget > 0 {
            search.look(place, ReadFrom::Disk);
        }
        let part = match &search.places[place].found {
            Found::Visible { .. } if budget == 0 => None,
            Found::Visible { .. } => {
                let bytes = search.take_visible(state, place, Some(budget), slices);
                budget = budget.saturating_sub(bytes.unwrap_or(0));
                continue;
            }
            Found::Slice { slice, .. } if budget > 0 => Some(cold::from_disk(slice, &mut budget)),
            Found::Slice { slice, .. } => cold::in_memory(slice).transpose(),
            _ => continue,
        };
        match part {
            None => search.put(place, Found::Nothing),
            Some(part) => take(search, place, part, slices),
        }
    }
}

fn take(search: &mut Search, place: usize, part: io::Result<Part>, slices: &mut Vec<LogSlice>) {
    let part = part.map(|part| match (part, &search.places[place].found) {
        (Part::Bytes(bytes), Found::Slice { slice, .. }) if slice.file.descriptor().is_some() => {
            match search.copy_bytes_left.checked_sub(bytes.len()) {
                Some(left) => {
                    search.copy_bytes_left = left;
                    Part::Bytes(bytes)
                }
                None => Part::File(slice.clone()),
            }
        }
        (part, _) => part,
    });
    let found = match part {
        Ok(part) => Found::Records(part.into_records(slices)),
        Err(error) => {
            let wanted = &search.places[place].wanted;
            let (topic, partition, offset) = (&wanted.topic.name, wanted.partition, wanted.fetch_offset);
            tracing::error!(topic, partition, offset, %error, "cannot read a segment");
            Found::Refused(ErrorCode::KafkaStorageError)
        }
    };
    search.put(place, found);
}

/// Sends what was taken.
pub(super) fn send(responder: Responder, origin: &Origin, mut search: Search, slices: &[LogSlice]) {
    let session_id = match origin.context.tell(&origin.resources.fetches, &mut search) {
        Ok(session_id) => session_id,
        Err(code) => return responder.answer(&refusal(code)),
    };
    let mut response = FetchResponse { session_id, ..FetchResponse::default() };
    let isolation = search.isolation;
    let mut topic = None;
    for place in search.places.into_iter().filter(|place| place.is_told) {
        place.count_bytes();
        let same = topic.as_ref().is_some_and(|topic| place.wanted.topic.is_same(topic));
        if !same {
            let wanted = &place.wanted.topic;
            response.responses.push(FetchableTopicResponse {
                topic: wanted.name.clone(),
                topic_id: wanted.id,
                partitions: Vec::new(),
            });
            topic = Some(Arc::clone(wanted));
        }
        if let Some(response) = response.responses.last_mut() {
            response.partitions.push(data(place, isolation));
        }
    }
    if responder.version() >= LEADERS_SINCE {
        name_leader!(response, partitions, |data| is_misdirected(data.error_code), &origin.broker, &origin.listener);
    }
    responder.answer_with_slices(&response, slices);
}

/// The answer to a request that its session refuses.
pub(super) fn refusal(code: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: code.code(), ..FetchResponse::default() }
}

fn data(place: Place, isolation: Isolation) -> PartitionData {
    let marks = place.reported_marks();
    let aborted = place.aborted(isolation);
    let mut data = PartitionData {
        partition_index: place.wanted.partition,
        high_watermark: marks.high_watermark,
        last_stable_offset: marks.last_stable_offset,
        log_start_offset: marks.log_start_offset,
        records: Some(Records::Bytes(Bytes::new())),
        ..PartitionData::default()
    };
    match place.found {
        Found::Records(records) => data.records = Some(records),
        Found::Refused(code) => data.error_code = code.code(),
        Found::Diverging(diverging) => data.diverging_epoch = diverging,
        Found::Nothing | Found::Cold | Found::Slice { .. } | Found::Visible { .. } => {}
    }
    match aborted {
        Ok(aborted) => data.aborted_transactions = aborted.map(|aborted| aborted.iter().map(in_answer).collect()),
        // Without the list a reader would take aborted records for committed ones.
        Err(error) => {
            if ErrorCode::from(&error) != ErrorCode::OffsetOutOfRange {
                tracing::error!(%error, "cannot read a transaction index");
            }
            (data.error_code, data.records) = (ErrorCode::from(&error).code(), None);
        }
    }
    data
}

fn in_answer(aborted: &crate::storage::log::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction { producer_id: aborted.producer_id, first_offset: aborted.first_offset }
}
