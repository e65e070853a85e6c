//! Takes the transactional id, also from a coordinator that has forgotten epochs which a partition has stored.
//!
//! That is the state of a data directory that was copied while its broker was running. The partition then rejects every
//! new producer. The protocol cannot set an epoch, but each InitProducerId raises it by one.

use std::error::Error;

use pillion_client::{Client, ErrorCode, ProduceError, TransactionalProducer};

use super::errors::of_transaction;
use super::{KafkaCluster, inspection};
use crate::progress::{RESTORE_GUIDE, SourceName, repair_advice};
use crate::publish::PublishError;

/// The partition that has rejected the producer's epoch, if that caused `error`.
pub(super) fn rejecting_partition(error: &PublishError) -> Option<(String, i32)> {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    causes.find_map(|cause| match cause.downcast_ref()? {
        ProduceError::Broker { topic, partition, code: ErrorCode::InvalidProducerEpoch, .. } => {
            Some((topic.clone(), *partition))
        }
        _ => None,
    })
}

/// Fences the previous producer of `source`.
pub(super) async fn take_id(
    cluster: &KafkaCluster,
    client: &Client,
    source: &SourceName,
) -> Result<TransactionalProducer, PublishError> {
    // The id does not depend on the topic's prefix, so a connector that still runs with the old one is fenced too.
    let config = cluster.transactional_config(source.transactional_id());
    let mut producer = client.transactional_producer(config.clone()).await.map_err(of_transaction)?;
    let Some((topic, partition)) = cluster.rejecting_partition.lock().take() else { return Ok(producer) };
    // If the previous producer was only fenced, the new one is ahead of the partition.
    let lag = tokio::time::timeout(inspection::TIMEOUT, producer.epoch_lag(&topic, partition)).await;
    let Ok(Some(lag)) = lag else { return Ok(producer) };
    let cause = format!(
        "partition {topic}-{partition} has a later producer epoch than the transaction coordinator. The broker was probably restored from a copy that was taken while it was running, so its topics may lack or repeat events"
    );
    let repair = repair_advice(cluster.connector.capture.is_enabled());
    if !cluster.connector.adopt_slot {
        let fix = format!("Start once with --adopt-slot (adopt.slot=true), then {repair}. See {RESTORE_GUIDE}");
        return Err(PublishError::Refused(format!("{cause}. {fix}").into()));
    }
    tracing::warn!(epochs = lag, "{cause}. Raising the epoch (adopt.slot=true); afterwards, {repair}");
    for _ in 0..=lag {
        producer = client.transactional_producer(config.clone()).await.map_err(of_transaction)?;
    }
    Ok(producer)
}
