//! Lets several consumers share the memory for large records: each polls with small limits until it needs more.

use super::{Assigned, Consumer, ConsumerLimits};

/// Sets limits at which a poll stops without an error. [`Consumer::set_limits`] ends this, and the next poll then
/// continues with the response that is already fetched. An open decoder is freed.
pub fn set_soft_limits(consumer: &mut Consumer, limits: ConsumerLimits) {
    (consumer.limits, consumer.are_limits_soft) = (limits, true);
    for fetched in consumer.assigned.iter_mut().filter_map(|assigned| assigned.fetched.as_mut()) {
        if fetched.is_decompressing() {
            fetched.close_batch();
        }
    }
}

/// Whether the last poll stopped at a record that cannot be read within the soft limits.
#[must_use]
pub fn has_reached_soft_limits(consumer: &Consumer) -> bool {
    consumer.has_reached_soft_limits
}

/// Whether a compressed batch is partly read, so that its decoder holds memory.
#[must_use]
pub fn is_decompressing(consumer: &Consumer) -> bool {
    consumer.assigned.iter().any(Assigned::is_decompressing)
}
