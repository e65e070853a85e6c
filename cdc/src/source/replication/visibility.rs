//! Tells whether a decoded commit is visible to other sessions.
//!
//! The server streams a commit as soon as its own disk has it, but makes it visible only once the synchronous standbys have
//! it too. A failover cannot undo a visible commit.

use std::time::Duration;

use tokio::time::Instant;

use crate::postgres::{Client, ControlError, ask};

/// Transaction ids wrap around, so an old snapshot must not be compared with them.
const AGE_MAX: Duration = Duration::from_secs(60);

/// The transactions that had ended at one moment. One snapshot covers all commits of a backlog.
#[derive(Debug)]
pub(super) struct Visibility {
    /// No transaction from this one on had ended.
    first_unfinished: u32,
    running: Vec<u32>,
    read_at: Instant,
}

impl Visibility {
    pub(super) async fn read(client: &Client) -> Result<Self, ControlError> {
        let rows = ask(client, "SELECT pg_current_snapshot()").await?;
        let text = rows.first().and_then(|row| row.get(0)).unwrap_or_default();
        Self::parse(text).ok_or_else(|| ControlError::Answer(text.chars().take(100).collect()))
    }

    /// Parses `xmin:xmax:xip,xip`. The stream has only the lower 32 bits of an id.
    fn parse(text: &str) -> Option<Self> {
        let id = |text: &str| text.parse::<u64>().ok().map(|id| id as u32);
        let (first_unfinished, running) = text.split_once(':')?.1.split_once(':')?;
        let running = running.split_terminator(',').map(id).collect::<Option<_>>()?;
        Some(Self { first_unfinished: id(first_unfinished)?, running, read_at: Instant::now() })
    }

    pub(super) fn includes(&self, transaction_id: u32) -> bool {
        let is_earlier = transaction_id.wrapping_sub(self.first_unfinished).cast_signed() < 0;
        is_earlier && !self.running.contains(&transaction_id) && self.read_at.elapsed() < AGE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ended_transaction_is_visible_also_across_a_wraparound() {
        let visibility = Visibility::parse("4294967290:4294967306:4294967290,4294967301").unwrap();
        let visible = [4_294_967_289, 4_294_967_290, 4_294_967_291, 5, 9, 10, 11].map(|id| visibility.includes(id));
        assert_eq!(visible, [true, false, true, false, true, false, false]);
        assert!(Visibility::parse("7:7:").unwrap().includes(6));
    }
}
