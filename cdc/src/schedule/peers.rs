//! Holds timers while another connector of the process catches up after a start, an outage or a recovery.
//!
//! That connector may have a reply which was committed before a timer's deadline, and which the timeout must not overtake.

use std::time::Duration;

use tokio::time::Instant;

use crate::config::ConnectorConfig;
use crate::status::{Peer, Status};

/// The longest wait for a connector that publishes nothing. It ends before the timers count as stalled.
const IDLE_TIME_MAX: Duration = Duration::from_secs(25);
/// The longest wait for a connector that is publishing its backlog.
const WAIT_TIME_MAX: Duration = Duration::from_secs(300);

/// Whether other connectors' timers wait for this one. In `pillion dev`, a connector may wait for its table indefinitely.
pub fn is_awaited_by_timers(config: &ConnectorConfig) -> bool {
    !config.capture.is_enabled() && !config.tolerates_missing_columns
}

/// The waits for the connectors that have not caught up. Each lasts until its connector has.
#[derive(Debug, Default)]
pub(super) struct PeerWaits(Vec<Wait>);

#[derive(Debug)]
struct Wait {
    peer: Peer,
    began: Instant,
    advanced: Instant,
    is_given_up: bool,
}

impl PeerWaits {
    /// The name of a connector for which the timers of `status` must wait.
    pub(super) fn awaited(&mut self, status: &Status) -> Option<&str> {
        self.update(status.peers_catching_up(), Instant::now())
    }

    /// Forgets the time waited so far. An outage of the timers' own connector may be the other connectors' too.
    pub(super) fn restart(&mut self) {
        self.0.clear();
    }

    fn update(&mut self, peers: Vec<Peer>, now: Instant) -> Option<&str> {
        let mut earlier = std::mem::take(&mut self.0);
        for peer in peers {
            let known = earlier.extract_if(.., |wait| wait.peer.name == peer.name).next();
            let mut wait =
                known.unwrap_or_else(|| Wait { peer: peer.clone(), began: now, advanced: now, is_given_up: false });
            if wait.peer.rows_passed != peer.rows_passed {
                (wait.peer, wait.advanced) = (peer, now);
            }
            if !wait.is_given_up && (now >= wait.advanced + IDLE_TIME_MAX || now >= wait.began + WAIT_TIME_MAX) {
                wait.is_given_up = true;
                let other = &wait.peer.name;
                tracing::warn!(
                    other,
                    "scheduled events no longer wait for another connector, and may overtake its events"
                );
            }
            self.0.push(wait);
        }
        self.0.iter().find(|wait| !wait.is_given_up).map(|wait| wait.peer.name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether timers wait at each of these seconds, at which the peer has published so many rows, or has caught up.
    fn waits(steps: &[(u64, Option<u64>)]) -> Vec<bool> {
        let (mut waits, start) = (PeerWaits::default(), Instant::now());
        let step = |(second, rows): &(u64, Option<u64>)| {
            let peer = rows.map(|rows_passed| Peer { name: "payments".to_owned(), rows_passed });
            waits.update(Vec::from_iter(peer), start + Duration::from_secs(*second)).is_some()
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn a_connector_that_publishes_nothing_holds_the_timers_once() {
        assert_eq!(waits(&[(0, Some(0)), (24, Some(0)), (25, Some(0)), (26, Some(9))]), [true, true, false, false]);
    }

    #[test]
    fn a_backlog_holds_them_longer_but_not_without_limit() {
        let steps = Vec::from_iter((0..=15).map(|step| (20 * step, Some(step))));
        assert_eq!(waits(&steps).iter().position(|is_waiting| !is_waiting), Some(15));
    }

    #[test]
    fn each_outage_has_its_own_wait() {
        assert_eq!(waits(&[(0, Some(0)), (30, Some(0)), (31, None), (32, Some(0))]), [true, false, false, true]);
    }
}
