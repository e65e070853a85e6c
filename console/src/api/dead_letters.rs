//! Replays and dismisses dead letters.
//!
//! Letters are always read as the user. A request that names a connector reaches their states as that connector, as it
//! does the outbox. One that names a topic does everything as the user.
//!
//! Invariant: a change is refused unless the letter still has the state that the request names. The resolver has fenced
//! all others before it reads that state, so the check holds until its commit.

mod list;
mod summary;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use pillion_cdc::OnError;
use pillion_cdc::admin::dead_letter::{DeadLetter, ReplayValues, WriteBackError};
use pillion_cdc::admin::letters;
use pillion_cdc::admin::letters::{Correction, Letter, LetterError, LetterState, Outcome, ReplayResult, Resolver};
use pillion_client::{Client, ConsumedRecord};
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) use self::list::list;
use super::error::{ApiError, with_causes};
use super::{Api, Command, connectors};
use crate::memory::Reservation;
use crate::viewer::Role;
use crate::watched::WatchedConnector;

/// A letter stays open until its replay has committed, so the changes of this process take turns.
static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// One letter, as the user has seen it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Seen {
    connector: Option<String>,
    topic: Option<String>,
    partition: i32,
    offset: i64,
    /// The listed letter's identity, in case another one has taken its position.
    letter: Option<String>,
    /// The listed letter's state; open by default.
    state: Option<LetterState>,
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

impl Seen {
    /// Refuses a change of a captured table.
    fn check_replayable(&self, api: &Api) -> Result<(), ApiError> {
        match &self.connector {
            Some(name) if connectors::find(api, name)?.config.capture.is_enabled() => Err(ApiError::bad(
                "a captured table's dead letter cannot be replayed, because that would write to the table; publish the \
                 row again with a snapshot (see `pillion cdc snapshot --help`)",
            )),
            _ => Ok(()),
        }
    }

    /// Fences all other resolvers, and then checks that the letter's state is unchanged.
    async fn resolver<'a>(
        &self,
        scope: &'a Scope,
        record: &ConsumedRecord,
        memory: &Reservation,
    ) -> Result<Resolver<'a>, ApiError> {
        let mut resolver = Resolver::open(&scope.client, &scope.topic, record_bytes(memory)).await?;
        resolver.load(&[record]).await?;
        let state = resolver.state(record);
        if state == self.state.unwrap_or(LetterState::Open) { Ok(resolver) } else { Err(already(state)) }
    }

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

fn already(state: LetterState) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, format!("this dead letter is already {}, so nothing was done", state.name()))
}

/// Handles `GET /api/dead-letter`: the values that a replay would write, their topic, and whether another failure
/// would hold up the later events.
pub(super) async fn describe(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(seen): Query<Seen>,
) -> Result<Json<Value>, ApiError> {
    seen.check_replayable(&api)?;
    let (scope, record) = seen.find(&api, &memory).await?;
    let Some(connector) = &scope.connector else {
        let values = letters::record_values(&scope.client, Letter(&record), record_bytes(&memory)).await?;
        let roles = json!({ "key": "key", "payload": "payload" });
        return Ok(Json(json!({ "values": values, "roles": roles, "destination": Letter(&record).origin() })));
    };
    scope.authorize(&api, &record, &Correction::default()).await?;
    let config = &connector.config;
    let letter = DeadLetter::read(record.value.as_deref().unwrap_or_default()).map_err(LetterError::from)?;
    let values = ReplayValues::of_row(config, &letter).await.map_err(LetterError::from)?;
    let router = &config.router;
    let roles = json!({
        "id": router.event_id,
        "route": router.route_by,
        "key": router.event_key,
        "type": router.event_type,
        "payload": if letter.message.is_some() { "content" } else { &router.event_payload },
    });
    let destination = letters::destination(config, &record, &Correction::default()).await;
    // A logical message cannot be corrected, so only `stop` waits at it.
    let failure_blocks =
        config.on_error == OnError::Stop || config.on_error == OnError::Wait && letter.message.is_none();
    Ok(Json(json!({ "values": values, "roles": roles, "destination": destination, "failureBlocks": failure_blocks })))
}

/// Handles `POST /api/dead-letters/replay`.
pub(super) async fn replay(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    seen: Result<Json<Seen>, JsonRejection>,
) -> Result<Json<Value>, ApiError> {
    let Json(seen) = seen.map_err(|rejection| api.rejected(&rejection))?;
    seen.check_replayable(&api)?;
    let (scope, record) = seen.find(&api, &memory).await?;
    scope.authorize(&api, &record, &seen.correction).await?;
    let turn = TURN.lock().await;
    let mut resolver = seen.resolver(&scope, &record, &memory).await?;
    let outcome = match &scope.connector {
        Some(connector) => resolver.replay_row(&connector.config, &record, &seen.correction).await?,
        None => resolver.replay_record(&record, &seen.correction).await?,
    };
    drop(turn);
    if outcome == Outcome::AlreadyReplayed {
        return Err(already(LetterState::Replayed));
    }
    let Some(connector) = &scope.connector else {
        // A share group's record was committed together with the letter's state.
        let topic = seen.correction.topic.as_deref().or(Letter(&record).origin()).unwrap_or_default();
        return Ok(Json(json!({ "result": ReplayResult::Published { topic: topic.to_owned() } })));
    };
    let result = resolver.results().await.into_values().next().unwrap_or(ReplayResult::Unconfirmed);
    let failure = connector.status.pause().map(|pause| api.watched.shown_error(&pause.reason));
    Ok(Json(json!({ "result": result, "connectorFailure": failure, "warning": resolver.warning() })))
}

/// Handles `POST /api/dead-letters/dismiss`.
pub(super) async fn dismiss(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Command(seen): Command<Seen>,
) -> Result<Json<Value>, ApiError> {
    let (scope, record) = seen.find(&api, &memory).await?;
    scope.authorize(&api, &record, &Correction::default()).await?;
    let _turn = TURN.lock().await;
    let mut resolver = seen.resolver(&scope, &record, &memory).await?;
    match resolver.state(&record) {
        LetterState::Open => resolver.dismiss(&[Letter(&record).id()]).await?,
        closed => return Err(already(closed)),
    }
    Ok(Json(json!({ "state": resolver.state(&record) })))
}

impl From<LetterError> for ApiError {
    fn from(error: LetterError) -> ApiError {
        match &error {
            LetterError::Row(WriteBackError::Changed) => ApiError::new(
                StatusCode::CONFLICT,
                format!("{error}, so nothing was written. Open the form again to see the current values"),
            ),
            LetterError::Interrupted | LetterError::Row(WriteBackError::Locked) => {
                ApiError::new(StatusCode::CONFLICT, error.to_string())
            }
            LetterError::Forbidden(_) => ApiError::new(StatusCode::FORBIDDEN, with_causes(&error)),
            LetterError::Row(WriteBackError::Control(_)) | LetterError::Cluster(_) => ApiError::upstream(&error),
            LetterError::Refused(_) | LetterError::Row(_) => ApiError::bad(error.to_string()),
        }
    }
}
