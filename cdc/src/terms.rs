//! The terms in which this process leads its replica set, for every part that works only on the leader.

use std::future::pending;

use tokio::sync::watch;

/// A channel that has the epoch while this member leads. A single node has none, and always leads.
#[derive(Debug, Clone)]
pub struct Terms(pub Option<watch::Receiver<Option<i32>>>);

impl Terms {
    /// Whether this process leads now.
    pub fn is_leader(&self) -> bool {
        self.0.as_ref().is_none_or(|epoch| epoch.borrow().is_some())
    }

    /// Waits until this process leads, and returns the epoch. A member whose channel has closed never leads again.
    pub async fn begun(&self) -> i32 {
        let Some(mut channel) = self.0.clone() else { return 0 };
        let epoch = channel.wait_for(Option::is_some).await.ok().and_then(|epoch| *epoch);
        match epoch {
            Some(epoch) if channel.has_changed().is_ok() => epoch,
            _ => pending().await,
        }
    }

    /// Runs `work` in the current or the next term. Returns `None`, and drops it, if that term ends first.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.run_in(self.begun().await, work).await
    }

    pub(crate) async fn run_in<T>(&self, epoch: i32, work: impl Future<Output = T>) -> Option<T> {
        let Some(mut channel) = self.0.clone() else { return Some(work.await) };
        tokio::select! {
            // An error that coincides with the loss of the leadership may be caused by it.
            biased;
            _ = channel.wait_for(|current| *current != Some(epoch)) => None,
            outcome = work => Some(outcome),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn work_starts_only_on_a_leader_and_ends_with_its_term() {
        assert_eq!(Terms(None).run(async { 1 }).now_or_never(), Some(Some(1)));
        let epoch = watch::Sender::new(None);
        let terms = Terms(Some(epoch.subscribe()));
        assert_eq!(terms.run(async { 1 }).now_or_never(), None);
        for next in [None, Some(4)] {
            epoch.send_replace(Some(3));
            let mut running = Box::pin(terms.run(pending::<()>()));
            assert_eq!(running.as_mut().now_or_never(), None);
            epoch.send_replace(next);
            assert_eq!(running.now_or_never(), Some(None));
        }
        assert_eq!(terms.begun().now_or_never(), Some(4));
        drop(epoch);
        assert_eq!(terms.begun().now_or_never(), None);
    }
}
