//! Creates the topics of `KAFKA_CREATE_TOPICS` before the broker starts.
//!
//! A first, short run of the broker listens on a loopback port only. No client can then auto-create a topic with other
//! settings first, and the advertised addresses need not be reachable from inside the container. A member of a
//! replica set cannot run alone, so it creates them when it first leads.

use std::time::Duration;

use anyhow::{Context, Result};
use pillion_broker::{Broker, RunningBroker};
use pillion_cdc::Terms;
use pillion_client::{Client, ClientConfig, ErrorCode, NewTopic};
use pillion_console::Cluster;
use tokio_util::task::AbortOnDropHandle;

use crate::config::Configuration;
use crate::own_broker;

/// The time that the broker has to create all topics.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Creates the topics that are missing. A failure is logged: a broker on a full disk must still start.
///
/// # Errors
/// When the broker cannot start or stop.
pub(crate) async fn create(configuration: &Configuration) -> Result<()> {
    let is_needed = !configuration.initial_topics.is_empty() && configuration.arbiter.is_none();
    let Some(config) = configuration.broker.as_ref().filter(|_| is_needed) else { return Ok(()) };
    let broker = Broker::start(own_broker::private(config)).await?;
    if let Err(error) = request(own_broker::cluster(&broker), configuration.initial_topics.clone()).await {
        tracing::error!("KAFKA_CREATE_TOPICS: {error:#}");
    }
    broker.shutdown().await.context("the broker did not stop cleanly after it created KAFKA_CREATE_TOPICS")
}

/// In a member of a replica set, starts a task that creates the missing topics once that member leads.
pub(crate) fn create_as_leader(broker: &RunningBroker, topics: Vec<NewTopic>) -> Option<AbortOnDropHandle<()>> {
    let terms = Terms(Some(broker.replica_set().filter(|_| !topics.is_empty())?.leadership()));
    let cluster = own_broker::cluster(broker);
    Some(AbortOnDropHandle::new(tokio::spawn(async move {
        terms.begun().await;
        if let Err(error) = request(cluster, topics).await {
            tracing::error!("KAFKA_CREATE_TOPICS: {error:#}");
        }
    })))
}

/// Creates the missing topics in a running broker.
pub(crate) async fn request(Cluster { bootstrap_servers, security }: Cluster, topics: Vec<NewTopic>) -> Result<()> {
    let client = Client::connect(ClientConfig { bootstrap_servers, security, ..ClientConfig::default() }).await?;
    let outcomes = client.admin().create_topics(topics, TIMEOUT).await;
    client.shutdown().await;
    for error in outcomes?.into_iter().filter_map(|outcome| outcome.result.err()) {
        if error.error_code() != Some(ErrorCode::TopicAlreadyExists) {
            tracing::error!("KAFKA_CREATE_TOPICS: {error}");
        }
    }
    Ok(())
}
