//! The memory of backups.
//!
//! It holds the list of chunks, and beside that either an upload's buffers, or a manifest and the state of an audit or a sweep.
//! The broker's budget gives up only [`MEMORY_BYTES`], because more would lower limits that deployments rely on. The rest
//! comes from the part of a large container that is outside the budget.

use crate::chunk::CHUNK_BYTES;

pub(crate) const IN_FLIGHT_BYTES: usize = 2 * CHUNK_BYTES as usize;
/// The smallest reservation: the requests in flight, and one chunk before and after compression.
pub const MEMORY_BYTES: usize = IN_FLIGHT_BYTES + 2 * CHUNK_BYTES as usize;
/// A list below this size is not worth halving the requests in flight.
const LIST_BYTES_MIN: usize = 256 << 10;

/// The memory that is set aside for backups. The default has no limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reservation(Option<usize>);

impl Reservation {
    /// The reservation from a memory budget, if there is one.
    pub fn of(budget_bytes: Option<u64>) -> Self {
        Self(budget_bytes.map(|bytes| MEMORY_BYTES.max((bytes / 10) as usize)))
    }

    /// The bytes that may be in flight beside a list of chunks. One chunk always may.
    pub(crate) fn in_flight_bytes(self, list_bytes: usize) -> usize {
        let spare = self.0.map_or(usize::MAX, |bytes| bytes - MEMORY_BYTES + LIST_BYTES_MIN);
        IN_FLIGHT_BYTES - list_bytes.saturating_sub(spare).min(CHUNK_BYTES as usize)
    }

    /// A warning if the list leaves no room for a manifest, which can take twice as much, and a sweep.
    pub(crate) fn shortage(self, list_bytes: usize) -> Option<String> {
        (list_bytes > self.0? / 4).then(|| {
            format!(
                "the logs are too large to back up within the memory budget; shorten their retention, or give pillion {} MiB",
                (list_bytes * 100).div_ceil(1 << 20)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_displaces_requests_and_is_reported_before_it_exceeds_the_reservation() {
        let in_container = |mebibytes: u64| Reservation::of(Some((mebibytes << 20) * 6 / 10));
        let small = in_container(64);
        assert_eq!([0, 1280 << 10, 9 << 20].map(|list| small.in_flight_bytes(list) >> 20), [4, 3, 2]);
        assert_eq!(small.shortage(2 << 20), None);
        assert!(small.shortage(3 << 20).unwrap().ends_with("300 MiB"));
        for enough in [in_container(300), Reservation::default()] {
            assert_eq!((enough.shortage(3 << 20), enough.in_flight_bytes(3 << 20)), (None, IN_FLIGHT_BYTES));
        }
    }
}
