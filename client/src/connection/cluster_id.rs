//! Detects that a broker's address has come to lead to another cluster, where offsets, producer ids and transactions of
//! the first one mean nothing.

use std::sync::{Mutex, PoisonError};

use pillion_wire::messages::MetadataRequest;

use super::{Connection, ConnectionError, Connector};

/// The id of the cluster that a client talks to, once a broker has reported one.
#[derive(Debug, Default)]
pub(crate) struct ClusterId(Mutex<Option<String>>);

impl Connector {
    /// Compares the cluster id in a Metadata response with the known one, and logs a change.
    ///
    /// # Errors
    /// [`ConnectionError::Closed`] when it changed and the client is shut down for that.
    pub(crate) fn check_cluster_id(&self, connection: &Connection, id: Option<&str>) -> Result<(), ConnectionError> {
        let Some(id) = id.filter(|id| !id.is_empty()) else { return Ok(()) };
        let mut known = self.cluster_id.0.lock().unwrap_or_else(PoisonError::into_inner);
        let expected = known.get_or_insert_with(|| id.to_owned());
        if expected == id {
            return Ok(());
        }
        let address = &*connection.address;
        let action = if self.config.stop_on_cluster_change {
            "closing all connections"
        } else {
            "continuing with the new cluster"
        };
        if !self.cancelled.is_cancelled() {
            tracing::warn!("{address} now belongs to another Kafka cluster (id {id}, was {expected}); {action}");
        }
        if self.config.stop_on_cluster_change {
            self.cancelled.cancel();
            return Err(ConnectionError::Closed { address: address.to_owned() });
        }
        id.clone_into(expected);
        Ok(())
    }

    /// Asks a new connection for its cluster id, if a change must stop the client before anything is written.
    pub(super) async fn verify_cluster(&self, connection: &Connection) -> Result<(), ConnectionError> {
        let is_known = self.cluster_id.0.lock().unwrap_or_else(PoisonError::into_inner).is_some();
        if !(self.config.stop_on_cluster_change && is_known) {
            return Ok(());
        }
        let request =
            MetadataRequest { topics: Some(Vec::new()), allow_auto_topic_creation: false, ..Default::default() };
        let response = connection.request(&request).await?;
        self.check_cluster_id(connection, response.cluster_id.as_deref())
    }
}
