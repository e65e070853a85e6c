//! Counting records among transaction markers, aborted records and open transactions.

use std::ops::Range;

use pillion_client::IsolationLevel::{ReadCommitted, ReadUncommitted};
use pillion_client::{Client, Offset, ProducerConfig, Transaction, TransactionalConfig, TransactionalProducer};

use crate::cluster::{Cluster, PATIENCE, new_topic, record, unique};

const MEMORY_BYTES: usize = 1 << 20;

async fn producer(client: &Client) -> TransactionalProducer {
    client.transactional_producer(TransactionalConfig::new(unique("id"))).await.unwrap()
}

/// Begins a transaction and writes `count` records of `bytes` each.
async fn write(producer: &TransactionalProducer, place: (&str, i32), count: usize, bytes: usize) -> Transaction {
    let transaction = producer.begin().await.unwrap();
    let mut deliveries = Vec::new();
    for _ in 0..count {
        deliveries.push(transaction.send(record(place.0, place.1, "x".repeat(bytes))).await.unwrap());
    }
    for delivery in deliveries {
        delivery.await.unwrap();
    }
    transaction
}

/// Waits until the markers are written, which Kafka does after it has acknowledged a commit.
async fn until_stable(client: &Client, topic: &str, ends: &[i64]) {
    let admin = client.admin();
    let is_at =
        |listed: Vec<pillion_client::ListedOffset>| listed.iter().map(|one| one.offset.unwrap()).eq(ends.to_vec());
    let waiting = async { while !is_at(admin.list_stable_offsets(topic).await.unwrap()) {} };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markers_and_aborted_records_are_not_counted() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = new_topic(&client, "counted", 3).await;
    let producer = producer(&client).await;
    // Partition 0: records 0-2, marker, record 4, marker, aborted 6-505, marker. Partition 1: record, marker.
    write(&producer, (&topic, 0), 3, 1).await.commit().await.unwrap();
    write(&producer, (&topic, 0), 1, 1).await.commit().await.unwrap();
    write(&producer, (&topic, 0), 500, 2_000).await.abort().await.unwrap();
    write(&producer, (&topic, 1), 1, 1).await.commit().await.unwrap();
    until_stable(&client, &topic, &[507, 2, 0]).await;
    let counter = client.record_counter(MEMORY_BYTES);

    let count = counter.count_topic(&topic).await.unwrap();
    assert_eq!((count.records, count.is_exact), (5, true));
    assert_eq!(counter.caught_up(&topic, &[(0, 5..507), (1, 1..2), (2, 0..0)]).await.unwrap(), [0, 1, 2]);
    assert_eq!(counter.caught_up(&topic, &[(0, 3..507), (1, 0..2)]).await.unwrap(), [0; 0]);
    assert_eq!(counter.caught_up(&topic, &[(0, 2..4), (1, 1..2)]).await.unwrap(), [1]);
    for (count, isolation, offset) in [
        (0, ReadCommitted, 507),
        (1, ReadCommitted, 4),
        (2, ReadCommitted, 2),
        (4, ReadCommitted, 0),
        (9, ReadCommitted, 0),
        (1, ReadUncommitted, 505),
        (502, ReadUncommitted, 2),
    ] {
        let start = counter.tail_start(&topic, 0, 0..507, count, isolation).await.unwrap();
        assert_eq!((start.offset, start.is_exact), (offset, true), "{count} {isolation:?}");
    }

    let limited = client.record_counter(MEMORY_BYTES).with_fetches_max(1);
    let start = limited.tail_start(&topic, 0, 0..507, 1, ReadCommitted).await.unwrap();
    assert!(!start.is_exact, "{start:?}");
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_is_lag_but_is_not_counted() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = new_topic(&client, "open", 1).await;
    let producer = producer(&client).await;
    write(&producer, (&topic, 0), 1, 1).await.commit().await.unwrap();
    let _open = write(&producer, (&topic, 0), 2, 1).await;
    until_stable(&client, &topic, &[2]).await;
    let counter = client.record_counter(MEMORY_BYTES);
    assert_eq!(counter.caught_up(&topic, &[(0, 1..4)]).await.unwrap(), [0; 0]);
    assert_eq!(counter.count_topic(&topic).await.unwrap().records, 1);
    let found = counter.offsets(&topic, 0, 0..4, ReadCommitted).await.unwrap();
    assert_eq!((found.runs.as_slice(), found.next_offset), (&[Range { start: 0, end: 1 }][..], 2));
    assert!(found.contains(0) && !found.contains(1));
    client.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_exceeds_the_memory_is_counted_by_its_header() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let topic = new_topic(&client, "large", 1).await;
    let producer = client.producer(ProducerConfig::default());
    for _ in 0..3 {
        producer.send(record(&topic, 0, "x".repeat(100_000))).await.unwrap().await.unwrap();
    }
    assert_eq!(client.admin().list_offsets(&topic, Offset::Latest).await.unwrap()[0].offset, Some(3));
    let counter = client.record_counter(16 << 10);
    assert_eq!(counter.count_topic(&topic).await.unwrap().records, 3);
    assert_eq!(counter.tail_start(&topic, 0, 0..3, 2, ReadCommitted).await.unwrap().offset, 1);
    assert_eq!(counter.caught_up(&topic, &[(0, 2..3)]).await.unwrap(), [0; 0]);
    client.shutdown().await;
}
