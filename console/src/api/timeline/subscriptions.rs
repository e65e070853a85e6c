//! Derives each event's state and outcome in one subscription from its tables.

use std::time::Duration;

use pillion_cdc::subscription::{Received, RecordFacts, SkipReason, WaitingEvent};
use pillion_client::TopicListing;

use super::databases::event;
use super::event::shortened_text;
use super::{Consumer, Event};
use crate::problems::age;

/// Sets a subscription's progress in `events`, and returns its waiting events that are not among them.
/// `found` has the facts of the events' sought records, in their order.
pub(super) fn merge(name: &str, found: Received, topics: &[TopicListing], events: &mut [Event]) -> Vec<Event> {
    // Equal names and offsets mean nothing in another cluster, or in a recreated topic.
    let next_offset = |event: &Event| {
        let id = topics.iter().find(|topic| topic.name == event.source)?.topic_id.to_string();
        let wanted = (&event.source, &id, event.partition?);
        found.offsets.iter().find(|(topic, id, partition, _)| (topic, id, *partition) == wanted).map(|one| one.3)
    };
    let mut is_shown = vec![false; found.events.len()];
    let sought = Vec::from_iter((0..events.len()).filter(|index| events[*index].sought.is_some()));
    for (index, facts) in sought.into_iter().zip(&found.records) {
        let event = &events[index];
        let Some(next_offset) = next_offset(event) else { continue };
        let waiting = found.events.iter().position(|waiting| is_row_of(waiting, event));
        let history = found.shows_skipped.then_some(facts.history);
        let consumer = match waiting {
            Some(waiting) => {
                is_shown[waiting] = true;
                Consumer { history, ..of_waiting(name, &found.events[waiting]) }
            }
            None if Some(next_offset) <= event.offset => Consumer::new("subscription", name, "waiting"),
            None if facts.is_repeat && is_copy(event, events) => {
                Consumer { is_duplicate: true, ..Consumer::new("subscription", name, "passed") }
            }
            // A repeat gets here if its earlier copies have expired or are on another page. It then shows the event's outcome.
            None => Consumer { history, is_duplicate: facts.is_repeat, ..of_passed(name, event, facts, &found) },
        };
        let consumers = &mut events[index].consumers;
        consumers.retain(|one| (one.kind, &*one.name) != ("subscription", name));
        consumers.push(consumer);
    }

    let others = found.events.into_iter().zip(is_shown).filter(|(waiting, is_shown)| waiting.is_match && !is_shown);
    let others = others.map(|(waiting, _)| Event {
        topic: Some(waiting.row.source.clone()),
        partition: Some(waiting.partition),
        offset: Some(waiting.offset),
        consumers: vec![of_waiting(name, &waiting)],
        error: None,
        ..event("record", waiting.row)
    });
    others.collect()
}

fn is_row_of(waiting: &WaitingEvent, event: &Event) -> bool {
    waiting.row.source == event.source
        && event.partition == Some(waiting.partition)
        && event.offset == Some(waiting.offset)
}

/// Whether `events` have an earlier record of the same event.
fn is_copy(event: &Event, events: &[Event]) -> bool {
    let is_original = |other: &Event| {
        other.sought.is_some()
            && (&other.source, &other.id, &other.event_type) == (&event.source, &event.id, &event.event_type)
            && (&other.key, &other.summary) == (&event.key, &event.summary)
            && other.order() < event.order()
    };
    event.id.is_some() && events.iter().any(is_original)
}

fn of_waiting(name: &str, waiting: &WaitingEvent) -> Consumer {
    let WaitingEvent { seq, attempts, .. } = waiting;
    let (state, detail) = match (waiting.blocked_by, waiting.postponed_for_ms, waiting.postponed_by) {
        _ if waiting.is_failing => {
            let error = waiting.row.error.as_deref().filter(|error| !error.is_empty()).unwrap_or("no error");
            ("failing", Some(format!("seq {seq}; attempts: {attempts}; {}", shortened_text(error))))
        }
        (Some(blocker), ..) => ("blocked", Some(format!("seq {blocker} has the same key and is failing"))),
        (_, Some(ms), _) => ("postponed", Some(format!("seq {seq}; due in {}", age(Duration::from_millis(ms))))),
        (.., Some(first)) => ("pending", Some(format!("seq {first} has the same key and is postponed"))),
        _ => ("pending", None),
    };
    let outcome = waiting.is_taken.then_some("being-handled");
    Consumer { outcome, detail, ..Consumer::new("subscription", name, state) }
}

fn of_passed(name: &str, event: &Event, facts: &RecordFacts, found: &Received) -> Consumer {
    let unknown = |reason: &str| (None, Some(reason.to_owned()));
    let (outcome, detail) = match facts.skipped {
        Some(SkipReason::SetAside) => (Some("set-aside"), None),
        Some(SkipReason::Ignored) => (Some("ignored"), None),
        Some(SkipReason::Discarded) => (Some("discarded"), facts.reason.as_deref().map(shortened_text)),
        None if event.is_undone && facts.history.redeliveries == 0 => {
            unknown("its sender has lost the event, so it was skipped unless it had been handled by then")
        }
        None if facts.has_waiting_copy || waits_elsewhere(event, found) => {
            unknown("an event with this id waits under another record")
        }
        None if !found.shows_skipped => unknown("the subscription takes its ids from another header"),
        None if was_delivered(event, found) && !facts.is_outcome_lost => (Some("handled"), None),
        None => unknown("the record is older than the subscription's memory, its start or its last reset"),
    };
    Consumer { outcome, detail, ..Consumer::new("subscription", name, "passed") }
}

/// An event waits under the position of the record that has delivered it, which may be a copy or in a former topic.
fn waits_elsewhere(event: &Event, found: &Received) -> bool {
    let is_same = |waiting: &WaitingEvent| {
        waiting.row.source == event.source && waiting.row.id == event.id && waiting.row.event_type == event.event_type
    };
    event.id.is_some() && found.events.iter().any(is_same)
}

fn was_delivered(event: &Event, found: &Received) -> bool {
    found.delivered_from.iter().any(|(topic, partition, from)| {
        *topic == event.source && Some(*partition) == event.partition && Some(*from) <= event.offset
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passed_event_counts_as_handled_only_if_nothing_else_can_have_happened() {
        let event = Event { source: "orders".to_owned(), partition: Some(0), offset: Some(7), ..Event::default() };
        let outcome = |delivered_from, skipped: Option<SkipReason>, shows_skipped| {
            let found = Received {
                offsets: Vec::new(),
                events: Vec::new(),
                delivered_from: vec![("orders".to_owned(), 0, delivered_from)],
                records: Vec::new(),
                shows_skipped,
            };
            of_passed("billing", &event, &RecordFacts { skipped, ..RecordFacts::default() }, &found).outcome
        };
        assert_eq!(outcome(7, None, true), Some("handled"));
        assert_eq!(outcome(7, Some(SkipReason::Discarded), true), Some("discarded"));
        assert_eq!(outcome(7, Some(SkipReason::SetAside), true), Some("set-aside"));
        assert_eq!(outcome(8, Some(SkipReason::Ignored), true), Some("ignored"));
        assert_eq!(outcome(8, None, true), None);
        assert_eq!(outcome(7, None, false), None);
    }
}
