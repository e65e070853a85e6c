//! Adds what only the databases know: scheduled events, outbox rows without a record, and subscriptions' waiting events.
//!
//! The databases are read concurrently, so that one that hangs does not use up the time of the others.

use std::collections::BTreeSet;
use std::fmt::Display;

use futures_util::{StreamExt, stream};
use pillion_cdc::admin::lookup::{Row, Term, outbox_rows, scheduled_rows};
use pillion_cdc::subscription::{are_undone, received};
use pillion_client::{AclOperation, Client, TopicListing};
use pillion_trace_context::redact;
use tokio::time::{Instant, timeout_at};

use super::event::{beginning, shortened_text};
use super::subscriptions::merge;
use super::{CONCURRENT_READS_MAX, Event, Lookup, STEP_TIME_MAX, Timeline};
use crate::api::change::plain_key;

/// The rows of one table that are shown without a record, and of all tables.
const ROWS_MAX: usize = 50;
const ALL_ROWS_MAX: usize = 150;

pub(super) async fn add(lookup: &Lookup, client: &Client, topics: &[TopicListing], timeline: &mut Timeline) {
    let term = Term {
        text: &lookup.term,
        key: &plain_key(&lookup.term),
        prefix: beginning(&lookup.term),
        limit: ROWS_MAX + 1,
    };
    if lookup.denied.hides(None) {
        timeline.note("Rows are not shown if an ACL denies you their topic, or if their topic is unknown.");
    }
    // A dead letter does not stand for its row, because a replay writes the row again and the connector may wait at it.
    let records = timeline.events.iter().filter(|event| event.kind == "record");
    let published_ids: Vec<_> = records.filter_map(|event| event.id.clone()).collect();
    let mut reader = Reader { deadline: Instant::now() + 2 * STEP_TIME_MAX, room: ALL_ROWS_MAX, lookup, timeline };
    reader.add_subscriptions(client, topics, term).await;
    reader.add_senders_rows(term, &published_ids).await;
}

/// Marks the outbox rows whose records the user could not have found.
pub(super) async fn mark_unverified(client: &Client, timeline: &mut Timeline) {
    let rows = timeline.events.iter().filter(|event| event.kind == "outbox");
    let deadline = Instant::now() + STEP_TIME_MAX;
    for topic in rows.filter_map(|event| event.topic.clone()).collect::<BTreeSet<_>>() {
        if timeout_at(deadline, may_read(client, &topic)).await == Ok(true) {
            continue;
        }
        let rows = timeline.events.iter_mut().filter(|one| one.kind == "outbox" && one.topic.as_ref() == Some(&topic));
        rows.for_each(|row| row.state = Some("unverified"));
        timeline.note(&format!("You cannot read topic {topic}, so its rows may well be published. Check your ACLs."));
    }
    if timeline.events.iter().any(|event| event.kind == "outbox" && event.state.is_none()) {
        timeline.note("A row that is not found in topics is unpublished, or retention has removed its record.");
    }
}

/// Whether the client's user may read a topic's records. An error counts as no.
pub(in crate::api) async fn may_read(client: &Client, topic: &str) -> bool {
    let allowed = client.admin().topic_operations(topic).await;
    allowed.is_ok_and(|allowed| allowed.is_none_or(|allowed| allowed & (1 << AclOperation::Read as i32) != 0))
}

/// Runs a query within a step's time and before the deadline. An error is the reason for a note.
async fn within<T>(deadline: Instant, query: impl Future<Output = Result<T, impl Display>>) -> Result<T, String> {
    match timeout_at(deadline.min(Instant::now() + STEP_TIME_MAX), query).await {
        Ok(result) => result.map_err(|error| redact::text(&error.to_string())),
        Err(_) => Err("there was no response in time".to_owned()),
    }
}

/// Bounds the time and the rows of all queries.
struct Reader<'a> {
    deadline: Instant,
    room: usize,
    lookup: &'a Lookup,
    timeline: &'a mut Timeline,
}

