//! An operator's access to a running replica set. The arbiter's row provides the addresses and the secret, and
//! takes the operator's ticket.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

use super::handle::{ReplicaSetCommand, ReplicaSetError};
use super::service::{AdminRequest, encode};
use super::status::{MemberRole, ReplicaSetStatus};
use super::tickets;
use crate::config::BrokerConfig;
use crate::membership::{Arbiter, ArbiterError, ArbiterRow, ArbiterState, CommandError, NodeId, Row, listed_members};
use crate::replication::{Credentials, Endpoint, PeerClient, RequestKind};

const READ_TIMEOUT: Duration = Duration::from_secs(15);
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// A member responds to a command within three of its session timeouts, which may be longer than the caller's.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// A client that sends an operator's requests to the members of a replica set.
#[derive(Clone)]
pub struct ReplicaSetAdmin {
    row: Arc<Row>,
    credentials: Credentials,
    tls: Arc<ClientConfig>,
    ticket: u64,
    /// The reason that the ticket is not in the database.
    ticket_failure: Option<ArbiterError>,
}

impl ReplicaSetAdmin {
    /// The advice to restore a backup, if electing this member would start an empty set beside it.
    pub async fn restore_advice(&self, node_id: i32) -> Option<String> {
        self.request_statuses().join_all().await.into_iter().flatten().find(|it| it.node_id == node_id)?.restore_advice
    }

    /// Reads the set's row. `config` provides `cluster.name`.
    ///
    /// It also amends the row, to prove to the members that this is their database. Without that, only
    /// [`ReplicaSetAdmin::status`] works. The members remember the proofs of the last 16 connections.
    ///
    /// # Errors
    /// [`ReplicaSetError`] if the row is missing or unreadable, or the trust store cannot be used.
    pub async fn connect(arbiter: &dyn Arbiter, config: &BrokerConfig) -> Result<Self, ReplicaSetError> {
        let (admin, stored) = Self::read(arbiter, config).await?;
        let posted = tokio::time::timeout(READ_TIMEOUT, tickets::post(arbiter, stored, admin.ticket)).await;
        let posted = posted.unwrap_or_else(|_| Err(ArbiterError::new("it did not respond in time")));
        Ok(Self { ticket_failure: posted.err(), ..admin })
    }

    /// As [`ReplicaSetAdmin::connect`], but writes nothing, and so cannot run commands.
    ///
    /// # Errors
    /// Likewise.
    pub async fn connect_read_only(arbiter: &dyn Arbiter, config: &BrokerConfig) -> Result<Self, ReplicaSetError> {
        Ok(Self::read(arbiter, config).await?.0)
    }

    async fn read(arbiter: &dyn Arbiter, config: &BrokerConfig) -> Result<(Self, ArbiterRow), ReplicaSetError> {
        let unreachable = |cause: String| ReplicaSetError::new(ArbiterState::Unreachable(cause));
        let reading = tokio::time::timeout(READ_TIMEOUT, arbiter.read()).await;
        let reading = reading.map_err(|_| unreachable("it did not respond in time".to_owned()))?;
        let reading = reading.map_err(|error| unreachable(error.to_string()))?;
        let stored = reading.row.ok_or_else(|| {
            let name = config.cluster_name();
            ReplicaSetError::new(format!(
                "the database has no replica set named {name}. Check --cluster and cluster.name"
            ))
        })?;
        let (mut row, secret) = Row::decode(&stored).ok_or_else(|| ReplicaSetError::new(ArbiterState::Unreadable))?;
        row.members = listed_members(&row, &stored, reading.server);
        let tls = pillion_tls::unverifying_client().map_err(ReplicaSetError::new)?;
        let credentials = Credentials::new(&row.cluster_id, secret.as_bytes(), None);
        credentials.allow_plaintext(row.allows_plaintext);
        Ok((Self { credentials, row: Arc::new(row), tls, ticket: rand::random(), ticket_failure: None }, stored))
    }

    /// The leader's view of the set or, if no leader responds, that of the member with the latest epoch.
    ///
    /// # Errors
    /// [`ReplicaSetError`] if no member responds.
    pub async fn status(&self) -> Result<ReplicaSetStatus, ReplicaSetError> {
        let (mut calls, mut statuses, mut failures) = (self.request_statuses(), Vec::new(), Vec::new());
        while let Some(Ok(response)) = calls.join_next().await {
            match response {
                Ok(status) if status.role == MemberRole::Leader && status.epoch >= self.row.epoch => return Ok(status),
                Ok(status) => statuses.push(status),
                Err(error) => failures.push(error.to_string()),
            }
        }
        failures.sort();
        let latest = statuses.into_iter().max_by_key(|it| (it.epoch, it.leader == Some(it.node_id), -it.node_id));
        latest.ok_or_else(|| {
            let in_sync = Vec::from_iter(&self.row.in_sync);
            ReplicaSetError::new(format!(
                "no member responds. The in-sync members are {in_sync:?}.\n{}",
                failures.join("\n")
            ))
        })
    }

