//! The damaged places of the logs, and those that are suspected. They outlast a member's terms.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::Counter;

/// Beyond this many places, only a log's first is recorded. A later pass finds the others again.
const PLACES_MAX: usize = 256;
/// The delay until a damaged place is checked again doubles within these bounds.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// A topic id and a partition index.
type LogKey = (Uuid, i32);

#[derive(Debug, Default)]
pub(crate) struct DamageRegister {
    places: Mutex<Places>,
    suspected: Notify,
    is_watched: AtomicBool,
    /// The ranges that were replaced by another member's.
    pub(crate) healed: Counter,
}

/// The places by log and offset.
type Places = BTreeMap<(LogKey, i64), Place>;

#[derive(Debug)]
struct Place {
    due: Instant,
    /// `None` for a suspicion.
    confirmed: Option<Instant>,
}

impl DamageRegister {
    /// Requests a check of the batch at `offset`. Returns whether a task will carry it out.
    pub(crate) fn suspect(&self, log: LogKey, offset: i64) -> bool {
        let is_recorded = place(&mut self.places.lock(), log, offset, Instant::now()).is_some();
        self.suspected.notify_one();
        is_recorded && self.is_watched.load(Ordering::Relaxed)
    }

    /// Waits until a place should be checked. The caller then clears or confirms it.
    pub(crate) async fn due(&self) -> (LogKey, i64) {
        self.is_watched.store(true, Ordering::Relaxed);
        loop {
            let first = self.places.lock().iter().map(|(key, place)| (place.due, *key)).min();
            match first {
                Some((due, key)) if due <= Instant::now() => return key,
                Some((due, _)) => drop(timeout_at(due, self.suspected.notified()).await),
                None => self.suspected.notified().await,
            }
        }
    }

    /// Records that a place is damaged, and returns for how long that has been known; `None` if it was not due.
    pub(crate) fn confirm(&self, log: LogKey, offset: i64) -> Option<Duration> {
        let (mut places, now) = (self.places.lock(), Instant::now());
        let place = place(&mut places, log, offset, now).filter(|place| place.due <= now)?;
        let age = now - *place.confirmed.get_or_insert(now);
        place.due = now + age.clamp(RETRY_MIN, RETRY_MAX);
        Some(age)
    }

    pub(crate) fn clear(&self, log: LogKey, offset: i64) {
        self.places.lock().remove(&(log, offset));
    }

    /// The logs with confirmed damage.
    pub(crate) fn damaged_logs(&self) -> Vec<LogKey> {
        let places = self.places.lock();
        let mut logs: Vec<_> = places.iter().filter_map(|((log, _), place)| place.confirmed.map(|_| *log)).collect();
        logs.dedup();
        logs
    }
}

/// Finds or adds a place, if there is room.
fn place(places: &mut Places, log: LogKey, offset: i64, due: Instant) -> Option<&mut Place> {
    if places.len() >= PLACES_MAX && places.range((log, i64::MIN)..=(log, i64::MAX)).next().is_some() {
        return places.get_mut(&(log, offset));
    }
    Some(places.entry((log, offset)).or_insert(Place { due, confirmed: None }))
}