impl Reader<'_> {
    async fn add_subscriptions(&mut self, client: &Client, topics: &[TopicListing], term: Term<'_>) {
        let lookup = self.lookup;
        let deadline = self.deadline;
        let sought = &Vec::from_iter(self.timeline.events.iter().filter_map(|event| event.sought.clone()));
        if !lookup.subscriptions.is_empty() && !sought.is_empty() {
            let undone = within(deadline, Box::pin(are_undone(client, topics, sought))).await;
            let undone = self.note_failure("the list of undone events", undone).unwrap_or_default();
            let records = self.timeline.events.iter_mut().filter(|event| event.sought.is_some());
            records.zip(undone).for_each(|(event, is_undone)| event.is_undone = is_undone);
        }
        let reads = Vec::from_iter(lookup.subscriptions.iter().map(|config| async move {
            (&config.name, within(deadline, Box::pin(received(config, term, sought))).await)
        }));
        let mut results = stream::iter(reads).buffer_unordered(CONCURRENT_READS_MAX);
        while let Some((name, found)) = results.next().await {
            let source = format!("subscription {name}");
            let Some(found) = self.note_failure(&source, found) else { continue };
            let mut others = merge(name, found, topics, &mut self.timeline.events);
            others.retain(|event| lookup.topics.is_empty() || lookup.topics.contains(&event.source));
            self.add(&source, others);
        }
        // The responses came in any order. Groups keep their places before the subscriptions.
        for event in &mut self.timeline.events {
            event.consumers.sort_by_cached_key(|one| (one.kind == "subscription").then(|| one.name.clone()));
        }
    }

    /// Adds the scheduled events, and the outbox rows that have none of the `published_ids`.
    async fn add_senders_rows(&mut self, term: Term<'_>, published_ids: &[String]) {
        let lookup = self.lookup;
        let deadline = self.deadline;
        // Otherwise the rows of records that were left out on purpose would look unpublished.
        let reads_outbox = lookup.topics.is_empty() && self.timeline.omitted == 0 && lookup.resume.is_none();
        let outboxes = lookup.connectors.iter().filter(|(_, config)| !config.capture.is_enabled());
        let reads = Vec::from_iter(outboxes.map(|(name, config)| async move {
            let scheduled = within(deadline, Box::pin(scheduled_rows(config, term))).await;
            let unpublished = match reads_outbox {
                true => within(deadline, Box::pin(outbox_rows(config, term, published_ids))).await,
                false => Ok(Vec::new()),
            };
            (name, &config.postgres, scheduled, unpublished)
        }));
        if !reads_outbox && !reads.is_empty() {
            self.timeline.note("The outbox was not checked for unpublished rows, because some records are left out.");
        }
        let mut results = stream::iter(reads).buffer_unordered(CONCURRENT_READS_MAX);
        while let Some((name, database, scheduled, unpublished)) = results.next().await {
            let unsent = |kind, row| Event { sender: Some(name.clone()), ..event(kind, row) };
            let timer = |row: Row| Event { state: scheduled_state(row.error.as_deref()), ..unsent("scheduled", row) };
            let source = format!("the scheduled events in {database}");
            let rows = self.note_failure(&source, scheduled).unwrap_or_default();
            self.add(&source, rows.into_iter().map(timer).collect());
            let source = format!("the outbox in {database}");
            let rows = self.note_failure(&source, unpublished).unwrap_or_default();
            self.add(&source, rows.into_iter().map(|row| unsent("outbox", row)).collect());
        }
    }

    fn note_failure<T>(&mut self, source: &str, result: Result<T, String>) -> Option<T> {
        result.inspect_err(|reason| self.timeline.note(&format!("Could not read {source}: {reason}."))).ok()
    }

    fn add(&mut self, source: &str, mut events: Vec<Event>) {
        let is_cut = events.len() > ROWS_MAX;
        events.retain(|event| self.lookup.has_on_page(event, self.timeline.resume.as_ref()));
        // Rows that are all on other pages do not make this one incomplete.
        let is_cut = is_cut && !events.is_empty();
        events.retain(|event| !self.lookup.denied.hides(event.topic.as_deref()));
        let shown = events.len().min(ROWS_MAX).min(self.room);
        if is_cut || shown < events.len() {
            self.timeline.note(&format!("Only {shown} rows of {source} are shown."));
        }
        self.room -= shown;
        self.timeline.events.extend(events.into_iter().take(shown));
    }
}

/// A scheduled event's error shows whether the outbox has rejected it, or whether its release is retried.
fn scheduled_state(error: Option<&str>) -> Option<&'static str> {
    error.map(|error| if error.starts_with("will be retried") { "retrying" } else { "rejected" })
}

pub(super) fn event(kind: &'static str, row: Row) -> Event {
    let Row { source, topic, timestamp_ms, key, id, event_type, trace_id, payload, error } = row;
    let summary = payload.as_deref().map(shortened_text);
    let error = error.as_deref().map(shortened_text);
    Event { kind, source, topic, timestamp_ms, key, id, event_type, trace_id, summary, error, ..Event::default() }
}
