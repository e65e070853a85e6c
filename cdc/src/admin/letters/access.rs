//! Finds out what the ACLs allow without a request that the cluster would log as denied.
//!
//! A missing topic looks like one that the user may not describe. So Alter on the dead-letter topic, which only
//! `acl grant --dead-letters` and unrestricted access include, stands for the permission to use its state topic.

use pillion_client::AclOperation::{self, Alter};
use pillion_client::Client;

use super::{LetterError, state_topic};

/// Whether the user may perform these operations on a topic that it may describe; `None` if the topic is missing.
pub(in crate::admin) async fn permits(
    client: &Client,
    topic: &str,
    needed: &[AclOperation],
) -> Result<Option<bool>, LetterError> {
    let allowed = client.admin().topic_operations(topic).await?;
    Ok(allowed.map(|allowed| needed.iter().all(|operation| allowed & (1 << *operation as i32) != 0)))
}

/// Whether a topic exists, and the user may describe it.
pub(super) async fn is_visible(client: &Client, topic: &str) -> Result<bool, LetterError> {
    Ok(client.admin().list_topics().await?.iter().any(|listed| listed.name == topic))
}

/// Fails unless the user may perform these operations on the states of the letters in `topic`.
pub(super) async fn check_states(client: &Client, topic: &str, needed: &[AclOperation]) -> Result<(), LetterError> {
    let states = state_topic(topic);
    let is_allowed = permits(client, topic, &[Alter]).await? != Some(false)
        || is_visible(client, &states).await? && permits(client, &states, needed).await? == Some(true);
    if is_allowed { Ok(()) } else { Err(LetterError::denied(topic)) }
}
