//! Lists, replays and dismisses dead letters.
//!
//! Letters are always read as the user. A request that names a connector reaches their states as that connector, as it
//! does the outbox. One that names a topic does everything as the user.

use std::collections::BTreeMap;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use pillion_cdc::admin::dead_letter::{DeadLetter, WriteBackError};
use pillion_cdc::admin::letters;
use pillion_cdc::admin::letters::{Correction, Count, Letter, LetterError, LetterState, Outcome, Owner, Resolver};
use pillion_client::{Client, ConsumedRecord};
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::{ApiError, with_causes};
use super::{Api, Command, connectors};
use crate::memory::Reservation;
use crate::viewer::Role;
use crate::watched::WatchedConnector;

const LISTED_MAX: usize = 20;
/// A longer text is not sent to the page, so it can be replaced there but not edited.
const TEXT_BYTES_MAX: usize = 8 << 10;

#[derive(Debug, Deserialize)]
pub(super) struct Listing {
    connector: Option<String>,
    topic: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Change {
    connector: Option<String>,
    topic: Option<String>,
    partition: i32,
    offset: i64,
    /// The listed letter's identity, in case another one has taken its position.
    letter: Option<String>,
    #[serde(default)]
    correction: Correction,
}

/// A dead-letter topic, and the client for its states.
struct Scope {
    topic: String,
    connector: Option<WatchedConnector>,
    client: Client,
}

impl Scope {
    async fn of(api: &Api, connector: Option<&str>, topic: Option<&str>) -> Result<Scope, ApiError> {
        api.cluster.check_leader()?;
        match (connector, topic) {
            (Some(_), None) if !api.watched.permits(Role::Monitor) => {
                Err(ApiError::new(StatusCode::FORBIDDEN, Role::Monitor.refusal()))
            }
            (Some(name), None) => {
                let connector = connectors::find(api, name)?;
                let client = letters::connect(&connector.config).await?;
                Ok(Scope { topic: connector.config.dead_letter_topic.clone(), connector: Some(connector), client })
            }
            (None, Some(topic)) => {
                Ok(Scope { topic: topic.to_owned(), connector: None, client: api.cluster.for_topic(topic).await? })
            }
            _ => Err(ApiError::bad("name either a connector or a topic")),
        }
    }

