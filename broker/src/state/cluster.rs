//! The replica set as the handlers of one term see it.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::membership::{Command, CommandError, View};

/// What a term does for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Following,
    /// A new leader that does not serve yet.
    Gated,
    Serving,
    /// A leader that completes what it has begun, and accepts nothing new.
    Draining,
}

/// Why a forwarded request got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ForwardError {
    /// No leader has received it.
    NotSent,
    /// The leader may have carried it out.
    OutcomeUnknown,
}

/// The leader's response to a forwarded request.
pub(crate) type Forwarded = Pin<Box<dyn Future<Output = Result<Bytes, ForwardError>> + Send>>;

/// Makes one attempt to send a request to the current leader.
pub(crate) type Forwarder = Arc<dyn Fn(Bytes) -> Forwarded + Send + Sync>;

/// A command, and the channel for its outcome.
pub(crate) type PendingCommand = (Command, oneshot::Sender<Result<(), CommandError>>);

/// The link between one term's handlers and the member that runs the term.
pub(crate) struct ClusterHandle {
    view: watch::Receiver<Arc<View>>,
    phase: watch::Sender<Phase>,
    commands: mpsc::Sender<PendingCommand>,
    forwarder: Forwarder,
    end_term: CancellationToken,
}

impl ClusterHandle {
    /// The handle of a term that starts as [`Phase::Following`]. The member ends the term when `end_term` is cancelled.
    pub(crate) fn new(
        view: watch::Receiver<Arc<View>>,
        commands: mpsc::Sender<PendingCommand>,
        forwarder: Forwarder,
        end_term: CancellationToken,
    ) -> Self {
        Self { view, phase: watch::Sender::new(Phase::Following), commands, forwarder, end_term }
    }

    pub(crate) fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    pub(crate) fn set_phase(&self, phase: Phase) {
        self.phase.send_replace(phase);
    }

    /// Completes at the first change of the view or the phase after this call.
    pub(crate) fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let (mut view, mut phase) = (self.view.clone(), self.phase.subscribe());
        view.mark_unchanged();
        async move {
            tokio::select! {
                Ok(()) = view.changed() => {}
                _ = phase.changed() => {}
            }
        }
    }

    /// Completes with the first view in which a leader of an epoch after `epoch` serves. It outlasts the term.
    pub(crate) fn next_leader(&self, epoch: i32) -> impl Future<Output = Option<Arc<View>>> + Send + use<> {
        let mut view = self.view.clone();
        async move { view.wait_for(|view| view.epoch > epoch && view.leader.is_some()).await.ok().map(|it| Arc::clone(&it)) }
    }

    /// Runs an operator's command on this member.
    ///
    /// # Errors
    /// [`CommandError`].
    pub(crate) async fn command(&self, command: Command) -> Result<(), CommandError> {
        let (reply, outcome) = oneshot::channel();
        self.commands.try_send((command, reply)).map_err(|_| CommandError::Busy)?;
        outcome.await.unwrap_or(Err(CommandError::TimedOut))
    }

    /// Makes one attempt to send a request to the current leader.
    pub(crate) fn forward(&self, request: Bytes) -> Forwarded {
        (self.forwarder)(request)
    }

    /// Cancelled when the term ends. Cancelling it asks the member to end the term.
    pub(crate) fn term_end(&self) -> &CancellationToken {
        &self.end_term
    }
}
