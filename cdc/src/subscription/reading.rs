//! The subscription's consumer, and the search for the record before a chosen position.

use std::time::Duration;

use pillion_client::internal::positions;
use pillion_client::{
    Assignment, Client, ClientError, Consumer, ConsumerConfig, ConsumerLimits, IsolationLevel, Offset,
};
use tokio::time::Instant;

use super::batch::{HEADER_OVERHEAD_BYTES, record_hash};
use super::config::SubscriptionConfig;
use super::error::{Result, SubscriptionError};
use super::position::{Log, Position};

pub(super) const POLL_TIMEOUT: Duration = Duration::from_millis(250);
const BATCH_RECORDS_MAX: u64 = 1000;
const BATCH_BYTES: i32 = 256 << 10;
/// The numbers of offsets that are searched for a record, because markers and aborted records may precede a position.
const SEARCHED_OFFSETS: [i64; 2] = [4, 4096];
const SEARCH_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn consumer(config: &SubscriptionConfig, client: &Client) -> Consumer {
    let mut consumer = client.consumer(ConsumerConfig {
        fetch_max_bytes: BATCH_BYTES,
        max_partition_fetch_bytes: BATCH_BYTES,
        max_poll_records: BATCH_RECORDS_MAX.min(config.pending_max) as usize,
        isolation_level: IsolationLevel::ReadCommitted,
        ..ConsumerConfig::default()
    });
    let mut limits = ConsumerLimits::default();
    limits.poll_bytes = BATCH_BYTES as usize;
    limits.field_bytes = config.record_bytes_max;
    limits.decoder_bytes = config.record_bytes_max.max(2 << 20) * 5;
    limits.headers = Some(config.record_bytes_max / HEADER_OVERHEAD_BYTES);
    consumer.set_limits(limits);
    consumer
}

/// The positions at these offsets. Each has the hash of the preceding record, if there is one and it can be read, so
/// that a rewritten log is noticed even before the first delivery.
pub(super) async fn positions_at(
    config: &SubscriptionConfig,
    client: &Client,
    starts: &[(&Log, i64)],
) -> Result<Vec<Position>> {
    let mut all: Vec<_> = starts.iter().map(|(log, offset)| Position::at(log, *offset)).collect();
    let (mut consumer, deadline) = (consumer(config, client), Instant::now() + SEARCH_TIMEOUT);
    for distance in SEARCHED_OFFSETS {
        let open =
            all.iter_mut().zip(starts).filter(|(it, (log, offset))| it.last_hash.is_none() && *offset > log.start);
        let (mut open, assignments): (Vec<_>, Vec<_>) = open
            .map(|(position, (log, offset))| {
                let start = Offset::At(log.start.max(offset - distance));
                (position, Assignment { topic: log.topic.clone(), partition: log.partition, start })
            })
            .unzip();
        consumer.assign(assignments).await?;
        while open.iter().zip(positions(&consumer)).any(|(position, offset)| offset < Some(position.next_offset)) {
            if Instant::now() > deadline {
                return Err(SubscriptionError::Unavailable(
                    "the records before the new offsets cannot be fetched".to_owned(),
                ));
            }
            let mut note = |topic: &str, partition: i32, offset: i64, hash: Option<String>| {
                let position = open.iter_mut().find(|it| it.partition == partition && it.topic == topic)?;
                if offset < position.next_offset {
                    position.last_offset = if hash.is_some() { offset } else { position.next_offset - 1 };
                    position.last_hash = hash;
                }
                Some(position.next_offset).filter(|next| offset < *next)
            };
            match consumer.poll(POLL_TIMEOUT).await {
                // Reading must never start before a record that a reset has skipped as unreadable.
                Err(ClientError::Records { topic, partition, offset, .. }) => {
                    if let Some(next) = note(&topic, partition, offset, None) {
                        consumer.seek(&topic, partition, Offset::At(next))?;
                    }
                }
                polled => {
                    for record in polled? {
                        note(&record.topic, record.partition, record.offset, Some(record_hash(&record).to_string()));
                    }
                }
            }
        }
    }
    Ok(all)
}
