//! Memory accounting: an [`Account`] counts bytes against a limit, and a [`Charge`] holds some of them until it is dropped.
//!
//! Checking for room and charging are separate steps. Stored data is charged without a check, so it always loads, and
//! threads that check at the same time can exceed a limit by one request each.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The shortest time between two warnings of one kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A handle to a counter of bytes. The default has no limit and counts nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Account(Option<Arc<Balance>>);

#[derive(Debug)]
struct Balance {
    limit: usize,
    used: AtomicUsize,
    /// Notified when usage falls back to the limit.
    within_limit: Notify,
    /// The account that this one is a part of.
    whole: Option<Arc<Balance>>,
}

impl Balance {
    fn new(limit: usize, whole: Option<Arc<Self>>) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0), within_limit: Notify::new(), whole })
    }

    fn has_room(&self, bytes: usize, percent: usize) -> bool {
        self.used.load(Ordering::SeqCst) + bytes <= self.limit / 100 * percent
    }

    fn replace(&self, before: usize, bytes: usize) {
        if bytes > before {
            self.used.fetch_add(bytes - before, Ordering::SeqCst);
        } else if bytes < before {
            let used = self.used.fetch_sub(before - bytes, Ordering::SeqCst);
            if used > self.limit && used - (before - bytes) <= self.limit {
                self.within_limit.notify_waiters();
            }
        }
        if let Some(whole) = &self.whole {
            whole.replace(before, bytes);
        }
    }
}

impl Account {
    /// An account of `limit` bytes; `None` for no limit.
    pub(crate) fn new(limit: Option<usize>) -> Self {
        Self(limit.map(|limit| Balance::new(limit, None)))
    }

    /// An account for one kind of use. Its charges also count in this account, whose limit it shares.
    pub(crate) fn part(&self) -> Self {
        Self(self.0.as_ref().map(|whole| Balance::new(whole.limit, Some(Arc::clone(whole)))))
    }

    /// The bytes charged.
    pub(crate) fn used(&self) -> usize {
        self.0.as_ref().map_or(0, |balance| balance.used.load(Ordering::SeqCst))
    }

    /// Whether `bytes` more stay within `percent` of the limit. Zero bytes always fit.
    pub(crate) fn has_room(&self, bytes: usize, percent: usize) -> bool {
        bytes == 0
            || self.0.as_ref().is_none_or(|balance| balance.whole.as_ref().unwrap_or(balance).has_room(bytes, percent))
    }

    /// As [`Account::has_room`], without counting the other parts of the account.
    pub(crate) fn has_own_room(&self, bytes: usize, percent: usize) -> bool {
        self.0.as_ref().is_none_or(|balance| balance.has_room(bytes, percent))
    }

    /// Whether `bytes` more stay within the limit, without counting up to `percent` of it that `part` uses.
    pub(crate) fn has_room_beside(&self, bytes: usize, part: &Self, percent: usize) -> bool {
        let fits = |limit: usize| self.used() + bytes <= limit + part.used().min(limit / 100 * percent);
        bytes == 0 || self.0.as_ref().is_none_or(|balance| fits(balance.limit))
    }

    /// Whether more than the limit is charged.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.0.as_ref().is_some_and(|balance| self.used() > balance.limit)
    }

    /// Waits until no more than the limit is charged.
    pub(crate) async fn within_limit(&self) {
        let Some(balance) = &self.0 else { return };
        loop {
            let released = balance.within_limit.notified();
            if !self.is_exceeded() {
                return;
            }
            released.await;
        }
    }

    /// Charges `bytes`, whether or not they fit.
    pub(crate) fn charge(&self, bytes: usize) -> Charge {
        let mut charge = Charge { account: self.clone(), bytes: 0 };
        charge.set(bytes);
        charge
    }
}

/// Bytes charged to an account. The default belongs to no account.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    account: Account,
    bytes: usize,
}

impl Charge {
    /// Replaces the amount.
    pub(crate) fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if let Some(balance) = &self.account.0 {
            balance.replace(before, bytes);
        }
    }

    /// As [`Charge::set`], for an amount that is only worth computing if the account has a limit.
    pub(crate) fn set_with(&mut self, bytes: impl FnOnce() -> usize) {
        if self.account.0.is_some() {
            self.set(bytes());
        }
    }

    /// Increases the amount.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.set(self.bytes + bytes);
    }

    /// Decreases the amount.
    pub(crate) fn subtract(&mut self, bytes: usize) {
        self.set(self.bytes.saturating_sub(bytes));
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Limits how often one kind of refusal is logged.
#[derive(Debug, Default)]
pub(crate) struct WarningRate(Mutex<Option<Instant>>);

impl WarningRate {
    /// Whether to log a warning now.
    pub(crate) fn is_due(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_charge_counts_until_it_is_dropped_and_then_wakes_waiters() {
        let account = Account::new(Some(1_000));
        let mut charge = account.charge(600);
        assert!(account.has_room(400, 100) && !account.has_room(401, 100) && !account.has_room(1, 60));
        charge.add(600);
        assert!(account.is_exceeded() && account.has_room(0, 100));
        let (mut waiting, mut context) = (pin!(account.within_limit()), Context::from_waker(Waker::noop()));
        assert!(waiting.as_mut().poll(&mut context).is_pending());
        drop(charge);
        assert!(waiting.poll(&mut context).is_ready());
        assert_eq!(account.used(), 0);
    }

    #[test]
    fn a_repeated_warning_is_suppressed() {
        let rate = WarningRate::default();
        assert_eq!([rate.is_due(), rate.is_due()], [true, false]);
    }
}
