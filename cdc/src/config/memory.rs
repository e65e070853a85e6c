//! The limits that a table connector derives from its memory budget.

use super::ConnectorConfig;

/// A record may be this much larger than its row: headers, or the frame of a dead letter.
const ROW_OVERHEAD: usize = 64 * 1024;
/// The memory for compiled record layouts without a budget.
const LAYOUT_BYTES_MAX: usize = 48 << 20;

impl ConnectorConfig {
    /// Gives a table connector a memory budget in bytes. It lowers defaults, and leaves explicit settings as they are.
    pub fn set_memory_budget(&mut self, bytes: usize) {
        self.capture.memory_budget = Some(bytes);
        // A row is in memory several times on its way: as it was read, as a record, in a batch, and in the broker.
        let share = (bytes / 12).max(1 << 20);
        for (name, limit) in
            [("max.row.bytes", &mut self.row_bytes_max), ("max.bytes.in.flight", &mut self.bytes_in_flight_max)]
        {
            if !self.given.0.contains(name) {
                *limit = share.min(*limit);
            }
        }
        self.make_room_for_events();
    }

    /// The producer's memory, and so the largest record: for the records in flight, or for one row that is larger.
    pub(crate) fn record_bytes_max(&self) -> usize {
        self.bytes_in_flight_max.max(self.row_bytes_max + ROW_OVERHEAD)
    }

    /// The memory for the descriptions of the selected tables; `None` without a budget.
    pub(crate) fn description_bytes_max(&self) -> Option<usize> {
        self.capture.memory_budget.map(|bytes| bytes / 5 * 3)
    }

    /// The memory for compiled record layouts.
    pub(crate) fn layout_bytes_max(&self) -> usize {
        self.capture.memory_budget.map_or(LAYOUT_BYTES_MAX, |bytes| LAYOUT_BYTES_MAX.min(bytes / 12))
    }
}
