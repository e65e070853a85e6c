//! The room that is left in the table of events.
//!
//! Only a scan shows how much the handlers have freed. So the table is measured only once the writes since the last
//! measurement may have filled it, and a table that stays full is measured for a small share of the time.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;

/// The size of a row `e` that `max.table.bytes` limits. PostgreSQL knows these without reading a large value.
pub(super) const EVENT_BYTES: &str =
    "coalesce(octet_length(e.key), 0)::bigint + coalesce(octet_length(e.payload), 0) + pg_column_size(e.headers)";
const DELAY_MIN: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_secs(1);
/// A nearly full table is measured again after this multiple of the time that its measurement took.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A number of events and their bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Size {
    events: u64,
    bytes: u64,
}

pub(super) struct Room {
    limit: Size,
    /// An SQL condition for the rows `e` that count.
    condition: String,
    /// The room that is certainly left.
    left: Size,
    next_measurement: Instant,
    delay: Duration,
}

impl Size {
    fn minus(self, other: Self) -> Self {
        Self { events: self.events.saturating_sub(other.events), bytes: self.bytes.saturating_sub(other.bytes) }
    }

    fn is_below_a_tenth_of(self, whole: Self) -> bool {
        self.events <= whole.events / 10 || self.bytes <= whole.bytes / 10
    }
}

impl Room {
    /// The whole table.
    pub(super) fn of_table(config: &SubscriptionConfig) -> Self {
        Self::new(Size { events: config.pending_max, bytes: config.table_bytes_max }, "true".to_owned())
    }

    /// Half of the table, for the rows `e` that meet `condition`.
    pub(super) fn of_half(config: &SubscriptionConfig, condition: String) -> Self {
        Self::new(Size { events: (config.pending_max / 2).max(1), bytes: config.table_bytes_max / 2 }, condition)
    }

    fn new(limit: Size, condition: String) -> Self {
        Self { limit, condition, left: Size::default(), next_measurement: Instant::now(), delay: DELAY_MIN }
    }

    pub(super) fn is_used_up(&self) -> bool {
        self.left.events == 0 || self.left.bytes == 0
    }

    /// The number of events that certainly fit.
    pub(super) fn events_left(&self) -> u64 {
        self.left.events
    }

    pub(super) fn occupy(&mut self, events: u64, bytes: u64) {
        self.left = self.left.minus(Size { events, bytes });
    }

    /// Measures the table, unless that is not due yet.
    pub(super) async fn measure(&mut self, database: &Database<'_>) -> Result<()> {
        let started = Instant::now();
        if started < self.next_measurement {
            return Ok(());
        }
        let (table, condition) = (database.name(""), &self.condition);
        let query = format!(
            "SELECT json_build_array(count(*), coalesce(sum({EVENT_BYTES}), 0)) FROM {table} e WHERE {condition}"
        );
        let (events, bytes) = database.value(&query).await?;
        self.note(Size { events, bytes }, started, Instant::now());
        Ok(())
    }

    fn note(&mut self, used: Size, started: Instant, ended: Instant) {
        self.left = self.limit.minus(used);
        if self.left.is_below_a_tenth_of(self.limit) {
            self.next_measurement = ended + PAUSE_MAX.min((ended - started) * PAUSE_FACTOR);
        }
        if !self.is_used_up() {
            self.delay = DELAY_MIN;
        }
    }

    /// Gives the handlers time to free some room. It returns within a second.
    pub(super) async fn wait(&mut self) {
        sleep(self.delay).await;
        self.delay = DELAY_MAX.min(self.delay * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A room for 1,000 events and a megabyte after a measurement of 100 ms, and the pause before the next one.
    fn measured(events: u64, bytes: u64) -> (Room, Duration) {
        let mut room = Room::new(Size { events: 1000, bytes: 1_000_000 }, String::new());
        let started = Instant::now();
        let ended = started + Duration::from_millis(100);
        room.note(Size { events, bytes }, started, ended);
        let pause = room.next_measurement.saturating_duration_since(ended);
        (room, pause)
    }

    #[test]
    fn either_limit_uses_up_the_room() {
        for (events, bytes, is_used_up) in [(499, 499_000, false), (500, 0, true), (1, 500_000, true)] {
            let (mut room, _) = measured(500, 500_000);
            room.occupy(events, bytes);
            assert_eq!(room.is_used_up(), is_used_up, "{events} events with {bytes} bytes");
        }
    }

    #[test]
    fn only_a_nearly_full_table_is_measured_less_often() {
        assert_eq!(measured(500, 500_000).1, Duration::ZERO);
        assert_eq!(measured(950, 0).1, Duration::from_secs(5));
        assert_eq!(measured(1, 2_000_000).1, Duration::from_secs(5));
    }
}
