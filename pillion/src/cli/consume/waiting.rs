//! `pillion consume --wait`: waits until the broker is up and the topics exist.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, anyhow};
use pillion_client::{AdminError, Client, ClientError, ConnectionError, ErrorCode, Offset};

use crate::cli::cluster::Cluster;
use crate::cli::text::escaped;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Connects and returns once every topic exists. Waiting never creates a topic.
///
/// # Errors
/// After `limit`, or at a failure that waiting cannot fix, such as a wrong password.
pub(super) async fn connect(cluster: &Cluster, topics: &[String], limit: Duration) -> Result<Client> {
    let mut awaited = String::new();
    let outcome = tokio::time::timeout(limit, wait(cluster, topics, &mut awaited)).await;
    outcome.unwrap_or_else(|_| {
        let awaited = if awaited.is_empty() { "the broker" } else { &awaited };
        Err(anyhow!("timed out waiting for {awaited}; check the name and the address, or give --wait more time"))
    })
}

async fn wait(cluster: &Cluster, topics: &[String], awaited: &mut String) -> Result<Client> {
    let mut pause = async |what: String| {
        if *awaited != what {
            let _ = writeln!(std::io::stderr(), "Waiting for {}...", escaped(&what));
            *awaited = what;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let broker = format!("a broker at {}", cluster.config.bootstrap_servers.join(","));
    let client = loop {
        match cluster.try_connect().await {
            Ok(client) => break client,
            Err(error) if error.needs_other_settings() => return Err(cluster.explain(error)),
            Err(ClientError::NoBootstrapServer {
                source: Some(cause @ ConnectionError::ClosedEarly { .. }), ..
            }) => {
                pause(format!("{broker} ({cause})")).await;
            }
            Err(_) => pause(broker.clone()).await,
        }
    };
    for topic in topics {
        while let Err(error) = client.admin().list_offsets(topic, Offset::Latest).await {
            match error {
                _ if is_unknown_topic(&error) => pause(format!("topic {topic} to be created")).await,
                AdminError::Client(error @ ClientError::TimedOut { .. }) if !error.needs_other_settings() => {
                    pause(broker.clone()).await;
                }
                error => return Err(error.into()),
            }
        }
    }
    Ok(client)
}

/// Whether a request failed because its topic does not exist.
pub(super) fn is_unknown_topic(error: &AdminError) -> bool {
    error.error_code() == Some(ErrorCode::UnknownTopicOrPartition)
}
