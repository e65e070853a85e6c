//! An operator's access to a running replica set. The arbiter's row provides the addresses and the secret.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

use super::handle::{ReplicaSetCommand, ReplicaSetError};
use super::service::{AdminRequest, encode};
use super::status::{MemberRole, ReplicaSetStatus};
use crate::config::BrokerConfig;
use crate::membership::{Arbiter, ArbiterState, CommandError, NodeId, Row};
use crate::replication::{Credentials, Endpoint, PeerClient, RequestKind};
use crate::security::authentication::PeerTls;

const READ_TIMEOUT: Duration = Duration::from_secs(15);
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// A member responds to a command within three of its session timeouts, which may be longer than the caller's.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// A client that sends an operator's requests to the members of a replica set.
#[derive(Clone)]
pub struct ReplicaSetAdmin {
    row: Arc<Row>,
    credentials: Credentials,
    tls: Option<Arc<ClientConfig>>,
}

impl ReplicaSetAdmin {
    /// Reads the set's row. `config` provides `cluster.name`, `cluster.security.protocol` and the trust store.
    ///
    /// # Errors
    /// [`ReplicaSetError`] if the row is missing or unreadable, or the trust store cannot be used.
    pub async fn connect(arbiter: &dyn Arbiter, config: &BrokerConfig) -> Result<Self, ReplicaSetError> {
        let unreachable = |cause: String| ReplicaSetError::new(ArbiterState::Unreachable(cause));
        let reading = tokio::time::timeout(READ_TIMEOUT, arbiter.read()).await;
        let reading = reading.map_err(|_| unreachable("it did not respond in time".to_owned()))?;
        let stored = reading.map_err(|error| unreachable(error.to_string()))?.row.ok_or_else(|| {
            let name = config.cluster_name();
            ReplicaSetError::new(format!(
                "the database has no replica set named {name}. Check --cluster and cluster.name"
            ))
        })?;
        let (row, secret) = Row::decode(&stored).ok_or_else(|| ReplicaSetError::new(ArbiterState::Unreadable))?;
        let config = config.clone();
        let tls = tokio::task::spawn_blocking(move || PeerTls::load_client(&config)).await;
        let tls = tls.map_err(ReplicaSetError::new)?.map_err(ReplicaSetError::new)?;
        Ok(Self { credentials: Credentials::new(&row.cluster_id, secret.as_bytes(), None), row: Arc::new(row), tls })
    }

    /// The leader's view of the set or, if no leader responds, that of the member with the latest epoch.
    ///
    /// # Errors
    /// [`ReplicaSetError`] if no member responds.
    pub async fn status(&self) -> Result<ReplicaSetStatus, ReplicaSetError> {
        let mut calls = JoinSet::new();
        for node_id in self.row.members.iter().map(|member| member.node_id) {
            let admin = self.clone();
            calls.spawn(async move { admin.call::<ReplicaSetStatus>(node_id, AdminRequest::Status).await });
        }
        let (mut statuses, mut failures) = (Vec::new(), Vec::new());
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
        let node_id = match command {
            ReplicaSetCommand::ElectUnclean { node_id } => node_id,
            _ => self.status().await?.node_id,
        };
        let outcome: Result<(), CommandError> = self.call(node_id, AdminRequest::Execute(command.into())).await?;
        outcome.map_err(ReplicaSetError::new)
    }

    async fn call<T: DeserializeOwned>(&self, node_id: NodeId, request: AdminRequest) -> Result<T, ReplicaSetError> {
        let member =
            self.row.member(node_id).ok_or_else(|| ReplicaSetError::new(CommandError::UnknownMember(node_id)))?;
        let (address, credentials, tls) = (member.peer_address.clone(), self.credentials.clone(), self.tls.clone());
        let client = PeerClient::new(Endpoint { node_id, address, credentials, tls });
        let timeout = if matches!(request, AdminRequest::Status) { STATUS_TIMEOUT } else { COMMAND_TIMEOUT };
        let failed =
            |cause: String| ReplicaSetError::new(format!("node {node_id} at {:?}: {cause}", member.peer_address));
        let response = client.call(RequestKind::Command, &encode(&request).unwrap_or_default(), timeout).await;
        let response = response.map_err(|error| failed(error.to_string()))?;
        serde_json::from_slice(&response)
            .map_err(|_| failed("its response is not understood. Use the same release of pillion".to_owned()))
    }
}
