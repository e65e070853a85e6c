//! An arbiter in memory.

use parking_lot::Mutex;
use pillion_broker::{Arbiter, ArbiterError, ArbiterFuture, ArbiterReading, ArbiterRow, ArbiterServer, SwapOutcome};

pub(crate) struct MemoryArbiter(Mutex<State>);

struct State {
    stored: ArbiterReading,
    is_down: bool,
    calls: u64,
}

impl MemoryArbiter {
    pub(crate) fn new() -> Self {
        let stored = ArbiterReading { server: ArbiterServer { system_id: 7, timeline: 1 }, row: None };
        Self(Mutex::new(State { stored, is_down: false, calls: 0 }))
    }

    /// A physical copy, on the same timeline.
    pub(crate) fn copy(&self) -> Self {
        Self(Mutex::new(State { stored: self.0.lock().stored.clone(), is_down: false, calls: 0 }))
    }

    pub(crate) fn set_down(&self, is_down: bool) {
        self.0.lock().is_down = is_down;
    }

    /// The calls so far. Each member reads three times per session timeout.
    pub(crate) fn calls(&self) -> u64 {
        self.0.lock().calls
    }

    pub(crate) fn row(&self) -> Option<ArbiterRow> {
        self.0.lock().stored.row.clone()
    }

    /// Promotes a standby that has only `row`.
    pub(crate) fn fail_over_to(&self, row: Option<ArbiterRow>) {
        let stored = &mut self.0.lock().stored;
        (stored.server.timeline, stored.row) = (stored.server.timeline + 1, row);
    }

    fn call<T: Send + 'static>(&self, call: impl FnOnce(&mut ArbiterReading) -> T) -> ArbiterFuture<'_, T> {
        let mut state = self.0.lock();
        state.calls += 1;
        let result = if state.is_down { Err(ArbiterError::new("it is down")) } else { Ok(call(&mut state.stored)) };
        Box::pin(std::future::ready(result))
    }
}

impl Arbiter for MemoryArbiter {
    fn read(&self) -> ArbiterFuture<'_, ArbiterReading> {
        self.call(|stored| stored.clone())
    }

    fn swap(&self, expected_version: Option<i64>, row: ArbiterRow) -> ArbiterFuture<'_, SwapOutcome> {
        self.call(|stored| {
            if stored.server != row.server || stored.row.as_ref().map(|row| row.version) != expected_version {
                return SwapOutcome::Conflict;
            }
            stored.row = Some(row);
            SwapOutcome::Written
        })
    }
}
