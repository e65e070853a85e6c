//! The leader epoch of a restored directory.
//!
//! Two restores of one backup know nothing of each other, so only the clock can order them. The epoch goes halfway from its
//! minimum to a count of seconds. It thus rises with both, and the clock's share does not add up over many restores.

use std::time::Duration;

use pillion_trace_context::clock::now_ms;

use crate::storage::log::SKIPPED_EPOCHS;

/// The start of 2024.
const ORIGIN_MS: i64 = 1_704_067_200_000;
/// The time in which the result rises by one.
const TICK_MS: i64 = 2_000;
/// Reached in 2071. A wrong clock cannot use up the epochs.
const TICKS_MAX: i64 = 750_000_000;

/// The epoch of a restore that began at `began_ms`; `None` if `newest` is too large.
pub(super) fn restored_epoch(newest: i32, began_ms: i64) -> Option<i32> {
    let minimum = newest.checked_add(2 * SKIPPED_EPOCHS)? - SKIPPED_EPOCHS;
    let ticks = (began_ms.saturating_sub(ORIGIN_MS) / TICK_MS).clamp(0, TICKS_MAX);
    Some(minimum.max(minimum / 2 + i32::try_from(ticks).ok()?))
}

/// Blocks until another restore would get a higher epoch, for one tick at most.
pub(super) fn wait_for_next_tick(began_ms: i64) {
    let remaining_ms = (began_ms / TICK_MS + 1) * TICK_MS - now_ms();
    std::thread::sleep(Duration::from_millis(remaining_ms.clamp(0, TICK_MS).unsigned_abs()));
}
