//! Names the connector that published each record. A record that no connector or several connectors claim gets no name.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use pillion_cdc::admin::lookup::{Row, Term, outbox_rows};
use pillion_cdc::publish::authorship::own_producer_ids;
use pillion_client::{Client, TopicListing};

use super::event::beginning;
use super::servers::{read_all, server_of};
use super::{Event, Lookup};
use crate::api::change::plain_key;

/// The rows of one outbox that are compared with the records.
const ROWS_MAX: usize = 200;
/// The progress topics that are read at a time.
const CONCURRENT_READS_MAX: usize = 8;

/// Sets the senders. `progress_topics` are those that the user may describe.
pub(super) async fn add(lookup: &Lookup, client: &Client, progress_topics: &[TopicListing], events: &mut [Event]) {
    add_by_producer(lookup, client, progress_topics, events).await;
    if lookup.without_databases.is_none() {
        add_by_row(lookup, events).await;
    }
}

/// The producer id stays in the record, so this works after the outbox has been pruned.
async fn add_by_producer(lookup: &Lookup, client: &Client, progress_topics: &[TopicListing], events: &mut [Event]) {
    let wanted: BTreeSet<_> = events.iter().filter_map(|event| event.producer_id).collect();
    if wanted.is_empty() {
        return;
    }
    let wanted = &wanted;
    let reads = Vec::from_iter(lookup.connectors.iter().map(|(name, config)| async move {
        (name, Box::pin(own_producer_ids(client, config, progress_topics, wanted)).await)
    }));
    let mut results = stream::iter(reads).buffer_unordered(CONCURRENT_READS_MAX);
    let mut claims = Vec::new();
    while let Some((name, own)) = results.next().await {
        claims.push(Claim::new(name, events, |event| event.producer_id.is_some_and(|id| own.contains(&id))));
    }
    settle(&claims, events);
}

/// Covers `delivery=at-least-once`, a former producer id, and a user who cannot read the progress.
async fn add_by_row(lookup: &Lookup, events: &mut [Event]) {
    if !events.iter().any(|event| event.kind == "record" && event.sender.is_none() && event.id.is_some()) {
        return;
    }
    let term =
        Term { text: &lookup.term, key: &plain_key(&lookup.term), prefix: beginning(&lookup.term), limit: ROWS_MAX };
    let outboxes = lookup.connectors.iter().filter(|(_, config)| !config.capture.is_enabled());
    let reads = outboxes.map(|(name, config)| {
        let read = async move { (name, Box::pin(outbox_rows(config, term, &[])).await.unwrap_or_default()) };
        (server_of(&config.postgres), read)
    });
    let mut results = read_all(reads.collect());
    let mut claims = Vec::new();
    while let Some((name, mut rows)) = results.next().await {
        // Once a row's own record is known, another one with its id is some other producer's copy.
        rows.retain(|row| !events.iter().any(|event| event.sender.is_some() && is_row_of(row, event)));
        claims.push(Claim::new(name, events, |event| rows.iter().any(|row| is_row_of(row, event))));
    }
    settle(&claims, events);
}

fn is_row_of(row: &Row, event: &Event) -> bool {
    row.id.is_some() && row.id == event.id && row.topic.as_ref() == Some(&event.source)
}

/// The events that one connector appears to have sent.
struct Claim<'a> {
    connector: &'a str,
    indexes: BTreeSet<usize>,
}

impl<'a> Claim<'a> {
    fn new(connector: &'a str, events: &[Event], is_own: impl Fn(&Event) -> bool) -> Self {
        Self { connector, indexes: (0..events.len()).filter(|index| is_own(&events[*index])).collect() }
    }
}

fn settle(claims: &[Claim<'_>], events: &mut [Event]) {
    for (index, event) in events.iter_mut().enumerate() {
        let claimants = Vec::from_iter(claims.iter().filter(|claim| claim.indexes.contains(&index)));
        if let [only] = claimants[..] {
            event.sender.get_or_insert_with(|| only.connector.to_owned());
        }
    }
}
