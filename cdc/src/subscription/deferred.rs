//! Collects records that no worker waits for, so that a second's records share one statement.
//!
//! Only the time of the write depends on this. The database decides what happens to each event, so outdated knowledge of
//! the types can delay an event by a second, but cannot lose it.

use bytes::Bytes;
use pillion_client::{ConsumedRecord, Header};

use super::batch::{record_bytes, type_name};
use super::event_types::EventTypes;

/// The memory of a record in addition to its contents.
const RECORD_OVERHEAD_BYTES: usize = size_of::<(usize, ConsumedRecord)>();

/// Verified records that have not been written, in order, with their partitions' indexes.
#[derive(Default)]
pub(super) struct Deferred {
    records: Vec<(usize, ConsumedRecord)>,
    bytes: usize,
}

impl Deferred {
    /// Keeps all of these records and returns true, unless one may have a worker or they exceed `bytes_max`.
    pub(super) fn try_add(
        &mut self,
        records: &[(usize, &ConsumedRecord)],
        types: &EventTypes,
        bytes_max: usize,
    ) -> bool {
        let sizes = records.iter().map(|(_, record)| RECORD_OVERHEAD_BYTES + record_bytes(record));
        let bytes = self.bytes + sizes.sum::<usize>();
        if bytes > bytes_max || !records.iter().all(|(_, record)| types.is_unwanted(type_name(record))) {
            return false;
        }
        self.bytes = bytes;
        self.records.extend(records.iter().map(|(index, record)| (*index, detached(record))));
        true
    }

    pub(super) fn take(&mut self) -> Vec<(usize, ConsumedRecord)> {
        std::mem::take(self).records
    }
}

/// A copy that does not keep the whole fetch response in memory.
fn detached(record: &ConsumedRecord) -> ConsumedRecord {
    let copy = |bytes: &Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
    let headers =
        record.headers.iter().map(|header| Header { key: (*header.key).to_owned().into(), value: copy(&header.value) });
    ConsumedRecord {
        topic: record.topic.clone(),
        key: copy(&record.key),
        value: copy(&record.value),
        headers: headers.collect(),
        ..*record
    }
}

#[cfg(test)]
mod tests {
    use pillion_wire::records::TimestampType;

    use super::super::event_types::{EventType, TypeState};
    use super::*;

    fn record(event_type: &'static str) -> ConsumedRecord {
        ConsumedRecord {
            topic: "orders".into(),
            partition: 0,
            offset: 0,
            leader_epoch: 0,
            timestamp_ms: 0,
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: Some(vec![0; 1000].into()),
            headers: vec![Header { key: "type".into(), value: Some(event_type.into()) }],
        }
    }

    #[test]
    fn a_wanted_record_or_a_full_buffer_ends_the_collection() {
        let name = "Viewed".to_owned();
        let viewed = EventType { name, state: TypeState::Ignored, ..EventType::default() };
        let types = EventTypes { all: vec![viewed], are_named: true, ..EventTypes::default() };
        let (unwanted, wanted) = (record("Viewed"), record("Placed"));
        let mut deferred = Deferred::default();

        assert!(deferred.try_add(&[(0, &unwanted)], &types, 3000));
        assert!(!deferred.try_add(&[(0, &unwanted), (0, &wanted)], &types, 30_000));
        assert!(deferred.try_add(&[(1, &unwanted)], &types, 3000));
        assert!(!deferred.try_add(&[(0, &unwanted)], &types, 3000));

        assert_eq!(deferred.take(), [(0, unwanted.clone()), (1, unwanted.clone())]);
        assert!(deferred.try_add(&[(0, &unwanted)], &types, 3000));
    }
}
