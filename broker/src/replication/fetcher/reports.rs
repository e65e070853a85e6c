//! The positions that a follower has synced and has yet to send. Only the latest of each log is kept.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::partition::LogKey;
use crate::replication::messages::{Report, is_later};

#[derive(Default)]
pub(super) struct Reports {
    state: Mutex<State>,
    added: Notify,
}

#[derive(Default)]
struct State {
    /// The catalogue sorts first.
    pending: BTreeMap<LogKey, Report>,
    /// How often each log has been shortened in this session.
    generations: HashMap<LogKey, u32>,
}

impl Reports {
    /// The value to pass to [`Reports::add`] with a position that is taken now.
    pub(super) fn generation(&self, key: LogKey) -> u32 {
        self.state.lock().generation(key)
    }

    /// Discards the reports of a log that is about to be shortened, including those that still wait for a sync.
    pub(super) fn invalidate(&self, key: LogKey) {
        let mut state = self.state.lock();
        *state.generations.entry(key).or_default() += 1;
        state.pending.remove(&key);
    }

    pub(super) fn add(&self, key: LogKey, generation: u32, report: Report) {
        let mut state = self.state.lock();
        let is_superseded = match (state.pending.get(&key), report) {
            (Some(Report::Synced(pending)), Report::Synced(position)) => !is_later(position, *pending),
            (Some(Report::Open(_) | Report::Close), Report::Synced(_)) => true,
            _ => false,
        };
        if generation == state.generation(key) && !is_superseded {
            state.pending.insert(key, report);
            drop(state);
            self.added.notify_one();
        }
    }

    /// Waits for reports, and removes them. It is cancel safe, and may return none.
    pub(super) async fn take(&self) -> Vec<(LogKey, Report)> {
        self.added.notified().await;
        let pending = std::mem::take(&mut self.state.lock().pending);
        pending.into_iter().collect()
    }
}

impl State {
    fn generation(&self, key: LogKey) -> u32 {
        self.generations.get(&key).copied().unwrap_or_default()
    }
}
