//! Creates, configures and deletes topics. The guard admits these requests only with `ui.allow.writes`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use pillion_cdc::SourceName;
use pillion_client::{Admin, AdminError, ConfigChange, ConfigOperation, ConfigResource, ErrorCode, NewTopic};
use pillion_settings::duration::in_unit_of;
use pillion_trace_context::redact;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::{Api, Command, produce, topics};

/// The time that the broker may take to create or delete a topic.
const TIMEOUT: Duration = Duration::from_secs(8);
/// A client that creates one of these with other settings than the broker's would break groups or transactions.
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Creation {
    name: String,
    /// The broker's default if absent.
    partitions: Option<i32>,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Alteration {
    name: String,
    /// A null value restores the setting's default.
    configs: BTreeMap<String, Option<String>>,
    /// The topic's id, as the user saw it.
    id: Option<String>,
    /// The values that the user saw. Nothing is changed if one of them differs now.
    #[serde(default)]
    seen: BTreeMap<String, Option<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Deletion {
    name: String,
    /// The topic's id, as the user saw it. A topic that has been created again under the same name is not deleted.
    id: Option<String>,
}

/// Handles `POST /api/topic/create`.
pub(super) async fn create(State(api): State<Api>, Command(new): Command<Creation>) -> Result<Json<Value>, ApiError> {
    if INTERNAL_TOPICS.contains(&new.name.as_str()) || SourceName::is_progress_topic(&new.name) {
        return Err(protected());
    }
    if new.partitions.is_some_and(|partitions| partitions < 1) {
        return Err(ApiError::bad("the number of partitions must be at least 1"));
    }
    let converted = new.configs.into_iter().map(|(name, value)| in_unit(&name, value).map(|value| (name, value)));
    let configs = converted.collect::<Result<_, _>>()?;
    let topic = NewTopic { partitions: new.partitions.unwrap_or(-1), configs, ..NewTopic::new(&new.name) };
    let outcomes = api.cluster.get().await?.admin().create_topics(vec![topic], TIMEOUT).await?;
    outcomes.into_iter().try_for_each(|outcome| outcome.result).map_err(rejected)?;
    tracing::info!(topic = new.name, "created a topic from the console");
    Ok(Json(json!({ "name": new.name })))
}

/// Handles `POST /api/topic/configure`. Either all settings are changed, or none.
pub(super) async fn configure(
    State(api): State<Api>,
    Command(Alteration { name, configs, id, seen }): Command<Alteration>,
) -> Result<Json<Value>, ApiError> {
    let mut changes = Vec::new();
    for (name, value) in configs {
        let value = value.map(|value| in_unit(&name, value)).transpose()?;
        changes.push(ConfigChange { name, operation: value.map_or(ConfigOperation::Delete, ConfigOperation::Set) });
    }
    let admin = admin_for(&api, &name, id).await?;
    check_unchanged(&admin, &name, &seen).await?;
    admin.alter_configs_incremental(ConfigResource::Topic(name.clone()), changes).await.map_err(rejected)?;
    tracing::info!(topic = name, "changed a topic's configuration from the console");
    Ok(Json(json!({ "name": name })))
}

/// Handles `POST /api/topic/delete`.
pub(super) async fn delete(
    State(api): State<Api>,
    Command(Deletion { name, id }): Command<Deletion>,
) -> Result<Json<Value>, ApiError> {
    let outcomes = admin_for(&api, &name, id).await?.delete_topics(vec![name.clone()], TIMEOUT).await?;
    outcomes.into_iter().try_for_each(|outcome| outcome.result).map_err(rejected)?;
    tracing::info!(topic = name, "deleted a topic from the console");
    Ok(Json(json!({ "name": name })))
}

/// The admin client, if the topic exists, may be changed, and is still the one with this id.
async fn admin_for(api: &Api, topic: &str, id: Option<String>) -> Result<Admin, ApiError> {
    let admin = api.cluster.get().await?.admin();
    let described = admin.describe_topics(&[topic.to_owned()]).await?;
    if described.iter().any(produce::is_protected) {
        return Err(protected());
    }
    if id.is_some_and(|id| described.iter().any(|topic| topic.topic_id.to_string() != id)) {
        let reason = "nothing was changed, because the topic has been deleted and created again since you opened it";
        return Err(ApiError::new(StatusCode::CONFLICT, reason));
    }
    Ok(admin)
}

/// Refuses if a setting no longer has the value that the user saw.
async fn check_unchanged(admin: &Admin, topic: &str, seen: &BTreeMap<String, Option<String>>) -> Result<(), ApiError> {
    if seen.is_empty() {
        return Ok(());
    }
    for described in admin.describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await? {
        for entry in described.result? {
            let value = topics::shown_value(&entry);
            if seen.get(&entry.name).is_some_and(|seen| *seen != value) {
                let (name, value) = (entry.name, value.unwrap_or_default());
                let reason = format!("nothing was changed, because {name} has meanwhile been set to {value:?}");
                return Err(ApiError::new(StatusCode::CONFLICT, reason));
            }
        }
    }
    Ok(())
}

/// Converts a duration such as `7d` into the unit that ends the setting's name.
fn in_unit(name: &str, value: String) -> Result<String, ApiError> {
    in_unit_of(name, &value).unwrap_or(Ok(value)).map_err(|cause| ApiError::bad(format!("{name}: {cause}")))
}

fn protected() -> ApiError {
    let reason = "internal topics and connector progress topics cannot be created, changed or deleted in the console";
    ApiError::new(StatusCode::FORBIDDEN, reason)
}

/// Reports a request that the broker found invalid as the caller's error, in the broker's words.
fn rejected(error: AdminError) -> ApiError {
    match &error {
        AdminError::Refused { code: ErrorCode::TopicAlreadyExists, .. } => {
            ApiError::new(StatusCode::CONFLICT, "a topic with this name already exists")
        }
        AdminError::Refused {
            code: ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed,
            ..
        } => error.into(),
        AdminError::Refused { code, message: Some(message), .. }
            if *code != ErrorCode::UnknownTopicOrPartition && !code.is_retriable() =>
        {
            ApiError::bad(redact::text(message))
        }
        _ => error.into(),
    }
}