    /// Refuses to act as the connector on an event for a topic that is denied to the user.
    async fn authorize(&self, api: &Api, record: &ConsumedRecord, correction: &Correction) -> Result<(), ApiError> {
        let denied = api.watched.viewer().denied();
        let is_restricted = !(denied.reading.is_empty() && denied.writing.is_empty());
        let (Some(connector), true) = (&self.connector, is_restricted) else { return Ok(()) };
        match letters::destination(&connector.config, record, correction).await {
            Some(topic) if denied.forbids_writing(&topic) => Err(ApiError::denied_topic()),
            _ => Ok(()),
        }
    }
}

impl Change {
    async fn find(&self, api: &Api, memory: &Reservation) -> Result<(Scope, ConsumedRecord), ApiError> {
        let scope = Scope::of(api, self.connector.as_deref(), self.topic.as_deref()).await?;
        if api.watched.viewer().denied().forbids_writing(&letters::state_topic(&scope.topic)) {
            return Err(ApiError::denied_topic());
        }
        let (user, position) = (api.cluster.for_topic(&scope.topic).await?, (self.partition, self.offset));
        let record = letters::read_record(&user, &scope.topic, position, record_bytes(memory)).await?;
        let record = record.filter(|one| self.letter.as_ref().is_none_or(|id| *id == Letter(one).id().to_string()));
        Ok((scope, record.ok_or_else(|| ApiError::missing("the dead letter does not exist"))?))
    }
}

fn record_bytes(memory: &Reservation) -> usize {
    memory.bytes() / 4
}

/// Handles `GET /api/dead-letters`: the newest letters, with the open ones first.
pub(super) async fn list(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(listing): Query<Listing>,
) -> Result<Json<Value>, ApiError> {
    let scope = Scope::of(&api, listing.connector.as_deref(), listing.topic.as_deref()).await?;
    let clients = (&api.cluster.for_leader().await?, &scope.client);
    let (mut total, mut open, mut listed) = (0_u64, 0, BTreeMap::new());
    let mut others = 0_u64;
    let connectors = if api.watched.permits(Role::Monitor) { api.watched.connectors() } else { Vec::new() };
    let owner = match &scope.connector {
        Some(connector) => Some(Owner::of(&scope.client, &connector.config).await),
        None => None,
    };
    let mut writers = Vec::new();
    for connector in &connectors {
        if owner.is_none() && connector.config.dead_letter_topic == scope.topic {
            writers.push((&connector.name, Owner::of(&scope.client, &connector.config).await));
        }
    }
    let warning = letters::scan_with_states(clients, &scope.topic, record_bytes(&memory), |record, state| {
        if owner.as_ref().is_some_and(|owner| !owner.owns(Letter(record).source())) {
            others += 1;
            return;
        }
        let is_open = state == Some(LetterState::Open);
        (total, open) = (total + 1, open + u64::from(is_open));
        let (mut letter, source) = (summary(&scope, record, state), Letter(record).source());
        let writer = writers.iter().find(|(_, owner)| source.is_some() && owner.owns(source)).map(|(name, _)| *name);
        letter["connector"] = json!(writer.or(scope.connector.as_ref().map(|it| &it.name)));
        listed.insert((is_open, record.timestamp_ms, record.offset, record.partition), letter);
        if listed.len() > LISTED_MAX {
            listed.pop_first();
        }
    })
    .await?;
    let (open, listed) = (warning.is_none().then_some(open), Vec::from_iter(listed.into_values().rev()));
    if let Some((connector, open)) = scope.connector.as_ref().zip(open) {
        let before = api.watched.letters(&connector.name).and_then(Result::ok).unwrap_or_default();
        api.watched.set_letters(&connector.name, Some(Ok(Count { total, open, ..before })));
    }
    Ok(Json(json!({
        "topic": scope.topic, "total": total, "open": open, "others": others, "letters": listed, "warning": warning,
    })))
}

fn summary(scope: &Scope, record: &ConsumedRecord, state: Option<LetterState>) -> Value {
    let short = |text: &str| text[..text.floor_char_boundary(1024)].to_owned();
    let letter = Letter(record);
    json!({
        "letter": letter.id().to_string(),
        "partition": record.partition,
        "offset": record.offset,
        "timestampMs": record.timestamp_ms,
        "state": state,
        "key": record.key.as_deref().map(|key| String::from_utf8_lossy(&key[..key.len().min(256)])),
        "id": letter.event_id().map(short),
        "reason": letter.reason().map(short),
        "origin": letter.origin().map(short),
        "group": letter.group().map(short),
        "fields": fields(scope, record),
    })
}

/// The names and values that a replay can correct, with the payload last; `None` if this scope cannot replay the letter.
fn fields(scope: &Scope, record: &ConsumedRecord) -> Option<Vec<Value>> {
    let field = |name: &str, text: Option<&str>| json!([name, text.filter(|text| text.len() <= TEXT_BYTES_MAX)]);
    let Some(connector) = &scope.connector else {
        let parts = [("topic", None), ("key", record.key.as_deref()), ("payload", record.value.as_deref())];
        let parts = parts.map(|(name, bytes)| field(name, bytes.and_then(|bytes| str::from_utf8(bytes).ok())));
        return Letter(record).group().map(|_| parts.into());
    };
    let (letter, router) = (DeadLetter::read(record.value.as_deref()?).ok()?, &connector.config.router);
    let Some(row) = &letter.row else { return Some(vec![field("content", Some(&letter.message?.content))]) };
    let column =
        |name: &String| Some(field(name, row.get(name)?.as_str().filter(|_| !letter.truncated.contains(name))));
    Some([&router.route_by, &router.event_key, &router.event_payload].into_iter().filter_map(column).collect())
}

/// Handles `POST /api/dead-letters/replay`.
pub(super) async fn replay(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    change: Result<Json<Change>, JsonRejection>,
) -> Result<Json<Value>, ApiError> {
    let Json(change) = change.map_err(|rejection| api.rejected(&rejection))?;
    if let Some(name) = &change.connector
        && connectors::find(&api, name)?.config.capture.is_enabled()
    {
        return Err(ApiError::bad(
            "a captured table's dead letter cannot be replayed, because that would write to the table; publish the row \
             again with a snapshot (see `pillion cdc snapshot --help`)",
        ));
    }
    let (scope, record) = change.find(&api, &memory).await?;
    scope.authorize(&api, &record, &change.correction).await?;
    let mut resolver = Resolver::open(&scope.client, &scope.topic, record_bytes(&memory)).await?;
    resolver.load(&[&record]).await?;
    let outcome = match &scope.connector {
        Some(connector) => resolver.replay_row(&connector.config, &record, &change.correction).await?,
        None => resolver.replay_record(&record, &change.correction).await?,
    };
    Ok(Json(json!({
        "replaced": outcome == Outcome::Replaced,
        "alreadyReplayed": outcome == Outcome::AlreadyReplayed,
        "table": scope.connector.as_ref().and(Letter(&record).origin()),
        "warning": resolver.warning(),
    })))
}

/// Handles `POST /api/dead-letters/dismiss`.
pub(super) async fn dismiss(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Command(change): Command<Change>,
) -> Result<Json<Value>, ApiError> {
    let (scope, record) = change.find(&api, &memory).await?;
    scope.authorize(&api, &record, &Correction::default()).await?;
    let mut resolver = Resolver::open(&scope.client, &scope.topic, record_bytes(&memory)).await?;
    resolver.load(&[&record]).await?;
    resolver.dismiss(&[Letter(&record).id()]).await?;
    Ok(Json(json!({ "state": resolver.state(&record) })))
}

impl From<LetterError> for ApiError {
    fn from(error: LetterError) -> ApiError {
        match &error {
            LetterError::Refused(_) | LetterError::Row(WriteBackError::NotADeadLetter(_)) => {
                ApiError::bad(error.to_string())
            }
            LetterError::Forbidden(_) => ApiError::new(StatusCode::FORBIDDEN, with_causes(&error)),
            LetterError::Row(_) | LetterError::Cluster(_) => ApiError::upstream(&error),
        }
    }
}
