//! Adds what only the databases know: scheduled events, outbox rows without a record, and subscriptions' waiting events.

use std::collections::BTreeSet;
use std::fmt::Display;

use futures_util::StreamExt;
use pillion_cdc::Connector;
use pillion_cdc::admin::lookup::{Row, Term, outbox_rows, scheduled_rows};
use pillion_cdc::subscription::{Received, Sought, SubscriptionConfig, are_undone, received};
use pillion_client::{AclOperation, Client, TopicListing};
use pillion_trace_context::redact;
use tokio::time::{Instant, timeout_at};

use super::event::{beginning, shortened_text};
use super::servers::{read_all, server_of};
use super::subscriptions::merge;
use super::tables::{ROWS_MAX, Table, Tables};
use super::{Event, Lookup, STEP_TIME_MAX, Timeline};
use crate::api::change::plain_key;

/// A table to read. A connector comes with its name.
#[derive(Clone, Copy)]
enum Source<'a> {
    Subscription(&'a SubscriptionConfig),
    Scheduled(&'a str, &'a Connector),
    Outbox(&'a str, &'a Connector),
}

/// The result of reading a [`Source`].
enum Found<'a> {
    /// A subscription's name, and its facts about the records.
    Received(&'a str, Received),
    /// The events that have no record.
    Unsent(Vec<Event>),
}

/// The parameters that all reads share.
#[derive(Clone, Copy)]
struct Query<'a> {
    term: Term<'a>,
    sought: &'a [Sought],
    /// The ids of the records, whose outbox rows are left out.
    published_ids: &'a [String],
    deadline: Instant,
}

pub(super) async fn add(lookup: &Lookup, client: &Client, topics: &[TopicListing], timeline: &mut Timeline) {
    if lookup.denied.hides(None) {
        timeline.note("Rows are not shown if an ACL denies you their topic, or if their topic is unknown.");
    }
    let sought = Vec::from_iter(timeline.events.iter().filter_map(|event| event.sought.clone()));
    // A dead letter does not stand for its row, because a replay writes the row again and the connector may wait at it.
    let records = timeline.events.iter().filter(|event| event.kind == "record");
    let published_ids = Vec::from_iter(records.filter_map(|event| event.id.clone()));
    let key = plain_key(&lookup.term);
    let query = Query {
        term: Term { text: &lookup.term, key: &key, prefix: beginning(&lookup.term), limit: ROWS_MAX + 1 },
        sought: &sought,
        published_ids: &published_ids,
        deadline: Instant::now() + 2 * STEP_TIME_MAX,
    };
    if !lookup.subscriptions.is_empty() && !sought.is_empty() {
        mark_undone(client, topics, query, timeline).await;
    }

    let reads = sources(lookup, timeline).into_iter().enumerate().map(|(number, source)| {
        let table = source.table(number);
        (table.server.clone(), async move { (table, source.read(query).await) })
    });
    let mut results = read_all(reads.collect());
    let mut tables = Tables::default();
    while let Some((table, result)) = results.next().await {
        let mut events = match result {
            Ok(Found::Received(name, found)) => {
                let mut others = merge(name, found, topics, &mut timeline.events);
                others.retain(|event| lookup.topics.is_empty() || lookup.topics.contains(&event.source));
                others
            }
            Ok(Found::Unsent(events)) => events,
            Err(reason) => {
                tables.add_failure(table, reason);
                continue;
            }
        };
        let has_more = events.len() > ROWS_MAX;
        events.retain(|event| lookup.has_on_page(event, timeline.resume.as_ref()));
        events.retain(|event| !lookup.denied.hides(event.topic.as_deref()));
        // Rows that are all hidden or on other pages do not make this one incomplete.
        let is_cut = has_more && !events.is_empty();
        tables.add(table, events, is_cut);
    }
    tables.finish(timeline);
    // The responses came in any order. Groups keep their places before the subscriptions.
    for event in &mut timeline.events {
        event.consumers.sort_by_cached_key(|one| (one.kind == "subscription").then(|| one.name.clone()));
    }
}

fn sources<'a>(lookup: &'a Lookup, timeline: &mut Timeline) -> Vec<Source<'a>> {
    let mut sources = Vec::from_iter(lookup.subscriptions.iter().map(|config| Source::Subscription(config)));
    for (name, config) in lookup.connectors.iter().filter(|(_, config)| !config.capture.is_enabled()) {
        sources.push(Source::Scheduled(name, config));
        // Otherwise the rows of records that were left out on purpose would look unpublished.
        if lookup.topics.is_empty() && timeline.omitted == 0 && lookup.resume.is_none() {
            sources.push(Source::Outbox(name, config));
        } else {
            timeline.note("The outbox was not checked for unpublished rows, because some records are left out.");
        }
    }
    sources
}

impl<'a> Source<'a> {
    fn table(self, number: usize) -> Table {
        let (name, database) = match self {
            Self::Subscription(config) => (format!("subscription {}", config.name), &config.postgres),
            Self::Scheduled(_, config) => (format!("the scheduled events in {}", config.postgres), &config.postgres),
            Self::Outbox(_, config) => (format!("the outbox in {}", config.postgres), &config.postgres),
        };
        Table { number, name, server: server_of(database) }
    }

    async fn read(self, Query { term, sought, published_ids, deadline }: Query<'_>) -> Result<Found<'a>, String> {
        let unsent = |sender: &str, kind, row| Event { sender: Some(sender.to_owned()), ..event(kind, row) };
        Ok(match self {
            Self::Subscription(config) => {
                Found::Received(&config.name, within(deadline, Box::pin(received(config, term, sought))).await?)
            }
            Self::Scheduled(name, config) => {
                let rows = within(deadline, Box::pin(scheduled_rows(config, term))).await?;
                let timer =
                    |row: Row| Event { state: scheduled_state(row.error.as_deref()), ..unsent(name, "scheduled", row) };
                Found::Unsent(rows.into_iter().map(timer).collect())
            }
            Self::Outbox(name, config) => {
                let rows = within(deadline, Box::pin(outbox_rows(config, term, published_ids))).await?;
                Found::Unsent(rows.into_iter().map(|row| unsent(name, "outbox", row)).collect())
            }
        })
    }
}

async fn mark_undone(client: &Client, topics: &[TopicListing], query: Query<'_>, timeline: &mut Timeline) {
    match within(query.deadline, Box::pin(are_undone(client, topics, query.sought))).await {
        Ok(undone) => {
            let records = timeline.events.iter_mut().filter(|event| event.sought.is_some());
            records.zip(undone).for_each(|(event, is_undone)| event.is_undone = is_undone);
        }
        Err(reason) => timeline.note(&format!("Could not read the list of undone events: {reason}.")),
    }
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
