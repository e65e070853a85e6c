use bytes::{Bytes, BytesMut};
use pillion_wire::messages::fetch::AbortedTransaction;
use pillion_wire::records::{BatchBuilder, BatchHeader, BatchProducer, Compression, Record, RecordsError};

use super::{ConsumerLimits, Fetched, Position};
use crate::consumer::assigned::{Assigned, PollBuffer, Reaction};
use crate::consumer::request::Answer;
use crate::{ClientError, ErrorCode, Header, Offset};

const ATTRIBUTES: std::ops::Range<usize> = 21..23;
const CONTROL: i16 = 0x20;

/// A batch as it lies in a log.
fn batch(base_offset: i64, count: i64, transaction: Option<i64>) -> BytesMut {
    let mut builder = BatchBuilder::new(Compression::None);
    for index in 0..count {
        let value = Some(Bytes::from((base_offset + index).to_string()));
        builder.push(&Record { value, ..Record::default() });
    }
    stamp(builder, base_offset, transaction)
}

fn stamp(builder: BatchBuilder, base_offset: i64, transaction: Option<i64>) -> BytesMut {
    let producer = transaction.map(|id| BatchProducer { id, epoch: 0, base_sequence: 0, transactional: true });
    let mut bytes = BytesMut::from(&builder.build(producer).unwrap()[..]);
    let header = BatchHeader::parse(&bytes).unwrap();
    bytes[..16].copy_from_slice(&header.stamp(base_offset, 3));
    bytes
}

/// The marker that ends a transaction: 0 aborts, 1 commits.
fn marker(offset: i64, producer: i64, kind: u8) -> BytesMut {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record { key: Some(vec![0, 0, 0, kind].into()), ..Record::default() });
    let mut bytes = stamp(builder, offset, Some(producer));
    let attributes = i16::from_be_bytes(*bytes[ATTRIBUTES].first_chunk().unwrap()) | CONTROL;
    bytes[ATTRIBUTES].copy_from_slice(&attributes.to_be_bytes());
    let checksum = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&checksum.to_be_bytes());
    bytes
}

/// CRC-32C bit by bit, so that a batch can be changed without the builder.
fn crc32c(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |checksum, byte| {
        (0..8).fold(checksum ^ u32::from(*byte), |sum, _| (sum >> 1) ^ (0x82f6_3b78 & (sum & 1).wrapping_neg()))
    })
}

fn read(batches: &[BytesMut], aborted: Option<Vec<(i64, i64)>>, from: i64) -> (Vec<i64>, Position) {
    let aborted = aborted.map(|aborted| {
        let transaction = |(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset };
        aborted.into_iter().map(transaction).collect()
    });
    let mut fetched = Fetched::new(batches.concat().into(), aborted);
    let mut position = Position { offset: from, last_epoch: -1 };
    let mut offsets = Vec::new();
    while let Some(found) = fetched.next(&mut position, &ConsumerLimits::default()).unwrap() {
        assert_eq!(found.record.value, Some(Bytes::from(found.record.offset.to_string())));
        offsets.push(found.record.offset);
    }
    (offsets, position)
}

#[test]
fn records_below_the_position_are_passed_over() {
    let (offsets, position) = read(&[batch(10, 5, None), batch(15, 2, None)], None, 13);
    assert_eq!(offsets, [13, 14, 15, 16]);
    assert_eq!(position, Position { offset: 17, last_epoch: 3 });
}

#[test]
fn batch_cut_short_at_the_end_is_left_for_the_next_fetch() {
    let whole = batch(0, 3, None);
    let next = batch(3, 3, None);
    for length in 0..next.len() {
        let (offsets, position) = read(&[whole.clone(), BytesMut::from(&next[..length])], None, 0);
        assert_eq!((offsets.len(), position.offset), (3, 3), "cut at {length}");
    }
}

#[test]
fn markers_are_no_records_and_the_position_moves_past_them() {
    let (offsets, position) = read(&[batch(0, 2, Some(7)), marker(2, 7, 1)], Some(Vec::new()), 0);
    assert_eq!((offsets, position.offset), (vec![0, 1], 3));
}

#[test]
fn records_of_aborted_transactions_are_passed_over_until_their_marker() {
    let log = [
        batch(0, 2, Some(7)),
        batch(2, 1, Some(8)),
        batch(3, 1, None),
        marker(4, 7, 0),
        batch(5, 1, Some(7)),
        marker(6, 7, 1),
        marker(7, 8, 1),
    ];
    let (offsets, position) = read(&log, Some(vec![(7, 0)]), 0);
    assert_eq!((offsets, position.offset), (vec![2, 3, 5], 8));
    assert_eq!(read(&log, None, 0).0, [0, 1, 2, 3, 5]);
}

