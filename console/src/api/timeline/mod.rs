//! Everything about one key, event id or trace id, for `/api/timeline` and `pillion timeline`.
//!
//! The cluster is read with the user's own client, so its ACLs apply. A source that fails becomes a note.

mod databases;
mod event;
mod groups;
mod page;
mod partition;
mod place;
mod placement;
mod senders;
mod servers;
mod subscriptions;
mod tables;
mod topics;
mod wording;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::{Extension, Json};
use pillion_broker::DeniedTopics;
use pillion_cdc::admin::letters::States;
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_cdc::{Connector, SourceName, Status};
use pillion_client::{AdminError, Client};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

pub(super) use self::databases::may_read;
pub use self::event::{Consumer, Event};
pub use self::place::Place;
use super::Api;
use super::change::shortened;
use super::cluster::ClusterClient;
use super::error::{ApiError, with_causes};
use crate::memory::Reservation;
use crate::metrics::state_name;
use crate::viewer::Role;

/// The time for each step after the search: the groups, the databases, and the dead letters' states.
const STEP_TIME_MAX: Duration = Duration::from_secs(5);
const SENDERS_TIME_MAX: Duration = Duration::from_secs(3);
const CONSOLE_SEARCH_TIME: Duration = Duration::from_secs(5);
const CONSOLE_EVENTS_MAX: usize = 200;
const TERM_BYTES_MAX: usize = 1024;
const NOTES_MAX: usize = 20;

/// The subject, sources and bounds of a timeline.
#[derive(Debug)]
pub struct Lookup {
    /// A key, an event id or a trace id.
    pub term: String,
    /// The topics to search; if empty, all but the internal ones.
    pub topics: Vec<String>,
    /// The time for reading records.
    pub search_time: Duration,
    /// The most records to return.
    pub limit: usize,
    /// The cursor from the previous page, which had the later events.
    pub resume: Option<Place>,
    /// The connectors with their names, for their schema registries and databases.
    pub connectors: Vec<(String, Arc<Connector>)>,
    /// Whether the user may see the connectors and the subscriptions.
    pub is_monitor: bool,
    /// The subscriptions, for their databases.
    pub subscriptions: Vec<Arc<SubscriptionConfig>>,
    /// The topics whose rows must not be shown.
    pub denied: Arc<DeniedTopics>,
    /// The reason not to read any database.
    pub without_databases: Option<&'static str>,
}

/// The result of a [`Lookup`].
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Timeline {
    /// In order of time; those without one are last.
    pub events: Vec<Event>,
    /// The number of records that were read.
    pub scanned: u64,
    /// The number of topics to search.
    pub topics: usize,
    /// The number of those whose committed records were all searched.
    pub complete_topics: usize,
    /// Whether more time would have searched more.
    pub timed_out: bool,
    /// The number of older matches beyond the limit.
    pub omitted: u64,
    /// The cursor for the page with those.
    pub resume: Option<Place>,
    /// The subscriptions that the lookup knows, if the user may see their pages.
    pub subscriptions: Vec<String>,
    /// Sentences about what could not be seen.
    pub notes: Vec<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Parameters {
    q: String,
    limit: Option<usize>,
    resume: Option<String>,
}

/// Handles `/api/timeline`.
pub(super) async fn show(
    State(api): State<Api>,
    Extension(memory): Extension<Reservation>,
    Query(Parameters { q, limit, resume }): Query<Parameters>,
) -> Result<Json<Timeline>, ApiError> {
    let is_denied = !api.watched.permits(Role::Operator);
    let lookup = Lookup {
        term: Lookup::parse_term(&q).map_err(ApiError::bad)?,
        topics: Vec::new(),
        search_time: CONSOLE_SEARCH_TIME,
        limit: limit.unwrap_or(CONSOLE_EVENTS_MAX).clamp(1, CONSOLE_EVENTS_MAX),
        resume: resume.as_deref().map(str::parse).transpose().map_err(ApiError::bad)?,
        connectors: api.watched.connectors().into_iter().map(|one| (one.name, one.handle)).collect(),
        is_monitor: api.watched.permits(Role::Monitor),
        subscriptions: api.watched.subscriptions().into_iter().map(|one| one.config).collect(),
        denied: api.watched.viewer().denied(),
        without_databases: is_denied.then_some("that requires the Alter permission on the cluster"),
    };
    // The shared client would keep refreshing the metadata of every topic.
    let client = ClusterClient::new(api.watched.clone(), memory.bytes(), 1).for_leader().await?;
    let mut timeline = lookup.run_within(&client, &memory).await?;
    for connector in api.watched.connectors() {
        timeline.set_sender_state(&connector.name, shown_state(&connector.status));
    }
    Ok(Json(timeline))
}

/// A connector's state as `pillion status` names it.
fn shown_state(status: &Status) -> &'static str {
    match (status.suspended_since_ms(), status.pause()) {
        (Some(_), _) => "paused",
        (None, Some(_)) => "failed",
        (None, None) => state_name(status.snapshot().state),
    }
}

