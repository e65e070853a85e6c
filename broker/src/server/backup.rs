//! The broker's part in backups: a consistent cut of its logs, and a data directory that is built from one.

pub(crate) mod cut;
mod epoch;
mod fencing;
pub(crate) mod restore;

use super::start::RunningBroker;
use crate::config::BrokerConfig;

/// Takes a backup's buffers out of the memory budget, as far as the smallest budget allows. It replaces an earlier reservation.
pub fn reserve_memory(config: &mut BrokerConfig, bytes: usize) {
    config.reserved_memory_bytes = bytes as u64;
}

/// Turns off retention, compaction and the expiry of offsets, for a restored directory that may lack its settings.
pub fn delete_nothing(config: &mut BrokerConfig) {
    config.deletes_nothing = true;
}

/// Lets running consumers continue although the restored backup lacks their group or their offsets.
pub fn follow_restore(config: &mut BrokerConfig) {
    config.follows_restore = true;
}

/// Disconnects a single node's clients before its shutdown, so that a later cut has everything that was acknowledged.
pub async fn disconnect_clients(broker: &RunningBroker) {
    broker.drain().await;
}
