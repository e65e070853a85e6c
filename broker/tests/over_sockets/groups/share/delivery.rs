//! Which records a share fetch gets, when it wakes, and which requests are refused.

use pillion_wire::ErrorCode;
use pillion_wire::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use pillion_wire::messages::{
    DeleteRecordsRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest,
    ShareFetchRequest,
};
use pillion_wire::records::{BatchProducer, Compression, Record};

use super::consumer::{ACCEPT, Consumer, RELEASE, RENEW, Range, SETTINGS, TOPIC, acquired, configure, progress, queue};
use crate::support::{
    TestBroker, batch, batch_of, create_topic, delete_topic, eventually, produce, produce_request, produce_with,
    read_all, record,
};

#[test]
fn a_waiting_fetch_wakes_for_new_released_abandoned_and_expired_records() {
    let broker = TestBroker::fresh(&SETTINGS);
    let (mut client, topic_id) = queue(&broker, &[]);
    let [mut first, mut second, mut third] = ["a", "b", "c"].map(|id| Consumer::join(&broker, id, topic_id));
    assert_eq!(first.poll(), []);
    first.begin_fetch();
    produce(&mut client, TOPIC, 0, batch(&["x", "y"]));
    assert_eq!(first.end_fetch(), [(0, 1), (1, 1)]);
    second.begin_fetch();
    assert_eq!(first.acknowledge(&[(0, 1, &[RELEASE, RENEW])]), 0);
    assert_eq!(second.end_fetch(), [(0, 2)]);
    configure(&mut client, &[("share.record.lock.duration.ms", "1000")]);
    third.begin_fetch();
    drop(first);
    assert_eq!(third.end_fetch(), [(1, 2)]);
    assert_eq!(second.fetch(), [(1, 3)]);
    assert_eq!(third.acknowledge(&[(1, 1, &[ACCEPT])]), ErrorCode::InvalidRecordState.code());
}

#[test]
fn a_fetch_at_the_in_flight_limit_wakes_when_the_oldest_record_is_accepted() {
    let broker = TestBroker::fresh(&SETTINGS);
    let large = "x".repeat(1_000);
    let (mut client, topic_id) = queue(&broker, &[large.as_str(); 100]);
    configure(&mut client, &[("share.partition.max.record.locks", "100")]);
    produce(&mut client, TOPIC, 0, batch(&["next"]));
    let [mut first, mut second] = ["a", "b"].map(|id| Consumer::join(&broker, id, topic_id));
    assert_eq!(first.fetch().len(), 100);
    assert_eq!(first.acknowledge(&[(1, 99, &[ACCEPT])]), 0);
    assert_eq!((second.poll(), progress(&mut client)), (vec![], vec![(0, 2)]));
    second.begin_fetch();
    assert_eq!(first.acknowledge(&[(0, 0, &[ACCEPT])]), 0);
    assert_eq!(second.end_fetch(), [(100, 1)]);
}

#[test]
fn a_fetch_honours_its_record_limit_batch_size_and_sizes() {
    let broker = TestBroker::fresh(&SETTINGS);
    let (mut client, topic_id) = queue(&broker, &["a", "b"]);
    (0..4).for_each(|_| drop(produce(&mut client, TOPIC, 0, batch(&["a", "b"]))));
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    let request = ShareFetchRequest { max_records: 1, share_acquire_mode: 1, ..consumer.fetch_request(&[]) };
    assert_eq!(acquired(&consumer.client.call(&request, 2)), [(0, 1)]);
    let request = ShareFetchRequest { max_bytes: 1, ..consumer.fetch_request(&[(0, 0, &[ACCEPT])]) };
    assert_eq!(acquired(&consumer.client.call(&request, 1)), [(1, 1)]);
    let request = ShareFetchRequest { max_records: 5, batch_size: 3, ..consumer.fetch_request(&[]) };
    let response = consumer.client.call(&request, 2);
    let ranges =
        response.responses[0].partitions[0].acquired_records.iter().map(|one| (one.first_offset, one.last_offset));
    assert_eq!(ranges.collect::<Vec<_>>(), [(2, 5), (6, 7)]);
    let request = ShareFetchRequest { min_bytes: 1_000, ..consumer.fetch_request(&[]) };
    consumer.client.send(&request, 2);
    produce(&mut client, TOPIC, 0, batch(&[&"x".repeat(1_000)]));
    assert_eq!(consumer.end_fetch(), [(8, 1), (9, 1), (10, 1)]);
}

