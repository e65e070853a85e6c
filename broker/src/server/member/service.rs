//! A member's responses on its peer listener, and the forwarding of clients' requests to the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustls::ServerConfig;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::handle::{Input, Shared};
use crate::api::dispatch::forwarding;
use crate::membership::{ArbiterState, Command, CommandError, Member, Status};
use crate::replication::{Credentials, Leader, PeerId, PeerService, RequestKind, Response, recovery};
use crate::state::cluster::ForwardError;

/// The time that the leader gets for a forwarded request. It is Kafka's default `request.timeout.ms`.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);

/// The partitions in a response to [`AdminRequest::Ends`].
const ENDS_MAX: usize = 10;

/// An operator's request, in JSON.
#[derive(Serialize, Deserialize)]
pub(super) enum AdminRequest {
    /// The response is a `ReplicaSetStatus`.
    Status,
    /// The response is a `Result<(), CommandError>`.
    ExecuteWithTicket(Command, u64),
    /// The response is the number of partitions with records, and the names and end offsets of some.
    Ends,
}

impl PeerService for Shared {
    fn credentials(&self) -> Option<Credentials> {
        self.credentials.lock().clone()
    }

    fn tls(&self) -> Option<Arc<ServerConfig>> {
        Some(Arc::clone(&self.tls.server))
    }

    fn respond(&self, caller: Option<PeerId>, kind: RequestKind, request: Bytes) -> Response<'_> {
        Box::pin(async move {
            match kind {
                RequestKind::Status => self.exchange_status(caller?, &request).await,
                RequestKind::Command => self.administer(&request).await,
                RequestKind::Forward => Some(self.run_forwarded(caller?, request).await.unwrap_or_default()),
                RequestKind::Heal => self.serve_intact_batches(caller?, request).await,
                RequestKind::Recover => self.serve_recovery(caller?, request).await,
                RequestKind::Users => self.accept_users(caller?, request).await,
            }
        })
    }

    fn leader(&self) -> Option<Arc<Leader>> {
        self.links.lock().fetch_service.clone()
    }
}

impl Shared {
    async fn exchange_status(&self, caller: PeerId, request: &[u8]) -> Option<Bytes> {
        let status: Box<Status> = serde_json::from_slice(request).ok()?;
        if (status.member.node_id, status.member.directory_id) != (caller.node_id, caller.directory_id) {
            return None;
        }
        let (reply, own) = oneshot::channel();
        self.inputs.send(Input::Status(status, reply)).await.ok()?;
        encode(&own.await.ok()?)
    }

    async fn administer(&self, request: &[u8]) -> Option<Bytes> {
        match serde_json::from_slice(request).ok()? {
            AdminRequest::Status => encode(&self.status()),
            AdminRequest::ExecuteWithTicket(command, ticket) => encode(&match self.arbiter.accepts(ticket).await {
                Ok(true) => self.command(command).await,
                Ok(false) => Err(CommandError::OtherDatabase),
                Err(error) => Err(CommandError::Arbiter(ArbiterState::Unreachable(error.to_string()).to_string())),
            }),
            AdminRequest::Ends => {
                let topics = self.observed.state.upgrade()?.topics.snapshot();
                let partitions = topics.all().flat_map(|topic| &topic.partitions);
                let mut ends = partitions.map(|it| (it, it.offsets().log_end_offset)).filter(|(_, end)| *end > 0);
                let named =
                    ends.by_ref().take(ENDS_MAX).map(|(it, end)| (format!("{}-{}", it.topic(), it.index()), end));
                let named = Vec::from_iter(named);
                encode(&(named.len() + ends.count(), named))
            }
        }
    }

    /// Returns `None` unless the row lists the caller.
    pub(super) fn check_member(&self, caller: PeerId) -> Option<()> {
        let is_caller = |it: &Member| (it.node_id, it.directory_id) == (caller.node_id, caller.directory_id);
        self.view.borrow().members.iter().any(is_caller).then_some(())
    }

    async fn serve_recovery(&self, caller: PeerId, request: Bytes) -> Option<Bytes> {
        self.check_member(caller)?;
        let (epoch, has_logs) = self.local.lock().following?;
        let standing = self.view.borrow().standing;
        if !has_logs {
            return recovery::respond(None, epoch, standing, &request);
        }
        let reading = {
            let (links, state) = (self.links.lock(), self.observed.state.upgrade()?);
            links.tasks.as_ref()?.spawn_blocking(move || recovery::respond(Some(&state), epoch, standing, &request))
        };
        reading.await.ok()?
    }

    /// Returns `None` if the request was not run.
    async fn run_forwarded(&self, caller: PeerId, request: Bytes) -> Option<Bytes> {
        self.check_member(caller)?;
        let running = {
            let links = self.links.lock();
            let (state, resources) = (self.observed.state.upgrade()?, self.observed.resources.upgrade()?);
            // The term waits for this task, which also outlasts a follower that disconnects.
            links.tasks.as_ref()?.spawn(forwarding::serve(state, resources, request))
        };
        running.await.ok()
    }

    /// Makes one attempt to send a client's request to the leader.
    pub(super) async fn forward(self: Arc<Self>, request: Bytes) -> Result<Bytes, ForwardError> {
        let (leader, ended) = self.links.lock().leader.clone().ok_or(ForwardError::NotSent)?;
        match ended.run_until_cancelled(leader.call(RequestKind::Forward, &request, FORWARD_TIMEOUT)).await {
            Some(Ok(response)) => Ok(response),
            Some(Err(error)) if !error.was_sent => Err(ForwardError::NotSent),
            _ => Err(ForwardError::OutcomeUnknown),
        }
    }
}

pub(super) fn encode(message: &impl Serialize) -> Option<Bytes> {
    serde_json::to_vec(message).ok().map(Bytes::from)
}
