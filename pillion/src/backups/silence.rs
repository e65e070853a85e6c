//! Decides whether the broker that wrote the backups has stopped, so that an empty node may replace it. Pure.

use std::time::Duration;

use pillion_backup::{Entry, Heartbeat};
use pillion_console::problems::is_backup_overdue;

/// Everything that a running broker changes at the destination.
#[derive(Clone, PartialEq)]
pub(super) struct Activity {
    pub(super) heartbeats: Vec<Heartbeat>,
    pub(super) newest: Option<Entry>,
}

pub(super) struct Facts<'a> {
    pub(super) activity: &'a Activity,
    /// The time for which the activity has been readable and unchanged.
    pub(super) unchanged: Duration,
    /// Whether this node may have been waiting while the original ran. A clean stop may then be half of a restart.
    pub(super) may_have_seen_original: bool,
    /// Whether this node has claimed the backups, and nobody else has written since.
    pub(super) has_claim: bool,
    pub(super) backup_interval: Duration,
    pub(super) now_ms: i64,
}

impl Activity {
    /// Whether the last writer has stopped after a complete last backup.
    pub(super) fn is_released(&self) -> bool {
        let is_released =
            |heartbeat: &Heartbeat| self.newest.as_ref().is_some_and(|it| heartbeat.is_released_after(it));
        !self.heartbeats.is_empty() && self.heartbeats.iter().all(is_released)
    }
}

impl Facts<'_> {
    /// `None` if the original has stopped.
    pub(super) fn reason_to_wait(&self) -> Option<String> {
        if self.has_claim || self.activity.is_released() && !self.may_have_seen_original {
            return None;
        }
        let slowest = self.activity.heartbeats.iter().max_by_key(|heartbeat| heartbeat.timeout());
        match (slowest, &self.activity.newest) {
            (Some(other), _) if self.unchanged < other.timeout() => Some(format!(
                "the original on {:?} may still be running; the restore begins once its heartbeat has stopped for {} s",
                other.host,
                other.timeout().as_secs()
            )),
            (None, Some(newest)) if !is_backup_overdue(newest.time_ms, self.backup_interval, self.now_ms) => Some(
                "the original writes no heartbeat and may still be running; the restore begins once its next backup is \
                 overdue. If it is lost, `pillion restore` does not wait"
                    .to_owned(),
            ),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(300);

    fn heartbeat(released_after: Option<u64>) -> Heartbeat {
        let mut heartbeat = Heartbeat::new(String::new(), 1, INTERVAL);
        heartbeat.released_after = released_after.map(|number| (String::new(), number));
        heartbeat
    }

    #[test]
    fn only_a_release_that_precedes_the_node_shortens_its_wait() {
        for (name, heartbeats, may_have_seen_original, has_claim, expected) in [
            ("crash", vec![heartbeat(None)], false, false, 60),
            ("planned move", vec![heartbeat(Some(7))], false, false, 0),
            ("restart beside a waiting node", vec![heartbeat(Some(7))], true, false, 60),
            ("a backup followed the release", vec![heartbeat(Some(6))], false, false, 60),
            ("the last backup is not listed", vec![heartbeat(Some(8))], false, false, 60),
            ("the original is back", vec![heartbeat(Some(7)), heartbeat(None)], false, false, 60),
            ("release 0.2.0", vec![], false, false, 661),
            ("a second attempt", vec![heartbeat(None)], true, true, 0),
        ] {
            let newest = Some(Entry { history: String::new(), number: 7, time_ms: 0, is_manual: false });
            let activity = &Activity { heartbeats, newest };
            let after = |seconds| Facts {
                activity,
                unchanged: Duration::from_secs(seconds),
                may_have_seen_original,
                has_claim,
                backup_interval: INTERVAL,
                now_ms: seconds as i64 * 1000,
            };
            assert_eq!((0..1000).find(|it| after(*it).reason_to_wait().is_none()), Some(expected), "{name}");
        }
    }
}
