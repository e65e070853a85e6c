//! The parts that run beside the broker, and the handles that start, hold and stop them.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use anyhow::{Result, anyhow};
use futures_util::FutureExt;
use pillion_broker::ReplicaSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::work::{Name, Work};

/// All parts of the process. A restored directory that is on hold has none.
#[derive(Default)]
pub(crate) struct Parts(Vec<Part>);

pub(crate) struct Part {
    /// A change takes effect at the next start.
    pub(crate) work: Work,
    replica_set: Option<ReplicaSet>,
    stop: CancellationToken,
    task: Option<AbortOnDropHandle<Result<()>>>,
}

impl Parts {
    /// The part does not run until it is started. In a replica set, it then works only while this member leads.
    pub(super) fn add(&mut self, work: Work, replica_set: Option<ReplicaSet>) -> &mut Part {
        let index = self.0.len();
        self.0.push(Part { work, replica_set, stop: CancellationToken::new(), task: None });
        &mut self.0[index]
    }

    pub(crate) fn named(&mut self, names: &[Name]) -> impl Iterator<Item = &mut Part> {
        self.0.iter_mut().filter(|part| names.contains(&part.work.name()))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Work> {
        self.0.iter().map(|part| &part.work)
    }

    /// Waits until a part ends by itself. It is cancel safe.
    pub(super) async fn failure(&mut self) -> (&Work, anyhow::Error) {
        let ended = poll_fn(|context| {
            let mut polled =
                self.0.iter_mut().enumerate().map(|(index, part)| part.poll(context).map(|it| (index, it)));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        let (index, outcome) = ended.await;
        let work = &self.0[index].work;
        (work, outcome.err().unwrap_or_else(|| anyhow!("the {} stopped unexpectedly", work.name().kind)))
    }

    /// Stops the connectors last and together: the other parts rely on them, and only they have something to finish.
    pub(super) async fn stop(self) -> Result<()> {
        let (connectors, others): (Vec<_>, _) =
            self.0.into_iter().partition(|it| matches!(it.work, Work::Connector(_)));
        for mut part in others.into_iter().rev() {
            part.hold().await;
        }
        connectors.iter().for_each(|part| part.stop.cancel());
        let mut outcome = Ok(());
        for mut part in connectors {
            outcome = outcome.and(part.stop().await);
        }
        outcome
    }
}

impl Part {
    /// Starts the part unless it is running.
    pub(crate) fn start(&mut self) {
        if !self.is_running() {
            self.stop = CancellationToken::new();
            self.task = Some(AbortOnDropHandle::new(self.work.spawn(self.replica_set.clone(), self.stop.clone())));
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.task.is_some()
    }

    /// Stops the part until it is started again, and clears its failure.
    pub(crate) async fn hold(&mut self) {
        if let Err(error) = self.stop().await {
            tracing::warn!("{error:#}");
        }
        self.work.show_as_held();
    }

    /// Starts it again without waiting for its backoff.
    pub(crate) async fn restart(&mut self) {
        self.hold().await;
        self.start();
    }

    async fn stop(&mut self) -> Result<()> {
        self.stop.cancel();
        let outcome = if self.is_running() { poll_fn(|context| self.poll(context)).await } else { Ok(()) };
        let name = self.work.name();
        outcome.map_err(|error| name.attribute(error.context(format!("the {} did not stop cleanly", name.kind))))
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        let Some(task) = &mut self.task else { return Poll::Pending };
        let outcome = ready!(task.poll_unpin(context));
        self.task = None;
        Poll::Ready(outcome?)
    }
}
