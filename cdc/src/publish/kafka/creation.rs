//! The request that creates one of the connector's topics.

use pillion_client::{Admin, AdminError, ErrorCode, NewTopic};

use super::CREATE_TIMEOUT;
use crate::config::TopicCreation;

/// Creates a topic, or with `validate_only` only asks whether it could.
///
/// # Errors
/// The cluster's refusal, including TOPIC_ALREADY_EXISTS.
pub(crate) async fn create_topic(
    admin: &Admin,
    wanted: NewTopic,
    rules: &TopicCreation,
    validate_only: bool,
) -> Result<(), AdminError> {
    let outcome = request(admin, wanted.clone(), validate_only).await;
    if !rules.allows_fewer_replicas || !outcome.as_ref().is_err_and(exceeds_pillion_members) {
        return outcome;
    }
    request(admin, NewTopic { replication_factor: -1, ..wanted.clone() }, validate_only).await?;
    if !validate_only {
        tracing::warn!(
            topic = wanted.name,
            replication_factor = wanted.replication_factor,
            "the broker has fewer nodes than the configured replication factor, so the topic has one replica on each node"
        );
    }
    Ok(())
}

async fn request(admin: &Admin, wanted: NewTopic, validate_only: bool) -> Result<(), AdminError> {
    let mut outcomes = if validate_only {
        admin.validate_topics(vec![wanted], CREATE_TIMEOUT).await?
    } else {
        admin.create_topics(vec![wanted], CREATE_TIMEOUT).await?
    };
    outcomes.pop().map_or(Ok(()), |outcome| outcome.result)
}

/// Pillion keeps every topic on all members, including later ones. Kafka returns the same code while brokers are missing, and
/// would keep a smaller factor permanently. Only the message distinguishes the two.
fn exceeds_pillion_members(error: &AdminError) -> bool {
    matches!(error, AdminError::Refused { code: ErrorCode::InvalidReplicationFactor, message: Some(message), .. }
        if message.contains("Use a replication factor of"))
}
