//! What wakes the threads of maintenance before their time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::{Condvar, Mutex};

/// Said to the threads by others.
#[derive(Default)]
pub(crate) struct Signal {
    lock: Mutex<()>,
    changed: Condvar,
    stopping: AtomicBool,
    /// A segment was closed and synced, and no checkpoint file says so yet.
    segment_closed: AtomicBool,
    /// Topics were made or have other settings: something may be due sooner than was planned.
    topics_changed: AtomicBool,
    /// Disk space or the producer pool is running out, or a write has failed.
    resources_low: AtomicBool,
}

/// The signals raised since the last wait.
pub(crate) struct News {
    pub(crate) segment_closed: bool,
    pub(crate) topics_changed: bool,
    pub(crate) resources_low: bool,
}

impl Signal {
    /// The threads are to end.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.wake();
    }

    /// Set when the threads are to end.
    pub(crate) fn stopping(&self) -> &AtomicBool {
        &self.stopping
    }

    /// A segment was closed and synced: the checkpoint files are to say so soon. Costs a load, most times.
    pub(crate) fn segment_closed(&self) {
        self.raise(&self.segment_closed);
    }

    /// Topics were made or have other settings: what is due when is to be planned anew.
    pub(crate) fn topics_changed(&self) {
        self.raise(&self.topics_changed);
    }

    /// Disk space or the producer pool is running out, or a write has failed.
    pub(crate) fn resources_low(&self) {
        self.raise(&self.resources_low);
    }

    fn raise(&self, flag: &AtomicBool) {
        if !flag.load(Ordering::Relaxed) && !flag.swap(true, Ordering::Relaxed) {
            self.wake();
        }
    }

    fn wake(&self) {
        drop(self.lock.lock());
        self.changed.notify_all();
    }

    /// Waits until `at`; false when the thread is to end.
    pub(crate) fn wait_until(&self, at: Instant) -> bool {
        self.wait_while(at, || true)
    }

    /// Waits until `at`, or until there is news; `None` when the thread is to end.
    pub(crate) fn wait_for_news(&self, at: Instant) -> Option<News> {
        let flags = [&self.segment_closed, &self.topics_changed, &self.resources_low];
        self.wait_while(at, || !flags.iter().any(|flag| flag.load(Ordering::Relaxed))).then(|| {
            let [segment_closed, topics_changed, resources_low] = flags.map(|flag| flag.swap(false, Ordering::Relaxed));
            News { segment_closed, topics_changed, resources_low }
        })
    }

    fn wait_while(&self, at: Instant, waits: impl Fn() -> bool) -> bool {
        let mut guard = self.lock.lock();
        let is_stopping = || self.stopping.load(Ordering::Relaxed);
        self.changed.wait_while_until(&mut guard, |()| !is_stopping() && waits(), at);
        !is_stopping()
    }
}
