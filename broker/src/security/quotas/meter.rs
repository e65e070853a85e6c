//! Charges one request to the quotas of its client.
//!
//! `request_percentage` counts only the time that a handler runs on the event loop.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::buckets::Limit;
use super::{QuotaKind, Quotas};

/// The quotas that apply to one request.
#[derive(Debug)]
pub(crate) struct Meter {
    pub(super) quotas: Arc<Quotas>,
    /// `request_percentage`.
    pub(super) time: Option<Limit>,
    /// The quota that is specific to the request's API.
    pub(super) usage: Option<(QuotaKind, Limit)>,
}

impl Meter {
    /// Charges the time that a thread spent on the request.
    pub(crate) fn record_time(&self, time: Duration) -> Duration {
        let (percent_seconds, delay_max) = (time.as_secs_f64() * 100.0, Some(self.quotas.window));
        let add = |limit| self.quotas.buckets.lock().add(limit, percent_seconds, delay_max, Instant::now());
        self.time.map_or(Duration::ZERO, add)
    }

    /// Charges bytes or partitions if the request has a quota of this kind, and returns that quota's delay.
    pub(crate) fn record(&self, kind: QuotaKind, amount: usize) -> Duration {
        let add = |limit| self.quotas.buckets.lock().add(limit, amount as f64, None, Instant::now());
        self.limit(kind).map_or(Duration::ZERO, add)
    }

    /// The amount that the quota of this kind allows at once.
    pub(crate) fn burst(&self, kind: QuotaKind) -> Option<usize> {
        self.limit(kind).map(|limit| self.quotas.buckets.lock().burst(limit) as usize)
    }

    /// The time until the client is within all of the request's quotas.
    pub(crate) fn delay(&self) -> Duration {
        let of_usage = self.usage.map_or(Duration::ZERO, |(kind, _)| self.record(kind, 0));
        self.record_time(Duration::ZERO).max(of_usage)
    }

    /// Counts a throttled response.
    pub(crate) fn count_throttled(&self, milliseconds: u32) {
        self.quotas.throttled_requests.fetch_add(1, Ordering::Relaxed);
        self.quotas.throttled_ms.fetch_add(milliseconds.into(), Ordering::Relaxed);
    }

    fn limit(&self, kind: QuotaKind) -> Option<Limit> {
        self.usage.filter(|(own, _)| *own == kind).map(|(_, limit)| limit)
    }
}
