//! A subscription's consumer, within a memory bound for the whole process.
//!
//! Each subscription decodes and writes small batches by itself. For anything larger, they take turns. If the memory
//! budget has no room for one stored batch per subscription, they also take turns to fetch the large ones.

use std::time::Duration;

use pillion_client::{Client, ClientError, ConsumedRecord, Consumer, ConsumerConfig, ConsumerLimits, IsolationLevel};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::batch::HEADER_OVERHEAD_BYTES;
use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use crate::memory::{self, Loan};

const BATCH_BYTES_MAX: usize = 256 << 10;
const BATCH_RECORDS_MAX: u64 = 1000;
/// The memory that gzip needs.
const DECODER_BYTES_MIN: usize = 384 << 10;
const POLL_TIMEOUT: Duration = Duration::from_millis(250);
/// After this time, a turn ends even within a compressed batch, which must then be decoded again.
const TURN_DURATION: Duration = Duration::from_secs(1);
/// A turn to fetch ends after this time even if the broker has not responded.
const FETCH_TURN_DURATION_MAX: Duration = Duration::from_secs(30);
/// Polls are short during such a turn, so that it ends soon after the last record.
const FETCH_TURN_POLL_TIMEOUT: Duration = Duration::from_millis(10);

static TURN: Semaphore = Semaphore::const_new(1);

pub(super) struct Reader {
    pub(super) consumer: Consumer,
    record_bytes_max: usize,
    turn: Option<(SemaphorePermit<'static>, Instant)>,
    fetch_turn: Option<FetchTurn>,
}

struct FetchTurn {
    _turn: Option<Loan>,
    started: Instant,
    has_records: bool,
}

/// The size at which a fetch and a poll end.
pub(super) fn batch_bytes() -> usize {
    BATCH_BYTES_MAX.min(2 * memory::buffer_bytes())
}

impl Reader {
    pub(super) fn new(config: &SubscriptionConfig, client: &Client) -> Self {
        let consumer = client.consumer(ConsumerConfig {
            fetch_max_bytes: batch_bytes() as i32,
            max_partition_fetch_bytes: batch_bytes() as i32,
            max_poll_records: BATCH_RECORDS_MAX.min(config.pending_max) as usize,
            isolation_level: IsolationLevel::ReadCommitted,
            ..ConsumerConfig::default()
        });
        let mut reader = Self { consumer, record_bytes_max: config.record_bytes_max, turn: None, fetch_turn: None };
        reader.end_turn();
        reader.end_fetch_turn();
        reader
    }

    /// Waits briefly for records. Those of the previous poll must have been dropped.
    pub(super) async fn poll(&mut self) -> Result<Vec<ConsumedRecord>, ClientError> {
        if let Some((_, since)) = &self.turn
            && (!self.consumer.is_decompressing() || since.elapsed() > TURN_DURATION)
        {
            self.end_turn();
        }
        self.update_fetch_turn().await;
        if self.consumer.has_reached_soft_limits() {
            self.take_turn().await;
            self.consumer.set_limits(limits(self.record_bytes_max, self.record_bytes_max.max(2 << 20) * 5));
        }
        let timeout = match (&self.turn, &self.fetch_turn) {
            (Some(_), _) => Duration::ZERO,
            (None, Some(_)) => FETCH_TURN_POLL_TIMEOUT,
            (None, None) => POLL_TIMEOUT,
        };
        let records = self.consumer.poll(timeout).await?;
        if let Some(turn) = &mut self.fetch_turn {
            turn.has_records |= !records.is_empty();
        }
        Ok(records)
    }

    /// Ends a turn to fetch that has done its work, and waits for one if the consumer needs it.
    async fn update_fetch_turn(&mut self) {
        let Some(turns) = memory::fetch_turns() else { return };
        if let Some(turn) = &self.fetch_turn {
            let duration = if turn.has_records { TURN_DURATION } else { FETCH_TURN_DURATION_MAX };
            if turn.started.elapsed() > duration || !self.consumer.has_backlog() {
                self.end_fetch_turn();
            }
        }
        if self.consumer.needs_large_fetch() {
            // The holders of those turns may be waiting for this one.
            self.end_turn();
            let turn = turns.borrow(1).await;
            self.fetch_turn = Some(FetchTurn { _turn: turn, started: Instant::now(), has_records: false });
            self.consumer.allow_large_fetches(true);
        }
    }

    /// Frees the fetched batches, if subscriptions take turns for them.
    pub(super) fn end_fetch_turn(&mut self) {
        if memory::fetch_turns().is_some() {
            self.consumer.allow_large_fetches(false);
            self.fetch_turn = None;
        }
    }

    /// Waits until this subscription may use the memory for large batches, at least until its next poll.
    async fn take_turn(&mut self) {
        if self.turn.is_none() {
            self.turn = TURN.acquire().await.ok().map(|permit| (permit, Instant::now()));
        }
    }

    /// A batch is copied several times on its way, so a large one waits for its turn. A connection never shrinks its
    /// buffers, so such a batch also gets a temporary one.
    pub(super) async fn prepare_write<'a>(
        &mut self,
        config: &'a SubscriptionConfig,
        bytes: usize,
    ) -> Result<Option<Database<'a>>> {
        if bytes <= 2 * batch_bytes() {
            return Ok(None);
        }
        let temporary = self.outside_turn(Database::connect(config)).await?;
        self.take_turn().await;
        Ok(Some(temporary))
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
        self.consumer.set_soft_limits(limits(
            self.record_bytes_max.min(batch_bytes()),
            DECODER_BYTES_MIN.max(4 * batch_bytes()),
        ));
        self.turn = None;
    }
}

fn limits(record_bytes: usize, decoder_bytes: usize) -> ConsumerLimits {
    ConsumerLimits {
        poll_bytes: batch_bytes(),
        field_bytes: record_bytes,
        decoder_bytes,
        headers: Some(record_bytes / HEADER_OVERHEAD_BYTES),
    }
}