#[test]
fn bad_acknowledgements_change_nothing() {
    let broker = TestBroker::fresh(&SETTINGS);
    let (mut client, topic_id) = queue(&broker, &["a", "b", "c", "d"]);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    consumer.fetch();
    assert_eq!(consumer.acknowledge(&[(3, 3, &[ACCEPT])]), 0);
    let cases: [(Range<'_>, ErrorCode); 8] = [
        ((2, 1, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((0, 2, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((2, 2, &[]), ErrorCode::InvalidRequest),
        ((2, 2, &[ACCEPT, ACCEPT]), ErrorCode::InvalidRequest),
        ((2, 2, &[5]), ErrorCode::InvalidRequest),
        ((2, i64::MAX, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((1, 2, &[ACCEPT]), ErrorCode::InvalidRecordState),
        ((2, 3, &[ACCEPT]), ErrorCode::InvalidRecordState),
    ];
    for (range, error) in cases {
        assert_eq!(consumer.acknowledge(&[(0, 1, &[ACCEPT]), range]), error.code(), "{range:?}");
    }
    assert_eq!(progress(&mut client), [(0, 3)]);
}

#[test]
fn sessions_are_ordered_and_limited() {
    let broker = TestBroker::fresh(&[&SETTINGS[..], &[("group.share.max.share.sessions", "1")]].concat());
    let (_, topic_id) = queue(&broker, &["a"]);
    let [mut first, mut second] = ["a", "b"].map(|id| Consumer::join(&broker, id, topic_id));
    let fetch_at = |consumer: &mut Consumer, epoch, ranges: &[Range<'_>]| {
        consumer.epoch = epoch;
        let request = consumer.fetch_request(ranges);
        consumer.client.call(&request, 2).error_code
    };
    assert_eq!(first.acknowledge(&[]), ErrorCode::InvalidShareSessionEpoch.code());
    assert_eq!(fetch_at(&mut first, 1, &[]), ErrorCode::ShareSessionNotFound.code());
    assert_eq!(fetch_at(&mut first, 0, &[(0, 0, &[ACCEPT])]), ErrorCode::InvalidRequest.code());
    assert_eq!(fetch_at(&mut first, 0, &[]), 0);
    assert_eq!(fetch_at(&mut first, 2, &[]), ErrorCode::InvalidShareSessionEpoch.code());
    assert_eq!(fetch_at(&mut second, 0, &[]), ErrorCode::ShareSessionLimitReached.code());
    assert_eq!(fetch_at(&mut first, -1, &[]), 0);
    second.epoch = 0;
    assert_eq!(second.fetch(), [(0, 2)]);
}

#[test]
fn read_committed_skips_aborted_records_and_markers() {
    let broker = TestBroker::fresh(&SETTINGS);
    let (mut client, topic_id) = queue(&broker, &[]);
    configure(&mut client, &[("share.isolation.level", "read_committed")]);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    client.call(&FindCoordinatorRequest { key: "t".into(), key_type: 1, ..Default::default() }, 3);
    let request = InitProducerIdRequest {
        transactional_id: Some("t".into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let init = client.call(&request, 5);
    let (id, mut epoch) = (init.producer_id, init.producer_epoch);
    for committed in [false, true] {
        let producer = BatchProducer { id, epoch, base_sequence: 0, transactional: true };
        let request = produce_request(TOPIC, 0, batch_of(&[record("x", 1_000)], Compression::None, Some(producer)));
        assert_eq!(
            produce_with(&mut client, &ProduceRequest { transactional_id: Some("t".into()), ..request }, 12).error_code,
            0
        );
        assert_eq!(consumer.poll(), []);
        let end = EndTxnRequest { transactional_id: "t".into(), producer_id: id, producer_epoch: epoch, committed };
        epoch = client.call(&end, 5).producer_epoch;
    }
    assert_eq!(consumer.fetch(), [(2, 1)]);
    assert_eq!(consumer.acknowledge(&[(2, 2, &[ACCEPT])]), 0);
    assert_eq!(progress(&mut client)[0].1, 0);
}

#[test]
fn a_new_group_starts_where_its_offset_reset_says() {
    for (reset, first) in [("latest", 2), ("by_duration:P1D", 1), ("earliest", 0)] {
        let broker = TestBroker::fresh(&SETTINGS);
        let (mut client, topic_id) = queue(&broker, &["from 1970"]);
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        produce(&mut client, TOPIC, 0, batch_of(&[record("recent", now)], Compression::None, None));
        configure(&mut client, &[("share.auto.offset.reset", reset)]);
        let acquired = Consumer::join(&broker, "a", topic_id).poll();
        assert_eq!(acquired.first().map(|(offset, _)| *offset), (first < 2).then_some(first));
        assert_eq!(progress(&mut client), [(first, 2 - first)]);
    }
}

#[test]
fn deleted_records_are_skipped_and_a_recreated_topic_starts_again() {
    let broker = TestBroker::fresh(&SETTINGS);
    let (mut client, topic_id) = queue(&broker, &[]);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    consumer.poll();
    produce(&mut client, TOPIC, 0, batch(&["a", "b", "c"]));
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
    client.call(
        &DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }],
            timeout_ms: 1_000,
        },
        2,
    );
    assert_eq!(consumer.fetch(), [(2, 1)]);
    consumer.begin_fetch();
    delete_topic(&mut client, TOPIC);
    let response = consumer.client.receive::<ShareFetchRequest>(2);
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::UnknownTopicId.code());
    let topic_id = create_topic(&mut client, TOPIC, 1, &[]);
    produce(&mut client, TOPIC, 0, batch(&["new"]));
    assert_eq!(Consumer::join(&broker, "b", topic_id).fetch(), [(0, 1)]);
    assert_eq!(progress(&mut client), [(0, 1)]);
}

#[test]
fn offsets_that_compaction_removed_are_skipped() {
    let broker = TestBroker::fresh(&[&SETTINGS[..], &[("log.cleaner.backoff.ms", "20")]].concat());
    let mut client = broker.client();
    let compacted = [("segment.bytes", "14"), ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")];
    let topic_id = create_topic(&mut client, TOPIC, 1, &compacted);
    configure(&mut client, &[("share.auto.offset.reset", "earliest")]);
    for key in ["kept", "replaced", "replaced", "replaced", "last"] {
        let record = Record { key: Some(key.into()), ..record("x", 1_000) };
        produce(&mut client, TOPIC, 0, batch_of(&[record], Compression::None, None));
    }
    eventually("compaction", || read_all(&mut client, TOPIC, 0).len() == 3);
    let (mut consumer, mut offsets) = (Consumer::join(&broker, "a", topic_id), Vec::new());
    while offsets.len() < 3 {
        offsets.extend(consumer.fetch().into_iter().map(|(offset, _)| offset));
    }
    assert_eq!(offsets, [0, 3, 4]);
    assert_eq!(consumer.acknowledge(&[(0, 0, &[ACCEPT]), (3, 4, &[ACCEPT])]), 0);
    assert_eq!(progress(&mut client), [(5, 0)]);
}

#[test]
fn removing_a_backoff_releases_the_delayed_records() {
    let broker = TestBroker::fresh(&SETTINGS);
    let (mut client, topic_id) = queue(&broker, &["a"]);
    configure(&mut client, &[("share.redelivery.backoff.ms", "3600000")]);
    let mut consumer = Consumer::join(&broker, "a", topic_id);
    assert_eq!(consumer.fetch(), [(0, 1)]);
    assert_eq!((consumer.acknowledge(&[(0, 0, &[RELEASE])]), consumer.poll()), (0, vec![]));
    configure(&mut client, &[("share.redelivery.backoff.ms", "0")]);
    assert_eq!(consumer.poll(), [(0, 2)]);
}