#[test]
fn damaged_batch_is_told_and_the_position_stays_before_it() {
    let mut damaged = batch(2, 2, None);
    let last = damaged.len() - 1;
    damaged[last] ^= 1;
    let mut fetched = Fetched::new([batch(0, 2, None), damaged].concat().into(), None);
    let mut position = Position { offset: 0, last_epoch: -1 };
    for _ in 0..2 {
        assert!(fetched.next(&mut position, &ConsumerLimits::default()).unwrap().is_some());
    }
    assert!(matches!(
        fetched.next(&mut position, &ConsumerLimits::default()),
        Err(RecordsError::ChecksumMismatch { .. })
    ));
    assert_eq!(position.offset, 2);
}

#[test]
fn bytes_that_are_no_batch_are_told() {
    let mut fetched = Fetched::new(vec![0xff; 100].into(), None);
    assert!(!fetched.is_exhausted());
    assert!(fetched.next(&mut Position { offset: 0, last_epoch: -1 }, &ConsumerLimits::default()).is_err());
}

fn answer(batches: &[BytesMut], high_watermark: i64) -> Answer {
    let fetched = Fetched::new(batches.concat().into(), None);
    Answer { code: ErrorCode::None, high_watermark, last_stable_offset: high_watermark, truncated_to: None, fetched }
}

fn poll(assigned: &mut Assigned, limits: ConsumerLimits) -> Result<Vec<i64>, ClientError> {
    let mut buffer = PollBuffer::new(1000, limits, false);
    assigned.hand_out(&mut buffer)?;
    Ok(buffer.records.iter().map(|record| record.offset).collect())
}

#[test]
fn a_batch_beyond_the_high_watermark_is_fetched_again_and_reported_if_it_still_is() {
    let mut assigned = Assigned::new("t".into(), 0, Offset::At(0), 1);
    assigned.take_in(answer(&[batch(0, 2, None), batch(2, 1, None)], 2));
    assert_eq!(poll(&mut assigned, ConsumerLimits::default()).unwrap(), [0, 1]);
    assigned.take_in(answer(&[batch(2, 1, None), batch(i64::MAX, 1, None)], 5));
    assert_eq!(poll(&mut assigned, ConsumerLimits::default()).unwrap(), [2]);
    let reaction = assigned.take_in(answer(&[batch(i64::MAX, 1, None)], 5));
    assert!(matches!(reaction, Reaction::Fail(ClientError::Records { offset: 3, .. })), "{reaction:?}");
    assert_eq!(assigned.position(), Some(3));
}

#[test]
fn a_batch_that_begins_inside_the_previous_one_is_reported() {
    let mut assigned = Assigned::new("t".into(), 0, Offset::At(4), 1);
    assigned.take_in(answer(&[batch(4, 2, None), batch(2, 2, None), batch(8, 1, None)], 9));
    assert_eq!(poll(&mut assigned, ConsumerLimits::default()).unwrap(), [4, 5]);
    assert!(matches!(poll(&mut assigned, ConsumerLimits::default()), Err(ClientError::Records { offset: 6, .. })));
}

#[test]
fn polls_and_records_stay_within_their_limits() {
    let valued = |bytes| Record { value: Some(vec![0; bytes].into()), ..Record::default() };
    let headers = vec![Header { key: "h".into(), value: None }; 11];
    let mut builder = BatchBuilder::new(Compression::Zstd);
    let records = [valued(600), valued(600), valued(600), Record { headers, ..valued(1) }, valued(2001), valued(1)];
    records.iter().for_each(|record| builder.push(record));
    let batch = [stamp(builder, 0, None)];
    let limits = ConsumerLimits { poll_bytes: 1000, field_bytes: 2000, headers: Some(10), ..ConsumerLimits::default() };
    let from = |offset| {
        let mut assigned = Assigned::new("t".into(), 0, Offset::At(offset), 1);
        assigned.take_in(answer(&batch, 6));
        assigned
    };
    let mut assigned = from(0);
    assert_eq!(poll(&mut assigned, limits).unwrap(), [0, 1]);
    assert_eq!(poll(&mut assigned, limits).unwrap(), [2]);
    assert!(matches!(poll(&mut assigned, limits), Err(ClientError::Records { offset: 3, .. })));
    let (mut assigned, limits) = (from(3), ConsumerLimits { headers: None, ..limits });
    assert_eq!(poll(&mut assigned, limits).unwrap(), [3]);
    assert!(matches!(poll(&mut assigned, limits), Err(ClientError::Records { offset: 4, .. })));
    assert_eq!(poll(&mut from(5), limits).unwrap(), [5]);
}
