//! Keeps a consumer with `auto.offset.reset=latest` from skipping the records that were published again after a restore.
//!
//! The broker cannot commit an offset in its place, because it does not know the reset policy: the log's start would replay old
//! records to a `latest` consumer, and the backup's end would hide them from an `earliest` one. So a member that has just found no
//! offset is given the backup's end when it asks for the latest. That request names no group and uses another connection, so the
//! member is recognised by its client id and address.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Covers the five minutes in which a client finds a new topic, and as many in which Kubernetes restarts one.
const REJOIN_TIME: Duration = Duration::from_secs(900);
/// The longest time between a member's two requests.
const RESET_TIME: Duration = Duration::from_secs(30);
const RESETS_MAX: usize = 14_000;

/// A client, as far as all of its connections show it.
#[derive(Hash)]
pub(crate) struct ClientName {
    pub(crate) id: Option<String>,
    pub(crate) address: IpAddr,
}

/// The members that are resetting their positions, in the first minutes of a restored broker.
pub(crate) struct Rejoining {
    started: Instant,
    /// The time of the OffsetFetch, by the hash of the client and the partition, so that long names take no memory.
    resets: Mutex<HashMap<u64, Instant>>,
}

impl Rejoining {
    pub(crate) fn new(started: Instant) -> Self {
        Self { started, resets: Mutex::default() }
    }

    pub(crate) fn found_no_offset(&self, client: &ClientName, topic: &str, partition: i32, now: Instant) {
        let mut resets = self.resets.lock();
        let key = resets.hasher().hash_one((client, topic, partition));
        if now < self.started + REJOIN_TIME && (resets.len() < RESETS_MAX || resets.contains_key(&key)) {
            resets.insert(key, now);
        }
    }

    pub(crate) fn is_resetting(&self, client: &ClientName, topic: &str, partition: i32, now: Instant) -> bool {
        let resets = self.resets.lock();
        resets.get(&resets.hasher().hash_one((client, topic, partition))).is_some_and(|at| now < *at + RESET_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_is_brief_and_concerns_one_client_and_partition_soon_after_the_restore() {
        let client = |id: &str| ClientName { id: Some(id.to_owned()), address: [127, 0, 0, 1].into() };
        let (start, member) = (Instant::now(), client("member"));
        let rejoining = Rejoining::new(start);
        rejoining.found_no_offset(&member, "t", 0, start);
        assert!(rejoining.is_resetting(&member, "t", 0, start));
        assert!(!rejoining.is_resetting(&member, "t", 1, start));
        assert!(!rejoining.is_resetting(&client("other"), "t", 0, start));
        assert!(!rejoining.is_resetting(&member, "t", 0, start + RESET_TIME));
        rejoining.found_no_offset(&member, "t", 0, start + REJOIN_TIME);
        assert!(!rejoining.is_resetting(&member, "t", 0, start + REJOIN_TIME));
    }
}
