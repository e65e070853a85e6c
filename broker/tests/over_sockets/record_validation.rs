//! Validation of records, and decompression within the memory budget.

use std::collections::BTreeMap;
use std::io::Write;

use bytes::Bytes;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use pillion_wire::ErrorCode;
use pillion_wire::messages::IncrementalAlterConfigsRequest;
use pillion_wire::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use pillion_wire::records::{BatchHeader, Compression, HEADER_BYTES, Record, RecordHeader};

use crate::support::{
    Client, ServedProcess, TestBroker, altered, batch, batch_of, create_topic, eventually, list_offset, produce,
    read_all, record,
};

const MAX_TIMESTAMP: usize = 35;
/// Its decompression pool has 1.2 MiB for batches.
const SMALLEST_BUDGET: (&str, &str) = ("memory.budget.bytes", "8388608");
const FREQUENT_CLEANING: [(&str, &str); 2] =
    [("log.cleaner.backoff.ms", "20"), ("log.flush.offset.checkpoint.interval.ms", "20")];
const ONE_BATCH_A_SEGMENT: [(&str, &str); 3] =
    [("segment.bytes", "14"), ("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "0")];

fn keyed(key: &str, value: Option<Bytes>) -> Record {
    Record { key: Some(key.to_owned().into()), value, timestamp: 1_000, ..Record::default() }
}

fn zeroes(bytes: usize) -> Option<Bytes> {
    Some(vec![0; bytes].into())
}

/// A batch in which LZ4 uses its largest blocks, as sarama does.
fn encoded(records: &[Record], codec: Compression) -> Bytes {
    if codec != Compression::Lz4 {
        return batch_of(records, codec, None);
    }
    let plain = batch_of(records, Compression::None, None);
    let mut encoder = FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max4MB), Vec::new());
    encoder.write_all(&plain[HEADER_BYTES..]).expect("a vector can be written");
    let header = BatchHeader::parse(&plain).expect("the batch is valid").with_compression(codec);
    header.seal(&encoder.finish().expect("a vector can be written")).1
}

fn append(client: &mut Client, records: &[Record], codec: Compression) {
    let response = produce(client, "t", 0, encoded(records, codec));
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
}

fn compact(client: &mut Client) {
    let (name, value) = ("cleanup.policy".to_owned(), Some("compact".to_owned()));
    let configs = vec![AlterableConfig { name, config_operation: 0, value }];
    let resources = vec![AlterConfigsResource { resource_type: 2, resource_name: "t".to_owned(), configs }];
    let response = client.call(&IncrementalAlterConfigsRequest { resources, validate_only: false }, 1);
    assert_eq!(response.responses[0].error_code, 0);
}

/// Appends a key three times and waits until a round has removed its first value.
fn await_round(client: &mut Client) {
    let first = list_offset(client, "t", 0, -1).offset;
    (0..3).for_each(|_| append(client, &[keyed("round", zeroes(1))], Compression::None));
    eventually("a round of compaction", || read_all(client, "t", 0).iter().all(|record| record.offset != first));
}

/// The size of each key's latest value.
fn latest(client: &mut Client) -> BTreeMap<Bytes, usize> {
    let records = read_all(client, "t", 0).into_iter();
    let latest: BTreeMap<_, _> = records.map(|record| (record.key.expect("has a key"), record.value)).collect();
    latest.into_iter().filter_map(|(key, value)| Some((key, value?.len()))).collect()
}

#[test]
fn an_uncompressed_batch_with_a_wrong_length_is_refused() {
    let broker = TestBroker::fresh(&[]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[]);
    let good = batch(&["abc", "def"]);
    // The lengths of the first record, its key and its value, and its header count.
    for (at, byte) in [(0, 0x7e), (0, 2), (0, 1), (4, 0x7e), (4, 3), (8, 4), (12, 2), (12, 1)] {
        let response = produce(&mut client, "t", 0, altered(&good, HEADER_BYTES + at, &[byte]));
        assert_eq!(response.error_code, ErrorCode::InvalidRecord.code(), "{byte} at {at}");
    }
    let (_, trailing) = BatchHeader::parse(&good).expect("parses").seal(&[&good[HEADER_BYTES..], &[0]].concat());
    assert_eq!(produce(&mut client, "t", 0, trailing).error_code, ErrorCode::InvalidRecord.code());
    assert_eq!(produce(&mut client, "t", 0, good).base_offset, 0);
}

