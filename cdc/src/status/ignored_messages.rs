//! Logical messages that look like events, although `message.prefix` is not set.
//!
//! Releases before 0.6.0 published them by default. A connector that has done so must not skip them after an upgrade, but
//! any role can write one, so such a message must not stop a connector that never has.

use super::Status;

/// The prefix that was the default.
pub(crate) const USUAL_PREFIX: &str = "outbox";

#[derive(Debug, Default)]
pub(super) struct IgnoredMessages {
    /// Whether the stored progress cannot show if earlier messages were published.
    is_history_unknown: bool,
    count: u64,
}

impl Status {
    pub(crate) fn set_message_history_unknown(&self, is_unknown: bool) {
        self.shared.ignored_messages.lock().is_history_unknown = is_unknown;
    }

    /// Counts a message. Returns false if it must not be ignored.
    pub(crate) fn ignore_message(&self) -> bool {
        let mut ignored = self.shared.ignored_messages.lock();
        if ignored.is_history_unknown {
            return false;
        }
        ignored.count += 1;
        if ignored.count.is_power_of_two() {
            tracing::warn!(
                count = ignored.count,
                "a logical message is not published, because message.prefix is not set"
            );
        }
        true
    }

    /// The number of messages with the prefix `outbox` that were ignored since the process started.
    pub fn ignored_messages(&self) -> u64 {
        self.shared.ignored_messages.lock().count
    }
}
