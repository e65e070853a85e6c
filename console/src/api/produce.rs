//! One record, produced by hand. The guard lets the request through only where `ui.allow.writes` says so.

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use pillion_cdc::SourceName;
use pillion_client::{Header, ProducerConfig, ProducerRecord, TopicDescription};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::Api;
use super::error::ApiError;

/// Headers of one record.
const HEADERS_MAX: usize = 100;
/// Longest wait for its delivery.
const DELIVERY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// A record to produce.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewRecord {
    topic: String,
    partition: Option<i32>,
    key: Option<Payload>,
    value: Option<Payload>,
    #[serde(default, deserialize_with = "headers")]
    headers: Vec<(String, Option<Payload>)>,
}

/// Keeps one header more than is allowed, because each takes ten times the memory of its JSON.
fn headers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<(String, Option<Payload>)>, D::Error> {
    struct Headers;
    impl<'de> Visitor<'de> for Headers {
        type Value = Vec<(String, Option<Payload>)>;

        fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str("a list of [name, value]")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut headers = Vec::new();
            while let Some(header) = list.next_element()? {
                headers.push(header);
                headers.truncate(HEADERS_MAX + 1);
            }
            Ok(headers)
        }
    }
    deserializer.deserialize_seq(Headers)
}

/// Bytes, as text or as what stands for them.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Payload {
    Text(String),
    Base64(String),
}

/// Answers a POST of `/api/messages`: where the record went.
pub(super) async fn produce(
    State(api): State<Api>,
    new: Result<Json<NewRecord>, JsonRejection>,
) -> Result<Json<Value>, ApiError> {
    let Json(new) = new.map_err(|rejection| api.rejected(&rejection))?;
    if new.headers.len() > HEADERS_MAX {
        return Err(ApiError::bad(format!("the console accepts at most {HEADERS_MAX} headers in a record")));
    }
    let client = api.cluster.get().await?;
    // A producer would make the topic where the cluster does that by itself; here a mistyped name is an error.
    let described = client.admin().describe_topics(std::slice::from_ref(&new.topic)).await?;
    if described.iter().any(is_protected) {
        let reason = "this is an internal topic or a connector's progress topic, which a foreign record would damage; \
                      produce to another topic";
        return Err(ApiError::new(StatusCode::FORBIDDEN, reason));
    }
    let partitions = described.first().map_or(0, |topic| topic.partitions.len());
    if let Some(partition) = new.partition.filter(|one| !usize::try_from(*one).is_ok_and(|one| one < partitions)) {
        let last = partitions.saturating_sub(1);
        return Err(ApiError::bad(format!("the topic has no partition {partition}; choose one from 0 to {last}")));
    }
    let client = api.cluster.for_known_topic(&new.topic, partitions).await?;
    let header = |(name, value): (String, Option<Payload>)| {
        Ok::<_, ApiError>(Header { key: name.into(), value: value.map(bytes).transpose()? })
    };
    let record = ProducerRecord {
        topic: new.topic.into(),
        partition: new.partition,
        key: new.key.map(bytes).transpose()?,
        value: new.value.map(bytes).transpose()?,
        headers: new.headers.into_iter().map(header).collect::<Result<_, _>>()?,
        timestamp_ms: None,
    };
    let producer = client.producer(ProducerConfig { delivery_timeout: DELIVERY_TIMEOUT, ..ProducerConfig::default() });
    let handle = producer.send(record).await.map_err(|error| ApiError::of_cluster(error.error_code(), &error))?;
    let delivered = handle.await.map_err(|error| ApiError::of_cluster(error.error_code(), &error))?;
    Ok(Json(json!({ "topic": *delivered.topic, "partition": delivered.partition, "offset": delivered.offset })))
}

/// Whether a topic belongs to the cluster or to a connector of any process.
pub(super) fn is_protected(topic: &TopicDescription) -> bool {
    topic.is_internal
        || SourceName::is_progress_topic(&topic.name)
        || topic.name.starts_with(&pillion_cdc::admin::letters::state_topic(""))
}

fn bytes(payload: Payload) -> Result<Bytes, ApiError> {
    match payload {
        Payload::Text(text) => Ok(text.into()),
        Payload::Base64(text) => match STANDARD.decode(text) {
            Ok(bytes) => Ok(bytes.into()),
            Err(error) => Err(ApiError::bad(format!("invalid base64: {error}"))),
        },
    }
}
