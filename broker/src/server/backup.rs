//! The broker's part in backups: a consistent cut of its logs, and a data directory that is built from one.

pub(crate) mod cut;
mod epoch;
mod fencing;
pub(crate) mod restore;

use crate::config::BrokerConfig;

/// Takes a backup's buffers out of the memory budget, as far as the smallest budget allows. It replaces an earlier reservation.
pub fn reserve_memory(config: &mut BrokerConfig, bytes: usize) {
    config.reserved_memory_bytes = bytes as u64;
}