impl Lookup {
    /// Checks a term.
    ///
    /// # Errors
    /// If it is empty or too long.
    pub fn parse_term(text: &str) -> Result<String, String> {
        let is_valid = (1..=TERM_BYTES_MAX).contains(&text.len()) && !text.contains('\0');
        let expected = || format!("expected a key, an event id or a trace id of 1 to {TERM_BYTES_MAX} bytes of text");
        is_valid.then(|| text.to_owned()).ok_or_else(expected)
    }

    /// Runs it outside a console.
    ///
    /// # Errors
    /// If the topics cannot be listed.
    pub async fn run(&self, client: &Client, memory_bytes: usize) -> Result<Timeline, AdminError> {
        self.run_within(client, &Reservation::standalone(memory_bytes)).await
    }

    async fn run_within(&self, client: &Client, memory: &Reservation) -> Result<Timeline, AdminError> {
        let mut listed = client.admin().list_topics().await?;
        let progress_topics =
            Vec::from_iter(listed.iter().filter(|topic| SourceName::is_progress_topic(&topic.name)).cloned());
        listed.retain(|topic| match self.topics.is_empty() {
            true => !topic.is_internal && !topic.name.starts_with("__"),
            false => self.topics.contains(&topic.name),
        });
        let mut timeline = Timeline { topics: listed.len(), ..Timeline::default() };
        let mut topic_notes = topics::search(self, client, &listed, memory, &mut timeline).await;
        for missing in self.topics.iter().filter(|name| listed.iter().all(|topic| topic.name != **name)) {
            topic_notes.push(format!("Topic {missing} does not exist, or the ACLs hide it."));
        }
        if timeout(STEP_TIME_MAX, groups::add(client, &mut timeline)).await.is_err() {
            timeline.note("Some groups were not read in time.");
        }
        if timeout(STEP_TIME_MAX, add_letter_states(client, &mut timeline)).await.is_err() {
            timeline.note("The states of some dead letters were not read in time.");
        }
        if let Some(reason) = self.without_databases {
            timeline.note(&format!("The outbox, scheduled events and subscriptions' tables were not read: {reason}."));
        } else {
            databases::add(self, client, &listed, &mut timeline).await;
            databases::mark_unverified(client, &mut timeline).await;
        }
        if self.is_monitor {
            timeline.subscriptions = self.subscriptions.iter().map(|config| config.name.clone()).collect();
            let naming = Box::pin(senders::add(self, client, &progress_topics, &mut timeline.events));
            if timeout(SENDERS_TIME_MAX, naming).await.is_err() {
                timeline.note("Some senders were not identified in time.");
            }
        }
        if client.admin().is_restricted().await {
            timeline.note("Only the topics and groups that the ACLs let you see were searched.");
        }
        if timeline.omitted > 0 {
            timeline.note(&format!("Only the newest matches are shown. Older ones: {}.", timeline.omitted));
        }
        if event::beginning(&self.term).is_some() {
            timeline.note("The key or id is shortened, so this shows all that begin with it.");
        }
        topic_notes.iter().for_each(|note| timeline.note(note));
        timeline.events.sort_by_cached_key(Event::order);
        for consumer in timeline.events.iter_mut().flat_map(|event| &mut event.consumers) {
            consumer.verdict = wording::verdict(consumer);
            consumer.remarks = wording::remarks(consumer);
        }
        Ok(timeline)
    }

    /// Whether a table's row belongs on the page that begins at `first`, or that has all earlier events.
    fn has_on_page(&self, row: &Event, first: Option<&Place>) -> bool {
        let place = row.order();
        first.is_none_or(|first| place >= *first) && self.resume.as_ref().is_none_or(|before| place < *before)
    }
}

impl Timeline {
    /// Whether it has a row to which [`set_sender_state`](Self::set_sender_state) can apply.
    pub fn has_senders_rows(&self) -> bool {
        self.events.iter().any(|event| event.holder().is_some())
    }

    /// Notes a connector's state beside its rows, unless it is streaming. `state` is named as in `pillion status`.
    pub fn set_sender_state(&mut self, connector: &str, state: &str) {
        let Some(remark) = wording::sender_remark(connector, state) else { return };
        for row in self.events.iter_mut().filter(|event| event.holder() == Some(connector)) {
            row.sender_state = Some(state.to_owned());
            row.sender_remark = Some(remark.clone());
        }
    }

    fn note(&mut self, text: &str) {
        let text = shortened(if self.notes.len() < NOTES_MAX { text } else { "Further notes are omitted." }, 600);
        if !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }
}

async fn add_letter_states(client: &Client, timeline: &mut Timeline) {
    let letters = timeline.events.iter().filter(|event| event.letter.is_some());
    for topic in letters.map(|event| event.source.clone()).collect::<std::collections::BTreeSet<_>>() {
        let wanted: Vec<_> = timeline.events.iter().filter_map(|event| event.letter).collect();
        match States::read(client, &topic, wanted).await {
            Ok(states) => {
                for event in timeline.events.iter_mut().filter(|event| event.source == topic) {
                    event.state = event.letter.map(|id| states.get(id).name());
                }
            }
            Err(error) => timeline.note(&format!("The states of {topic} were not read: {}.", with_causes(&error))),
        }
    }
}
