//! Which old segments go: by age and by size, as Kafka decides it. The active one goes like any other.

use std::time::UNIX_EPOCH;

use super::Segments;
use crate::config::LogConfig;
use crate::storage::disk::FileKind;
use crate::storage::log::segment::Segment;

impl Segments {
    /// Where the log should start by `retention.ms` and `retention.bytes`; its start when nothing is to go. Only
    /// segments wholly below `high_watermark` go.
    /// Only the size limit removes a segment that reaches beyond `held_from`.
    pub(crate) fn retained_from(&self, config: &LogConfig, high_watermark: i64, held_from: i64, now_ms: i64) -> i64 {
        if !config.delete {
            return self.log_start_offset;
        }
        let mut start = self.log_start_offset;
        let mut excess = match u64::try_from(config.retention_bytes) {
            Ok(kept) => self.size().saturating_sub(kept),
            Err(_) => 0,
        };
        for (place, segment) in self.segments.iter().enumerate() {
            let next = self.segments.get(place + 1).map_or(self.next_offset, |next| next.base_offset);
            // A segment without timestamps never keeps a later one from expiring.
            let is_ageless = segment.max_timestamp < 0;
            let is_old = |written_ms: i64| now_ms.saturating_sub(written_ms) > config.retention_ms;
            let may_expire = config.retention_ms >= 0 && next <= held_from;
            let expired = may_expire && self.retention_start_ms(segment, config).is_some_and(is_old);
            let surplus = excess > 0 && excess >= segment.size;
            if next > high_watermark || !(expired || surplus || is_ageless) {
                break;
            }
            excess = excess.saturating_sub(segment.size);
            if expired || surplus {
                start = start.max(next);
            }
        }
        start
    }

    /// The time at which a segment's retention begins. As in Kafka, it is the largest timestamp, or the file's modification
    /// time if the batches have none. With `log.retention.basis=append`, it is the later of the two.
    pub(crate) fn retention_start_ms(&self, segment: &Segment, config: &LogConfig) -> Option<i64> {
        if segment.max_timestamp >= 0 && !config.retains_from_append {
            return Some(segment.max_timestamp);
        }
        Some(self.modified_ms(segment)?.max(segment.max_timestamp))
    }

    fn modified_ms(&self, segment: &Segment) -> Option<i64> {
        let modified = self.files.disk().modified(&self.files.path(segment.base_offset, FileKind::Log)).ok()??;
        i64::try_from(modified.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
    }
}
