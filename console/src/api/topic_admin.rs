//! Creates, configures and deletes topics. The guard admits these requests only with `ui.allow.writes`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use pillion_cdc::SourceName;
use pillion_client::{Admin, AdminError, ConfigChange, ConfigOperation, ConfigResource, ErrorCode, NewTopic};
use pillion_trace_context::redact;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::ApiError;
use super::{Api, Command, produce};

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
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Deletion {
    name: String,
}

/// Handles `POST /api/topic/create`.
pub(super) async fn create(State(api): State<Api>, Command(new): Command<Creation>) -> Result<Json<Value>, ApiError> {
    if INTERNAL_TOPICS.contains(&new.name.as_str()) || SourceName::is_progress_topic(&new.name) {
        return Err(protected());
    }
    if new.partitions.is_some_and(|partitions| partitions < 1) {
        return Err(ApiError::bad("the number of partitions must be at least 1"));
    }
    let configs = new.configs.into_iter().collect();
    let topic = NewTopic { partitions: new.partitions.unwrap_or(-1), configs, ..NewTopic::new(&new.name) };
    let outcomes = api.cluster.get().await?.admin().create_topics(vec![topic], TIMEOUT).await?;
    outcomes.into_iter().try_for_each(|outcome| outcome.result).map_err(rejected)?;
    tracing::info!(topic = new.name, "created a topic from the console");
    Ok(Json(json!({ "name": new.name })))
}

/// Handles `POST /api/topic/configure`. Either all settings are changed, or none.
pub(super) async fn configure(
    State(api): State<Api>,
    Command(Alteration { name, configs }): Command<Alteration>,
) -> Result<Json<Value>, ApiError> {
    let change = |(name, value): (String, Option<String>)| ConfigChange {
        name,
        operation: value.map_or(ConfigOperation::Delete, ConfigOperation::Set),
    };
    let (resource, changes) = (ConfigResource::Topic(name.clone()), configs.into_iter().map(change).collect());
    admin_for(&api, &name).await?.alter_configs_incremental(resource, changes).await.map_err(rejected)?;
    tracing::info!(topic = name, "changed a topic's configuration from the console");
    Ok(Json(json!({ "name": name })))
}

/// Handles `POST /api/topic/delete`.
pub(super) async fn delete(
    State(api): State<Api>,
    Command(Deletion { name }): Command<Deletion>,
) -> Result<Json<Value>, ApiError> {
    let outcomes = admin_for(&api, &name).await?.delete_topics(vec![name.clone()], TIMEOUT).await?;
    outcomes.into_iter().try_for_each(|outcome| outcome.result).map_err(rejected)?;
    tracing::info!(topic = name, "deleted a topic from the console");
    Ok(Json(json!({ "name": name })))
}

/// The admin client, if the topic exists and may be changed.
async fn admin_for(api: &Api, topic: &str) -> Result<Admin, ApiError> {
    let admin = api.cluster.get().await?.admin();
    let described = admin.describe_topics(&[topic.to_owned()]).await?;
    if described.iter().any(produce::is_protected) { Err(protected()) } else { Ok(admin) }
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
