//! A client of the cluster, connected when it is first needed.

use std::collections::HashMap;
use std::time::Duration;

use axum::http::StatusCode;
use pillion_client::{Client, ClientConfig};
use tokio::sync::Mutex;

use super::error::ApiError;
use crate::watched::Watched;

/// Longest wait for an answer of the cluster's.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A decoded response takes up to this many times its size.
const DECODED_RATIO: usize = 8;
/// The size of a topic, without its name, and of a partition in a Metadata response, rounded up.
const TOPIC_BYTES: usize = 64;
const PARTITION_BYTES: usize = 64;
/// A client requests the metadata of all its topics again for each new one, which takes quadratic time without a limit.
const TRACKED_TOPICS_MAX: usize = 200;

/// Connects to the cluster that is watched.
pub(super) struct ClusterClient {
    watched: Watched,
    client: Mutex<Option<Client>>,
    /// The largest response that the client keeps.
    response_bytes_max: usize,
    /// The most metadata that the client caches.
    tracked_bytes_max: usize,
    /// The topics that the client refreshes, with their size in a Metadata response.
    tracked: parking_lot::Mutex<HashMap<String, usize>>,
}

impl ClusterClient {
    /// `request_bytes` is the memory of a request that receives a large response. The memory for cached metadata is
    /// divided among `clients`.
    pub(super) fn new(watched: Watched, request_bytes: usize, clients: usize) -> Self {
        let response_bytes_max = request_bytes / DECODED_RATIO;
        let tracked_bytes_max = (response_bytes_max / 4).min(1 << 20) / clients;
        Self {
            watched,
            client: Mutex::default(),
            response_bytes_max,
            tracked_bytes_max,
            tracked: parking_lot::Mutex::default(),
        }
    }

    /// The client, for reading a topic or its offsets. It knows the partitions that the topic has now.
    ///
    /// # Errors
    /// As [`ClusterClient::get`], or if the topic does not exist.
    pub(super) async fn for_topic(&self, topic: &str) -> Result<Client, ApiError> {
        let described = self.for_leader().await?.admin().describe_topics(&[topic.to_owned()]).await?;
        self.for_known_topic(topic, described.first().map_or(0, |topic| topic.partitions.len())).await
    }

    /// [`ClusterClient::for_topic`] for a topic whose number of partitions the same request has just read from the cluster.
    ///
    /// # Errors
    /// As [`ClusterClient::get`].
    pub(super) async fn for_known_topic(&self, topic: &str, partitions: usize) -> Result<Client, ApiError> {
        self.check_leader()?;
        self.track(topic, partitions).await;
        let client = self.get().await?;
        // A client notices a new leader from the error of a request, but no error reports an added partition.
        if client.known_partitions(topic).is_some_and(|cached| cached != partitions) {
            client.refresh_metadata().await?;
        }
        Ok(client)
    }

    /// The client, for a request that only a replica set's leader serves.
    ///
    /// # Errors
    /// As [`ClusterClient::get`], or on a follower that cannot reach the leader as a client.
    pub(super) async fn for_leader(&self) -> Result<Client, ApiError> {
        self.check_leader()?;
        self.get().await
    }

    /// # Errors
    /// On a follower that cannot reach the leader as a client.
    pub(super) fn check_leader(&self) -> Result<(), ApiError> {
        let set = self.watched.replica_set().filter(|_| self.watched.is_secured() && self.watched.is_follower());
        set.map_or(Ok(()), |set| Err(ApiError::of_follower(&set.status())))
    }

    /// The client; it is kept, and finds brokers again by itself.
    ///
    /// # Errors
    /// When there is no cluster yet, or nobody answers.
    pub(super) async fn get(&self) -> Result<Client, ApiError> {
        let mut kept = self.client.lock().await;
        if let Some(client) = &*kept {
            return Ok(client.clone());
        }
        let Some(cluster) = self.watched.cluster() else {
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the broker has not started yet"));
        };
        let config = ClientConfig {
            bootstrap_servers: cluster.bootstrap_servers,
            client_id: "pillion-console".to_owned(),
            security: cluster.security,
            request_timeout: REQUEST_TIMEOUT,
            max_response_size: Some(self.response_bytes_max),
            ..ClientConfig::default()
        };
        let client = Client::connect(config).await.map_err(|error| ApiError::upstream(&error))?;
        *kept = Some(client.clone());
        Ok(client)
    }

    /// Accounts for a topic's metadata. A client caches and refreshes the metadata of every topic that it has read, so it
    /// is replaced before those fill a response, or become too many.
    async fn track(&self, topic: &str, partitions: usize) {
        let mut kept = self.client.lock().await;
        let mut tracked = self.tracked.lock();
        let bytes = TOPIC_BYTES + topic.len() + partitions * PARTITION_BYTES;
        tracked.remove(topic);
        let is_too_large = !tracked.is_empty() && tracked.values().sum::<usize>() + bytes > self.tracked_bytes_max;
        if is_too_large || tracked.len() >= TRACKED_TOPICS_MAX {
            *kept = None;
            tracked.clear();
        }
        tracked.insert(topic.to_owned(), bytes);
    }
}
