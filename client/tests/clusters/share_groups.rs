//! Members of share groups, and the administration of those groups.

use std::time::Duration;

use pillion_client::{
    Acknowledgement, AcquiredRecord, Client, ConfigChange, ConfigOperation, ConsumerConfig, ErrorCode, ShareConsumer,
    TopicPartition, TransactionalConfig,
};

use crate::cluster::{Cluster, PATIENCE, new_topic, record, unique, value};
use crate::groups::produce;

/// The name of a new group that starts at the earliest offset and has further `settings`.
async fn new_group(client: &Client, settings: &[(&str, &str)]) -> String {
    let group = unique("share");
    let settings = [&[("share.auto.offset.reset", "earliest")], settings].concat();
    let change = |&(name, value): &(&str, &str)| ConfigChange {
        name: name.to_owned(),
        operation: ConfigOperation::Set(value.to_owned()),
    };
    client.admin().alter_group_settings(&group, settings.iter().map(change).collect()).await.unwrap();
    // Kafka's brokers apply a change shortly after they confirm it.
    let applied = async {
        while client.admin().group_settings(&group).await.unwrap().iter().filter(|one| one.is_set).count()
            < settings.len()
        {}
    };
    tokio::time::timeout(PATIENCE, applied).await.expect("the settings are applied");
    group
}

fn join(client: &Client, group: &str, topic: &str) -> ShareConsumer {
    client.share_consumer(group, vec![topic.to_owned()], ConsumerConfig::default()).unwrap()
}

/// Acquires exactly `count` records.
async fn acquire(consumer: &mut ShareConsumer, count: usize) -> Vec<AcquiredRecord> {
    let mut records = Vec::new();
    while records.len() < count {
        consumer.set_max_records(count - records.len());
        let polled = consumer.poll(PATIENCE).await.unwrap();
        assert!(!polled.is_empty(), "only {records:?} arrived");
        records.extend(polled);
    }
    records
}

/// Accepts records until none is available. Returns their values with their delivery counts, in order of the values.
async fn drain(mut consumer: ShareConsumer) -> Vec<(String, i16)> {
    let mut accepted = Vec::new();
    let draining = async {
        while !consumer.is_idle() {
            for acquired in consumer.poll(Duration::from_millis(50)).await.unwrap() {
                consumer.acknowledge(&acquired, Acknowledgement::Accept);
                accepted.push((value(&acquired.record), acquired.delivery_count));
            }
        }
    };
    tokio::time::timeout(PATIENCE, draining).await.expect("the group runs out of records");
    consumer.close().await.unwrap();
    accepted.sort();
    accepted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_share_a_partition_and_unfinished_records_are_delivered_again() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (topic, group) = (new_topic(&client, "share-outcomes", 1).await, new_group(&client, &[]).await);
    produce(&client, &topic, 1, 0..7).await;
    let (mut first, mut second) = (join(&client, &group, &topic), join(&client, &group, &topic));
    let held = acquire(&mut first, 4).await;
    let others = acquire(&mut second, 2).await;
    assert_eq!(held.iter().chain(&others).map(|one| one.record.offset).collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5]);
    let described = client.admin().describe_group(&group).await.unwrap();
    assert_eq!((described.kind(), described.members.len()), ("share", 2));

    // The fourth record is not acknowledged at all.
    for (acquired, outcome) in
        held.iter().zip([Acknowledgement::Accept, Acknowledgement::Release, Acknowledgement::Reject])
    {
        first.acknowledge(acquired, outcome);
    }
    first.commit().await.unwrap();
    others.iter().for_each(|acquired| second.acknowledge(acquired, Acknowledgement::Accept));
    second.close().await.unwrap();
    first.acknowledge(&held[2], Acknowledgement::Accept);
    assert_eq!(first.close().await.unwrap_err().error_code(), Some(ErrorCode::InvalidRecordState));

    let offsets = client.admin().share_group_offsets(&group).await.unwrap();
    assert_eq!(offsets.iter().map(|one| one.lag).collect::<Vec<_>>(), [Some(3)]);
    let expected = [("1", 2), ("3", 2), ("6", 1)].map(|(value, count)| (value.to_owned(), count));
    assert_eq!(drain(join(&client, &group, &topic)).await, expected);
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markers_and_aborted_records_are_skipped_and_leave_no_lag() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = new_topic(&client, "share-transactions", 1).await;
    let group = new_group(&client, &[("share.isolation.level", "read_committed")]).await;
    let producer = client.transactional_producer(TransactionalConfig::new(unique("id"))).await.unwrap();
    for name in ["first", "aborted", "last"] {
        let transaction = producer.begin().await.unwrap();
        transaction.send(record(&topic, 0, name)).await.unwrap().await.unwrap();
        if name == "aborted" {
            transaction.abort().await.unwrap();
        } else {
            transaction.commit().await.unwrap();
        }
    }
    assert_eq!(drain(join(&client, &group, &topic)).await, [("first".to_owned(), 1), ("last".to_owned(), 1)]);
    let offsets = client.admin().share_group_offsets(&group).await.unwrap();
    assert_eq!(offsets.iter().map(|one| one.lag).collect::<Vec<_>>(), [Some(0)]);
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_offsets_are_changed_only_without_members() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let (admin, topic, group) = (client.admin(), new_topic(&client, "share-offsets", 2).await, unique("share"));
    produce(&client, &topic, 2, 0..3).await;
    let offsets = [(TopicPartition::new(&*topic, 0), 1), (TopicPartition::new(&*topic, 1), 3)];
    admin.alter_share_group_offsets(&group, &offsets).await.unwrap();
    let described = admin.share_group_offsets(&group).await.unwrap();
    assert_eq!(described.iter().map(|one| one.start_offset).collect::<Vec<_>>(), [Some(1), Some(3)]);

    let mut member = join(&client, &group, &topic);
    assert_eq!(value(&acquire(&mut member, 1).await[0].record), "1");
    let error = admin.alter_share_group_offsets(&group, &offsets).await.unwrap_err();
    assert_eq!(error.error_code(), Some(ErrorCode::NonEmptyGroup), "{error}");
    member.close().await.unwrap();

    admin.delete_share_group_offsets(&group, vec![topic]).await.unwrap();
    assert_eq!(admin.share_group_offsets(&group).await.unwrap(), []);
    admin.delete_groups(vec![group.clone()]).await.unwrap().remove(0).result.unwrap();
    assert_eq!(admin.describe_group(&group).await.unwrap_err().error_code(), Some(ErrorCode::GroupIdNotFound));
    client.shutdown().await;
}
