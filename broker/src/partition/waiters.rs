//! Who waits for a partition's high watermark.

use std::collections::VecDeque;
use std::sync::Arc;

use super::AppendError;

/// Called once with the fate of an append.
pub(crate) type Completion = Box<dyn FnOnce(Result<(), AppendError>) + Send>;

/// Where a completion stands among those that one sync serves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// In the order of offsets.
    InOrder,
    /// Before those, from the last to the first. A connection sends nothing while its first answer is missing, so all of
    /// its answers leave by one system call.
    Backwards,
    /// Behind both, and behind the watchers.
    Last,
}

/// Someone to tell of each move of a high watermark.
pub(crate) trait HighWatermarkWatcher: Send + Sync {
    /// Whether it needs no more telling.
    fn is_done(&self) -> bool;
    /// The high watermark or the last stable offset moved, or the partition went offline.
    fn moved(&self);
}

/// Waiting answers and watchers. Answers are bounded by the requests that connections may have in flight, watchers
/// by one parked fetch a connection: finished ones leave with the next.
#[derive(Default)]
pub(super) struct Waiters {
    /// In order of their offsets, as far as appends are; a duplicate's may be lower.
    completions: VecDeque<(i64, (Turn, Completion))>,
    watchers: Vec<Arc<dyn HighWatermarkWatcher>>,
}

impl Waiters {
    pub(super) fn await_offset(&mut self, offset: i64, turn: Turn, completion: Completion) {
        let behind = self.completions.partition_point(|(waiting, _)| *waiting <= offset);
        self.completions.insert(behind, (offset, (turn, completion)));
    }

    pub(super) fn watch(&mut self, watcher: Arc<dyn HighWatermarkWatcher>) {
        self.watchers.retain(|watcher| !watcher.is_done());
        self.watchers.push(watcher);
    }

    /// Those to tell once the high watermark is `offset`.
    pub(super) fn up_to(&mut self, offset: i64) -> Ready {
        let reached = self.completions.partition_point(|(waiting, _)| *waiting <= offset);
        let completions = self.completions.drain(..reached).map(|(_, completion)| completion).collect();
        self.watchers.retain(|watcher| !watcher.is_done());
        Ready { completions, watchers: self.watchers.clone(), failed: None }
    }

    /// Everyone, for the offsets they wait for will not come.
    pub(super) fn all_failed(&mut self, reason: AppendError) -> Ready {
        let completions = self.completions.drain(..).map(|(_, completion)| completion).collect();
        Ready { completions, watchers: std::mem::take(&mut self.watchers), failed: Some(reason) }
    }
}

/// Answers that can be given now; run without the partition's lock.
#[derive(Default)]
#[must_use]
pub(super) struct Ready {
    completions: Vec<(Turn, Completion)>,
    watchers: Vec<Arc<dyn HighWatermarkWatcher>>,
    failed: Option<AppendError>,
}

impl Ready {
    pub(super) fn run(mut self) {
        let mut take = |wanted| self.completions.extract_if(.., |(turn, _)| *turn == wanted).collect::<Vec<_>>();
        let (in_order, last) = (take(Turn::InOrder), take(Turn::Last));
        let complete = |(_, completion): (Turn, Completion)| completion(self.failed.clone().map_or(Ok(()), Err));
        self.completions.into_iter().rev().chain(in_order).for_each(complete);
        self.watchers.iter().for_each(|watcher| watcher.moved());
        last.into_iter().for_each(complete);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    impl HighWatermarkWatcher for Sender<&'static str> {
        fn is_done(&self) -> bool {
            false
        }

        fn moved(&self) {
            self.send("consumer").expect("is heard");
        }
    }

    #[test]
    fn one_sync_serves_answers_backwards_then_coordinators_in_order_then_consumers_and_spans_last() {
        let (mut waiters, (tell, told)) = (Waiters::default(), channel());
        waiters.watch(Arc::new(tell.clone()));
        let waiting = [
            (Turn::Last, "span"),
            (Turn::InOrder, "record 1"),
            (Turn::Backwards, "answer 1"),
            (Turn::InOrder, "record 2"),
            (Turn::Backwards, "answer 2"),
            (Turn::Backwards, "not durable"),
        ];
        for (offset, (turn, name)) in (1..).zip(waiting) {
            let tell = tell.clone();
            waiters.await_offset(offset, turn, Box::new(move |_| tell.send(name).expect("is heard")));
        }
        waiters.up_to(5).run();
        assert_eq!(
            Vec::from_iter(told.try_iter()),
            ["answer 2", "answer 1", "record 1", "record 2", "consumer", "span"]
        );
    }
}
