//! The limits of a connector that follow from `max.event.bytes`.

use super::ConnectorConfig;

/// The bytes that a record and its batch may add to an event.
pub const EVENT_OVERHEAD: usize = 1024;
/// The largest event that fits a topic with Kafka's default `max.message.bytes`.
pub const DEFAULT_EVENT_BYTES: usize = (1 << 20) - EVENT_OVERHEAD;
/// The highest value of the setting. Such an event still fits a subscription's highest `max.record.bytes`.
pub const EVENT_BYTES_MAX: usize = 60 << 20;

impl ConnectorConfig {
    /// The size of the records that topics must accept, if that is more than they do by default.
    pub(crate) fn raised_record_bytes(&self) -> Option<usize> {
        (self.event_bytes_max > DEFAULT_EVENT_BYTES).then(|| self.event_bytes_max.saturating_add(EVENT_OVERHEAD))
    }

    /// Raises the default of `max.row.bytes`. The stream has two characters for each byte of a `bytea` value.
    pub(super) fn make_room_for_events(&mut self) {
        if let Some(bytes) = self.raised_record_bytes().filter(|_| !self.is_given("max.row.bytes")) {
            self.row_bytes_max = self.row_bytes_max.max(bytes.min(EVENT_BYTES_MAX + EVENT_OVERHEAD) * 2);
        }
    }
}
