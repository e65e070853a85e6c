//! A subscription's consumer, within a memory bound for the whole process.
//!
//! Each subscription decodes and writes small batches by itself. For anything larger, they take turns.

use std::time::Duration;

use pillion_client::internal::{has_reached_soft_limits, is_decompressing, set_soft_limits};
use pillion_client::{Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, ConsumerLimits, IsolationLevel};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::batch::HEADER_OVERHEAD_BYTES;
use super::config::SubscriptionConfig;

/// The size at which a fetch and a poll end.
pub(super) const BATCH_BYTES: usize = 256 << 10;
const BATCH_RECORDS_MAX: u64 = 1000;
const SMALL_DECODER_BYTES: usize = 1 << 20;
const POLL_TIMEOUT: Duration = Duration::from_millis(250);
/// After this time, a turn ends even within a compressed batch, which must then be decoded again.
const TURN_DURATION: Duration = Duration::from_secs(1);

static TURN: Semaphore = Semaphore::const_new(1);

pub(super) struct Reader {
    pub(super) consumer: Consumer,
    record_bytes_max: usize,
    turn: Option<(SemaphorePermit<'static>, Instant)>,
}

impl Reader {
    pub(super) fn new(config: &SubscriptionConfig, client: &Client) -> Self {
        let consumer = client.consumer(ConsumerConfig {
            fetch_max_bytes: BATCH_BYTES as i32,
            max_partition_fetch_bytes: BATCH_BYTES as i32,
            max_poll_records: BATCH_RECORDS_MAX.min(config.pending_max) as usize,
            isolation_level: IsolationLevel::ReadCommitted,
            ..ConsumerConfig::default()
        });
        let mut reader = Self { consumer, record_bytes_max: config.record_bytes_max, turn: None };
        reader.end_turn();
        reader
    }

    /// Waits briefly for records. Those of the previous poll must have been dropped.
    pub(super) async fn poll(&mut self) -> Result<Vec<ConsumedRecord>, ClientError> {
        if let Some((_, since)) = &self.turn
            && (!is_decompressing(&self.consumer) || since.elapsed() > TURN_DURATION)
        {
            self.end_turn();
        }
        if has_reached_soft_limits(&self.consumer) {
            self.take_turn().await;
            self.consumer.set_limits(limits(self.record_bytes_max, self.record_bytes_max.max(2 << 20) * 5));
        }
        self.consumer.poll(if self.turn.is_some() { Duration::ZERO } else { POLL_TIMEOUT }).await
    }

    /// Waits until this subscription may use the memory for large batches, at least until its next poll.
    pub(super) async fn take_turn(&mut self) {
        if self.turn.is_none() {
            self.turn = TURN.acquire().await.ok().map(|permit| (permit, Instant::now()));
        }
    }

    /// Runs a request that needs no turn. If the database is slow, the turn passes to the other subscriptions meanwhile.
    pub(super) async fn outside_turn<T>(&mut self, request: impl Future<Output = T>) -> T {
        let mut request = std::pin::pin!(request);
        if let Some((_, since)) = &self.turn {
            match tokio::time::timeout_at(*since + TURN_DURATION, &mut request).await {
                Ok(response) => return response,
                Err(_) => self.end_turn(),
            }
        }
        request.await
    }

    pub(super) fn end_turn(&mut self) {
        set_soft_limits(&mut self.consumer, limits(self.record_bytes_max.min(BATCH_BYTES), SMALL_DECODER_BYTES));
        self.turn = None;
    }
}

fn limits(record_bytes: usize, decoder_bytes: usize) -> ConsumerLimits {
    let mut limits = ConsumerLimits::default();
    limits.poll_bytes = BATCH_BYTES;
    limits.field_bytes = record_bytes;
    limits.decoder_bytes = decoder_bytes;
    limits.headers = Some(record_bytes / HEADER_OVERHEAD_BYTES);
    limits
}
