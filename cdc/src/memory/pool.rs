//! A number of bytes or turns that connectors and subscriptions borrow.
//!
//! A holder may be stuck for any time, for example on a schema registry or a locked table, and must not stop the others. When
//! the first waiter has waited for the timeout, the outstanding loans therefore no longer count, and the pool is full again.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// A window borrows in steps of this size, so that most records do not touch the pool.
const STEP_BYTES: u32 = 64 << 10;
/// A semaphore counts no more than this on every platform.
const SIZE_MAX: usize = 500 << 20;

pub(crate) struct Pool {
    free: Mutex<Arc<Semaphore>>,
    size: usize,
    /// Only the first waiter's timeout runs, so that the others do not all continue at the same moment.
    queue: tokio::sync::Mutex<()>,
    timeout: Duration,
}

/// A borrowed amount, which is returned when its last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Loan(Arc<OwnedSemaphorePermit>);

/// One connector's allowance for unacknowledged records. It grows while the pool has free bytes, and never waits for them.
pub(crate) struct Window {
    pool: Arc<Pool>,
    own_bytes: usize,
    steps: Vec<OwnedSemaphorePermit>,
}

impl Pool {
    pub(crate) fn new(size: usize, timeout: Duration) -> Arc<Self> {
        let size = size.min(SIZE_MAX);
        let free = Mutex::new(Arc::new(Semaphore::new(size)));
        Arc::new(Self { free, size, queue: tokio::sync::Mutex::new(()), timeout })
    }

    /// Waits for the amount, in the order of the requests. A request for more than the pool has takes all of it.
    pub(crate) async fn borrow(&self, amount: usize) -> Option<Loan> {
        let amount = amount.min(self.size) as u32;
        let _first = self.queue.lock().await;
        let permit = match timeout(self.timeout, self.free().acquire_many_owned(amount)).await {
            Ok(acquired) => acquired.ok(),
            Err(_) => self.refill(amount),
        };
        permit.map(Arc::new).map(Loan)
    }

    pub(crate) fn window(self: &Arc<Self>, own_bytes: usize) -> Window {
        Window { pool: Arc::clone(self), own_bytes, steps: Vec::new() }
    }

    fn free(&self) -> Arc<Semaphore> {
        Arc::clone(&self.free.lock())
    }

    /// Forgets the outstanding loans, and takes `amount` before anyone else can.
    fn refill(&self, amount: u32) -> Option<OwnedSemaphorePermit> {
        let seconds = self.timeout.as_secs();
        tracing::warn!(
            seconds,
            "a slow connector or subscription is holding shared memory, so the process may exceed its memory budget"
        );
        let free = Arc::new(Semaphore::new(self.size));
        let permit = Arc::clone(&free).try_acquire_many_owned(amount).ok();
        *self.free.lock() = free;
        permit
    }
}

impl Window {
    pub(crate) fn bytes(&self) -> usize {
        self.own_bytes + self.steps.len() * STEP_BYTES as usize
    }

    /// Becomes just larger than `used_bytes`, as far as the pool allows.
    pub(crate) fn fit(&mut self, used_bytes: usize) {
        let wanted = (used_bytes + 1).saturating_sub(self.own_bytes).div_ceil(STEP_BYTES as usize);
        self.steps.truncate(wanted);
        while self.steps.len() < wanted
            && let Ok(step) = self.pool.free().try_acquire_many_owned(STEP_BYTES)
        {
            self.steps.push(step);
        }
    }
}

impl PartialEq for Loan {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Loan {}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn a_stuck_holder_delays_the_others_once_and_they_still_take_turns() {
        let pool = Pool::new(1, TIMEOUT);
        let started = tokio::time::Instant::now();
        let _stuck = pool.borrow(1).await;
        let work_for_a_second = async || {
            let _turn = pool.borrow(1).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            started.elapsed().as_secs()
        };
        assert_eq!(tokio::join!(work_for_a_second(), work_for_a_second()), (11, 12));
    }

    #[test]
    fn one_window_may_take_the_whole_pool_and_another_keeps_its_own_bytes() {
        let pool = Pool::new(1 << 20, TIMEOUT);
        let mut first = pool.window(100);
        let mut second = pool.window(100);
        first.fit(5 << 20);
        second.fit(1000);
        assert_eq!(first.bytes(), (1 << 20) + 100);
        assert_eq!(second.bytes(), 100);
        first.fit(0);
        second.fit(1000);
        assert!(second.bytes() > 1000);
    }

    #[tokio::test]
    async fn a_row_that_exceeds_the_pool_gets_all_of_it_before_a_window_grows_again() {
        let pool = Pool::new(1 << 20, TIMEOUT);
        let mut window = pool.window(100);
        window.fit(1000);
        let mut row = Box::pin(pool.borrow(16 << 20));
        assert!((&mut row).now_or_never().is_none());
        window.fit(0);
        window.fit(1000);
        assert_eq!(window.bytes(), 100);
        assert!(row.now_or_never().flatten().is_some());
    }
}
