//! Deletion in a story: retention and DeleteRecords, up to the active segment, which is rolled first.

use super::run::{End, Simulation};

impl Simulation {
    pub(super) fn delete_records(&mut self, thousandths: i64) {
        let start = self.broker.log.log_start_offset();
        let to = start + (self.broker.high_watermark.offset - start) * thousandths / 1000;
        self.broker.log.advance_log_start(to);
        self.model.start_decided = self.model.start_decided.max(to);
        self.write_checkpoint_files();
    }

    /// Applies retention to the closed segments; false if the new log start could not be stored.
    pub(super) fn retain(&mut self) -> bool {
        let start = self.broker.log.segments().retained_from(
            self.broker.log.config(),
            self.broker.high_watermark.offset,
            i64::MAX,
            self.broker.now_ms,
        );
        self.check_retention(start);
        self.broker.log.advance_log_start(start);
        self.model.start_decided = self.model.start_decided.max(start);
        if self.broker.log.has_segments_below_start() && !self.write_checkpoint_files() {
            return false;
        }
        let _ = self.broker.log.remove_segments_below_start(self.broker.now_ms);
        let _ = self.broker.log.remove_due(self.broker.now_ms);
        true
    }

    /// A round of the maintenance thread, which deletes the active segment too.
    pub(super) fn retain_all(&mut self) -> Option<End> {
        let now_ms = self.broker.now_ms;
        if !self.retain() || !self.broker.log.is_active_below_start() || self.broker.log.roll(now_ms).is_err() {
            return None;
        }
        if let Some(end) = self.sync_everything() {
            return Some(end);
        }
        let log = &mut self.broker.log;
        if log.remove_segments_below_start(now_ms).is_ok()
            && !log.segments.iter().any(|segment| log.compaction.is_swapping(segment.base_offset))
        {
            assert_eq!((log.size(), log.segments.len()), (0, 1), "only an empty segment is left");
        }
        let _ = log.remove_due(now_ms);
        None
    }

    pub(super) fn delete_all(&mut self, free_bytes: Option<u64>, cut_after: Option<u64>) -> Option<End> {
        if let Some(end) = self.sync_everything() {
            return Some(end);
        }
        if let Some(bytes) = free_bytes {
            self.disk.fill_after(bytes);
        }
        if let Some(after) = cut_after {
            self.disk.cut_power_at(self.disk.operations() + after);
        }
        self.delete_records(1_000);
        let end = self.retain_all();
        // The rest of the story needs room.
        self.disk.set_capacity(u64::MAX);
        end
    }

    /// Finishes the sync that has begun, and syncs what came after it.
    fn sync_everything(&mut self) -> Option<End> {
        let begun = if self.broker.pending.is_some() { self.finish_sync() } else { None };
        begun.or_else(|| self.finish_sync())
    }
}