#[test]
fn a_missing_maximum_timestamp_is_set_from_the_records() {
    let broker = TestBroker::fresh(&[SMALLEST_BUDGET]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[]);
    let codecs = [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    for (number, codec) in (1..).zip(codecs) {
        let records = [0, 20, 10].map(|delta| record("value", number * 1_000 + delta));
        let sent = altered(&batch_of(&records, codec, None), MAX_TIMESTAMP, &(-1_i64).to_be_bytes());
        let base_offset = produce(&mut client, "t", 0, sent).base_offset;
        let found = list_offset(&mut client, "t", 0, number * 1_000 + 15);
        assert_eq!((found.offset, found.timestamp), (base_offset + 1, number * 1_000 + 20), "{codec:?}");
    }
    assert_eq!(read_all(&mut client, "t", 0).len(), 15);
}

#[test]
fn a_codec_that_exceeds_the_budget_is_refused_by_naming_the_setting() {
    let broker = TestBroker::fresh(&[SMALLEST_BUDGET]);
    let mut client = broker.client();
    create_topic(&mut client, "t", 1, &[("cleanup.policy", "compact")]);
    let large = [keyed("k", zeroes(2 << 20))];
    let response = produce(&mut client, "t", 0, encoded(&large, Compression::Lz4));
    assert_eq!(response.error_code, ErrorCode::MessageTooLarge.code());
    assert!(response.error_message.is_some_and(|message| message.contains("memory.budget.bytes")));
    append(&mut client, &large, Compression::Snappy);
}

#[test]
fn produce_search_and_compaction_stream_highly_compressed_batches() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let settings = FREQUENT_CLEANING.map(|(key, value)| format!("{key}={value}"));
    let broker = ServedProcess::start(directory.path(), &["memory.budget.bytes=40000000", &settings[0], &settings[1]]);
    let mut client = Client::connect(broker.address);
    create_topic(&mut client, "t", 1, &[&ONE_BATCH_A_SEGMENT[..], &[("cleanup.policy", "compact")]].concat());
    await_round(&mut client);
    let before = broker.memory("VmHWM");
    let headers = vec![RecordHeader { key: "".into(), value: None }; 500_000];
    let records = [
        keyed("replaced", zeroes(1)),
        keyed("large", zeroes(48 << 20)),
        Record { headers, timestamp: 2_000, ..keyed("headers", zeroes(1)) },
        keyed("replaced", zeroes(2)),
    ];
    append(&mut client, &records, Compression::Zstd);
    assert_eq!(list_offset(&mut client, "t", 0, 2_000).offset, 5);
    (0..2).for_each(|_| append(&mut client, &[keyed("round", zeroes(1))], Compression::None));
    eventually("the batch is rewritten", || read_all(&mut client, "t", 0).iter().all(|record| record.offset != 3));
    let grown = broker.memory("VmHWM").saturating_sub(before);
    assert!(grown < 20 << 20, "grew by {grown} bytes");
    assert_eq!(latest(&mut client).into_values().collect::<Vec<_>>(), [1, 48 << 20, 2, 1]);
}

#[test]
fn a_batch_kept_whole_never_brings_back_a_deleted_key() {
    // The first needs too large a block, and the second is itself larger than the pool.
    for codec in [Compression::Lz4, Compression::None] {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let broker = TestBroker::start(directory.path(), &[]);
        let mut client = broker.client();
        create_topic(&mut client, "t", 1, &[&ONE_BATCH_A_SEGMENT[..], &[("max.message.bytes", "3000000")]].concat());
        append(&mut client, &[keyed("large", zeroes(1))], Compression::None);
        let later = Record { timestamp: 2_000, ..keyed("large", zeroes(1300 << 10)) };
        append(&mut client, &[keyed("deleted", zeroes(1)), later], codec);
        append(&mut client, &[keyed("deleted", None)], Compression::None);
        broker.stop();
        let expected = BTreeMap::from([("large".into(), 1300 << 10), ("round".into(), 1)]);
        for budget in [SMALLEST_BUDGET.1, SMALLEST_BUDGET.1, "-1"] {
            let settings = [&FREQUENT_CLEANING[..], &[(SMALLEST_BUDGET.0, budget)]].concat();
            let broker = TestBroker::start(directory.path(), &settings);
            let mut client = broker.client();
            compact(&mut client);
            for _ in 0..3 {
                await_round(&mut client);
                assert_eq!(latest(&mut client), expected, "{codec:?} with a budget of {budget}");
            }
            let deleted = read_all(&mut client, "t", 0).into_iter().filter(|one| one.key == Some("deleted".into()));
            let found = list_offset(&mut client, "t", 0, 2_000).offset;
            assert_eq!((deleted.count(), found), if budget == "-1" { (0, 2) } else { (2, 1) }, "{codec:?}");
            broker.stop();
        }
    }
}
