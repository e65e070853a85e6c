//! Finds what precedes a chosen position, so that a rewritten log is noticed even before the first delivery.

use std::time::Duration;

use pillion_client::{Assignment, Client, ClientError, Offset};
use tokio::time::Instant;

use super::batch::{batch_anchor, record_anchor};
use super::config::SubscriptionConfig;
use super::error::{Result, SubscriptionError};
use super::position::{Log, Position};
use super::reader::Reader;

/// The numbers of offsets that are searched for a record, because markers and aborted records may precede a position.
/// The last search settles for a batch.
const SEARCHED_OFFSETS: [i64; 3] = [4, 4096, 1];
const SEARCH_TIMEOUT: Duration = Duration::from_secs(120);

/// The positions at these offsets, each with the hash of the preceding record or batch.
pub(super) async fn positions_at(
    config: &SubscriptionConfig,
    client: &Client,
    starts: &[(&Log, i64)],
) -> Result<Vec<Position>> {
    let mut all: Vec<_> = starts.iter().map(|(log, offset)| Position::at(log, *offset)).collect();
    let (mut reader, deadline) = (Reader::new(config, client), Instant::now() + SEARCH_TIMEOUT);
    for distance in SEARCHED_OFFSETS {
        let open =
            all.iter_mut().zip(starts).filter(|(it, (log, offset))| it.last_hash.is_none() && *offset > log.start);
        let (mut open, assignments): (Vec<_>, Vec<_>) = open
            .map(|(position, (log, offset))| {
                let start = Offset::At(log.start.max(offset - distance));
                (position, Assignment { topic: log.topic.clone(), partition: log.partition, start })
            })
            .unzip();
        reader.consumer.assign(assignments).await?;
        while open
            .iter()
            .zip(reader.consumer.next_offsets())
            .any(|(position, offset)| offset < Some(position.next_offset))
        {
            if Instant::now() > deadline {
                return Err(SubscriptionError::Unavailable(
                    "the records before the new offsets cannot be fetched".to_owned(),
                ));
            }
            let polled = reader.poll().await;
            for (position, batch) in open.iter_mut().zip(reader.consumer.start_batches()).filter(|_| distance == 1) {
                position.last_hash =
                    position.last_hash.take().or(batch.filter(|it| it[0] < position.next_offset).map(batch_anchor));
            }
            let mut note = |topic: &str, partition: i32, offset: i64, hash: Option<String>| {
                let position = open.iter_mut().find(|it| it.partition == partition && it.topic == topic)?;
                if offset < position.next_offset && distance > 1 {
                    position.last_offset = if hash.is_some() { offset } else { position.next_offset - 1 };
                    position.last_hash = hash;
                }
                Some(position.next_offset).filter(|next| offset < *next)
            };
            match polled {
                // Reading must never start before a record that a reset has skipped as unreadable.
                Err(ClientError::Records { topic, partition, offset, .. }) => {
                    if let Some(next) = note(&topic, partition, offset, None) {
                        reader.consumer.seek(&topic, partition, Offset::At(next))?;
                    }
                }
                polled => {
                    for record in polled? {
                        note(&record.topic, record.partition, record.offset, Some(record_anchor(&record)));
                    }
                }
            }
        }
    }
    Ok(all)
}
