//! Lets several consumers share the memory for large records: each polls with small limits until it needs more.

use std::collections::HashSet;

use super::{Assigned, Consumer, ConsumerLimits};
use crate::connection::Connection;

/// An estimate of a partition's bytes in a Fetch response, without its records.
const PARTITION_BYTES: usize = 128;

/// A broker sends a stored batch whole, whatever the fetch's size. A consumer with a ration discards such a response, and
/// fetches it again when it may.
#[derive(Default)]
pub(super) struct FetchRation {
    allows_large: bool,
    /// The brokers whose latest response was discarded.
    pub(super) truncated: HashSet<i32>,
}

impl Consumer {
    pub(super) fn small_response_bytes(&self) -> usize {
        2 * self.config.fetch_max_bytes.unsigned_abs() as usize + PARTITION_BYTES * self.assigned.len()
    }

    pub(super) fn limit_response(&self, connection: &Connection) {
        if let Some(ration) = &self.fetch_ration {
            connection.limit_responses(if ration.allows_large { usize::MAX } else { self.small_response_bytes() });
        }
    }

    /// Sets limits at which a poll stops without an error. [`Consumer::set_limits`] ends this, and the next poll then
    /// continues with the response that is already fetched. An open decoder is freed.
    pub fn set_soft_limits(&mut self, limits: ConsumerLimits) {
        (self.limits, self.are_limits_soft) = (limits, true);
        for fetched in self.assigned.iter_mut().filter_map(|assigned| assigned.fetched.as_mut()) {
            if fetched.is_decompressing() {
                fetched.close_batch();
            }
        }
    }

    /// Whether the last poll stopped at a record that cannot be read within the soft limits.
    #[must_use]
    pub fn has_reached_soft_limits(&self) -> bool {
        self.has_reached_soft_limits
    }

    /// Whether a compressed batch is partly read, so that its decoder holds memory.
    #[must_use]
    pub fn is_decompressing(&self) -> bool {
        self.assigned.iter().any(Assigned::is_decompressing)
    }

    /// Allows or forbids responses that are much larger than the fetch size. Forbidding them frees all fetched batches, which are
    /// fetched again later.
    pub fn allow_large_fetches(&mut self, allows_large: bool) {
        let ration = self.fetch_ration.get_or_insert_default();
        ration.allows_large = allows_large;
        if !allows_large {
            // Such a broker may no longer lead any of the partitions.
            ration.truncated.clear();
        }
        for fetch in self.fetches.values() {
            self.limit_response(&fetch.connection);
        }
        if !allows_large {
            self.collect_ready();
            self.assigned.iter_mut().for_each(Assigned::drop_fetched);
            self.has_reached_soft_limits = false;
        }
    }

    /// Whether the consumer fetches nothing more until large fetches are allowed.
    #[must_use]
    pub fn needs_large_fetch(&self) -> bool {
        self.fetch_ration.as_ref().is_some_and(|ration| !ration.allows_large && !ration.truncated.is_empty())
    }

    /// Whether the consumer knows of committed offsets that it has not read.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        self.fetch_ration.as_ref().is_some_and(|ration| !ration.truncated.is_empty())
            || self
                .assigned
                .iter()
                .any(|assigned| assigned.position().is_some_and(|at| at < assigned.last_stable_offset))
    }
}
