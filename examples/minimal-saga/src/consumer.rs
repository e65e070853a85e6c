//! A Kafka consumer that applies each event exactly once.
//!
//! Kafka delivers a record at least once: after a crash, everything since the last committed offset arrives again. The
//! consumer therefore stores each event's ID in the inbox table, in the same transaction as the event's effects, and
//! skips the IDs that are already there.

use anyhow::{Context, Result};
use deadpool_postgres::Pool;
use pillion_outbox::inbox;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::consumer::{CommitMode, Consumer, StreamConsumer};
use rdkafka::message::{BorrowedMessage, Headers};
use rdkafka::{ClientConfig, Message};
use tokio_postgres::Transaction;
use tracing::{Instrument, info, info_span, warn};
use uuid::Uuid;

use crate::event::Event;
use crate::telemetry;

/// Calls `handle` for each event in `topic`, inside a database transaction.
///
/// Returns only on an error. The failed event's offset is not committed, so a restart of the service retries it.
pub async fn run(
    group: &str,
    topic: &str,
    pool: &Pool,
    handle: impl AsyncFn(&Transaction<'_>, Event) -> Result<()>,
) -> Result<()> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", std::env::var("KAFKA_BOOTSTRAP_SERVERS").unwrap_or("127.0.0.1:9092".into()));

    // Create the topic if it is missing, with the broker's defaults (-1). A consumer is slow to notice a new topic.
    let new_topic = NewTopic::new(topic, -1, TopicReplication::Fixed(-1));
    let admin: AdminClient<_> = config.create()?;
    admin.create_topics([&new_topic], &AdminOptions::new()).await.context("cannot reach KAFKA_BOOTSTRAP_SERVERS")?;

    let consumer: StreamConsumer = config
        .set("group.id", group)
        .set("isolation.level", "read_committed") // pillion publishes in Kafka transactions.
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .create()?;
    consumer.subscribe(&[topic])?;

    loop {
        let record = match consumer.recv().await {
            Ok(record) => record,
            // The client reconnects by itself.
            Err(error) => {
                warn!("{error}");
                continue;
            }
        };
        let span = info_span!("process", otel.name = format!("process {topic}"), otel.kind = "consumer");
        telemetry::continue_trace(&span, |name| header(&record, name));
        process(&record, pool, &handle).instrument(span).await?;

        // Commit the offset last. A crash before this line redelivers the event, and never loses it.
        consumer.commit_message(&record, CommitMode::Async)?;
    }
}

async fn process(
    record: &BorrowedMessage<'_>,
    pool: &Pool,
    handle: impl AsyncFn(&Transaction<'_>, Event) -> Result<()>,
) -> Result<()> {
    let (id, event) = match decode(record) {
        Ok(decoded) => decoded,
        // A retry cannot fix this record, and would block all records after it.
        Err(error) => {
            warn!("skipped the invalid record at offset {}: {error}", record.offset());
            return Ok(());
        }
    };
    let mut client = pool.get().await?;
    let transaction = client.transaction().await?;
    if inbox::once(&transaction, id).await? {
        handle(&transaction, event).await?;
    } else {
        info!("skipped the duplicate event {id}");
    }
    Ok(transaction.commit().await?)
}

fn decode(record: &BorrowedMessage<'_>) -> Result<(Uuid, Event)> {
    let id = header(record, "id").context("the `id` header is missing")?.parse()?;
    Ok((id, serde_json::from_slice(record.payload().unwrap_or_default())?))
}

fn header<'a>(record: &'a BorrowedMessage<'_>, name: &str) -> Option<&'a str> {
    let header = record.headers()?.iter().find(|header| header.key == name)?;
    str::from_utf8(header.value?).ok()
}
