use std::time::Duration;

use pillion_client::{AbortCause, ErrorCode, ProduceError, TransactionError};

use super::of_produce;
use super::partition_counts::PartitionCounts;
use crate::publish::PublishError;

fn resume(counts: &mut PartitionCounts) -> PartitionCounts {
    let mut resumed = PartitionCounts::default();
    resumed.resume(&counts.headers());
    resumed
}

fn refused(code: ErrorCode) -> PublishError {
    of_produce(ProduceError::Broker { topic: "t".to_owned(), partition: 0, code, message: None })
}

#[test]
fn a_record_that_is_too_large_is_that_records_fault() {
    let error = of_produce(ProduceError::RecordTooLarge { bytes: 2, limit: 1 });
    assert!(matches!(error, PublishError::RecordRefused(_)));
    assert!(matches!(refused(ErrorCode::MessageTooLarge), PublishError::RecordRefused(_)));
}

#[test]
fn a_refused_batch_is_nobodys_to_skip() {
    assert!(matches!(refused(ErrorCode::InvalidRecord), PublishError::RecordRefused(_)));
    assert!(matches!(refused(ErrorCode::TopicAuthorizationFailed), PublishError::Refused(_)));
}

#[test]
fn everything_else_is_tried_again_with_a_new_producer() {
    for code in [ErrorCode::NotEnoughReplicas, ErrorCode::KafkaStorageError, ErrorCode::UnknownTopicOrPartition] {
        assert!(matches!(refused(code), PublishError::Unavailable(_)), "{code:?}");
    }
    let timeout = ProduceError::DeliveryTimeout { waited: Duration::ZERO, may_be_written: true, last: None };
    assert!(matches!(of_produce(timeout), PublishError::Unavailable(_)));
    let fatal = ProduceError::Fatal { topic: "t".to_owned(), partition: 0, code: ErrorCode::OutOfOrderSequenceNumber };
    assert!(matches!(of_produce(fatal), PublishError::Unavailable(_)));
}

#[test]
fn a_transaction_that_was_aborted_for_a_refusal_of_the_connector_is_not_tried_again() {
    let cause = ProduceError::Topic { topic: "t".to_owned(), code: ErrorCode::TopicAuthorizationFailed };
    let aborted = ProduceError::TransactionAborted { source: AbortCause::Record(cause).into() };
    assert!(matches!(of_produce(aborted), PublishError::Refused(_)));
}

#[test]
fn the_progress_record_has_the_counts_of_any_number_of_topics() {
    let mut counts = PartitionCounts::default();
    let topics = Vec::from_iter((1..=5000).map(|number| (format!("topic-{number}"), rand::random::<u128>(), number)));
    topics.iter().for_each(|(topic, id, count)| counts.set_count(topic, *id, *count));
    let resumed = resume(&mut counts);
    assert!(topics.iter().all(|(topic, id, count)| resumed.count(topic, *id) == Some(*count)));
    assert_eq!(resumed.count("other", 7), None);
}

#[test]
fn a_recreated_topic_has_no_count_and_a_changed_count_replaces_the_former() {
    let mut counts = PartitionCounts::default();
    (1..=200).for_each(|id| counts.set_count(&format!("topic-{id}"), id, 2));
    for id in [1, 200] {
        let topic = format!("topic-{id}");
        counts.set_count(&topic, id, 3);
        let resumed = resume(&mut counts);
        assert_eq!(
            [resumed.count(&topic, id), resumed.count(&topic, 1000), resumed.count("topic-2", 2)],
            [Some(3), None, Some(2)]
        );
    }
}

#[test]
fn the_last_commit_is_certain_only_if_no_later_one_can_have_succeeded() {
    let last = super::LastCommit::default();
    let headers = |name: &str| std::sync::Arc::from(vec![pillion_client::Header { key: name.into(), value: None }]);
    last.reset("progress", Some(("read".into(), headers("7"))));
    let [first, second, _third] = ["first", "second", "third"].map(|record| last.begin((record.into(), headers("7"))));
    first.settle(&Ok(()));
    assert_eq!(last.certain("progress"), None);
    second
        .settle(&Err(TransactionError::Aborted { transactional_id: String::new(), source: AbortCause::Caller.into() }));
    assert_eq!((last.certain("progress"), last.certain("other")), (Some(("first".into(), headers("7"))), None));
    last.begin(("unknown".into(), headers("7"))).settle(&Err(TransactionError::Closed));
    assert_eq!(last.certain("progress"), None);
}
