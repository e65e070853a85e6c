//! A deleted topic that another client has recreated, usually by automatic creation with the cluster's defaults.

use pillion_client::{
    Admin, AdminError, ConfigChange, ConfigEntry, ConfigOperation, ConfigResource, ConfigSource, NewTopic, Offset,
};

use super::CREATE_TIMEOUT;
use super::errors::of_admin;
use crate::publish::PublishError;

/// Gives a topic of `partitions` partitions the settings of `wanted`, except those that its creator has set.
///
/// # Errors
/// [`PublishError::Refused`] with the cause if the cluster does not allow it.
pub(super) async fn restore(admin: &Admin, wanted: &NewTopic, partitions: usize) -> Result<(), PublishError> {
    let restoring = async {
        restore_configs(admin, wanted, &[]).await?;
        restore_partitions(admin, wanted, partitions).await
    };
    restoring.await.map_err(|error| match error.error_code().is_some_and(|code| !code.is_retriable()) {
        true => PublishError::Refused(
            format!(
                "topic {} was deleted and recreated by another client, and its configured partitions and settings cannot be \
                 restored ({error}). Apply topic.creation.* to it yourself, or allow the connector to alter it",
                wanted.name
            )
            .into(),
        ),
        false => of_admin(error),
    })
}

/// Gives a topic the settings of `wanted`, except those that it has its own value for and that are not `overridden`.
pub(super) async fn restore_configs(admin: &Admin, wanted: &NewTopic, overridden: &[&str]) -> Result<(), AdminError> {
    if wanted.configs.is_empty() {
        return Ok(());
    }
    let resource = ConfigResource::Topic(wanted.name.clone());
    let described = admin.describe_configs(vec![resource.clone()]).await?.pop();
    let actual = described.map_or(Ok(Vec::new()), |configs| configs.result)?;
    let missing = wanted.configs.iter().filter(|(name, value)| {
        let entry = actual.iter().find(|entry| entry.name == *name);
        let is_kept = |entry: &ConfigEntry| entry.source == ConfigSource::Topic && !overridden.contains(&name.as_str());
        entry.is_none_or(|entry| !is_kept(entry) && entry.value.as_ref() != Some(value))
    });
    let set = |(name, value): (String, String)| ConfigChange { name, operation: ConfigOperation::Set(value) };
    let changes: Vec<_> = missing.cloned().map(set).collect();
    if changes.is_empty() { Ok(()) } else { admin.alter_configs_incremental(resource, changes).await }
}

async fn restore_partitions(admin: &Admin, wanted: &NewTopic, partitions: usize) -> Result<(), AdminError> {
    let topic = wanted.name.as_str();
    let Some(configured) = usize::try_from(wanted.partitions).ok().filter(|count| *count != partitions) else {
        return Ok(());
    };
    // More partitions would move the keys of existing records.
    if configured > partitions
        && admin.list_offsets(topic, Offset::Latest).await?.iter().all(|end| end.offset == Some(0))
    {
        return admin.create_partitions(topic, wanted.partitions, CREATE_TIMEOUT).await;
    }
    tracing::warn!(
        topic,
        partitions,
        configured,
        "the recreated topic keeps its number of partitions, because it has records or more partitions than configured"
    );
    Ok(())
}