    /// Runs a command on the member that is responsible for it.
    ///
    /// # Errors
    /// [`ReplicaSetError`] if that member cannot be reached or refuses.
    pub async fn execute(&self, command: ReplicaSetCommand) -> Result<(), ReplicaSetError> {
        let status = match command {
            ReplicaSetCommand::ElectUnclean { node_id } => self.call(node_id, AdminRequest::Status).await?,
            _ => self.status().await?,
        };
        let request = AdminRequest::ExecuteWithTicket(command.into(), self.ticket);
        match (self.call(status.node_id, request).await?, &self.ticket_failure) {
            (Err(CommandError::OtherDatabase), Some(error)) => Err(ReplicaSetError::new(format!(
                "cannot write to pillion_replica_sets, which proves that this is the members' database: {error}"
            ))),
            (outcome, _) => outcome.map_err(ReplicaSetError::new),
        }
    }

    /// Describes the acknowledged records that a command may lose now, if there are any.
    pub async fn possible_loss(&self, command: ReplicaSetCommand) -> Option<String> {
        if !matches!(command, ReplicaSetCommand::Repair | ReplicaSetCommand::ElectUnclean { .. }) {
            return None;
        }
        let statuses = Vec::from_iter(self.request_statuses().join_all().await.into_iter().flatten());
        let responds = |node_id| statuses.iter().any(|status| status.node_id == node_id);
        let status = match command {
            ReplicaSetCommand::ElectUnclean { node_id } => statuses.iter().find(|status| status.node_id == node_id)?,
            _ => statuses.iter().filter(|status| status.arbiter_problem.is_some()).max_by_key(|status| status.epoch)?,
        };
        let in_sync = Vec::from_iter(status.members.iter().filter(|member| member.is_in_sync));
        let absent = Vec::from_iter(status.members.iter().map(|member| member.node_id).filter(|id| !responds(*id)));
        let (node_id, is_in_sync) =
            (status.node_id, in_sync.iter().any(|it| it.node_id == status.node_id && !it.is_silent));
        let is_safe = match command {
            ReplicaSetCommand::Repair => absent.len() < status.min_in_sync_replicas.min(in_sync.len()),
            _ => status.leader.is_some() || (is_in_sync && status.is_verified),
        };
        if is_safe {
            return None;
        }
        let mut loss = match absent.is_empty() {
            true => format!("The records, offsets and topic changes that node {node_id} lacks will be lost."),
            false => format!(
                "Nodes {absent:?} do not respond. The records, offsets and topic changes that only they have will be lost."
            ),
        };
        if let Ok((count, ends)) = self.call::<(usize, Vec<(String, i64)>)>(node_id, AdminRequest::Ends).await {
            loss += &format!(" Node {node_id} has records in {count} partitions, and lacks any from these offsets on:");
            loss.extend(ends.iter().map(|(partition, end)| format!("\n  {partition}  {end}")));
            loss.extend((count > ends.len()).then(|| format!("\n  and {} more", count - ends.len())));
        }
        Some(loss)
    }

    fn request_statuses(&self) -> JoinSet<Result<ReplicaSetStatus, ReplicaSetError>> {
        let request = |(admin, node_id): (Self, NodeId)| async move { admin.call(node_id, AdminRequest::Status).await };
        self.row.members.iter().map(|member| (self.clone(), member.node_id)).map(request).collect()
    }

    async fn call<T: DeserializeOwned>(&self, node_id: NodeId, request: AdminRequest) -> Result<T, ReplicaSetError> {
        let member =
            self.row.member(node_id).ok_or_else(|| ReplicaSetError::new(CommandError::UnknownMember(node_id)))?;
        let (address, credentials, tls) =
            (member.peer_address.clone(), self.credentials.clone(), Some(self.tls.clone()));
        let client = PeerClient::new(Endpoint { node_id, address, credentials, tls });
        let timeout =
            if matches!(request, AdminRequest::Status | AdminRequest::Ends) { STATUS_TIMEOUT } else { COMMAND_TIMEOUT };
        let failed =
            |cause: String| ReplicaSetError::new(format!("node {node_id} at {:?}: {cause}", member.peer_address));
        let response = client.call(RequestKind::Command, &encode(&request).unwrap_or_default(), timeout).await;
        let response = response.map_err(|error| failed(error.to_string()))?;
        serde_json::from_slice(&response)
            .map_err(|_| failed("its response is not understood. Use the same release of pillion".to_owned()))
    }
}
