//! Derives each event's state and outcome in one subscription from its tables.

use std::time::Duration;

use pillion_cdc::subscription::{Received, SkipReason, WaitingEvent};
use pillion_client::TopicListing;

use super::databases::event;
use super::{Consumer, Event};
use crate::problems::age;

/// The values of [`Consumer`]'s fields `state`, `outcome` and `detail`.
type Progress = (&'static str, Option<&'static str>, Option<String>);

/// Sets a subscription's progress in `events`, and returns its waiting events that are not among them.
pub(super) fn merge(name: &str, found: Received, topics: &[TopicListing], events: &mut [Event]) -> Vec<Event> {
    let set = |event: &mut Event, (state, outcome, detail): Progress| {
        event.consumers.retain(|one| (one.kind, &*one.name) != ("subscription", name));
        event.consumers.push(Consumer { kind: "subscription", name: name.to_owned(), state, outcome, detail });
    };
    // Equal names and offsets mean nothing in another cluster, or in a recreated topic.
    let next_offset = |event: &Event| {
        let id = topics.iter().find(|topic| topic.name == event.source)?.topic_id.to_string();
        let wanted = (&event.source, &id, event.partition?);
        found.offsets.iter().find(|(topic, id, partition, _)| (topic, id, *partition) == wanted).map(|one| one.3)
    };
    for event in events.iter_mut() {
        match next_offset(event) {
            Some(next) if Some(next) > event.offset => set(event, progress_of_passed(event, &found)),
            Some(_) => set(event, ("waiting", None, None)),
            None => {}
        }
    }

    let mut others = Vec::new();
    for waiting in found.events {
        let progress = progress_of_waiting(&waiting);
        let (partition, offset) = (Some(waiting.partition), Some(waiting.offset));
        let topic = Some(waiting.row.source.clone());
        let mut own = Event { topic, partition, offset, error: None, ..event("record", waiting.row) };
        match events.iter_mut().find(|event| event.position() == own.position() && next_offset(event).is_some()) {
            Some(event) => set(event, progress),
            None if waiting.is_match => {
                set(&mut own, progress);
                others.push(own);
            }
            None => {}
        }
    }
    others
}

fn progress_of_waiting(waiting: &WaitingEvent) -> Progress {
    let WaitingEvent { seq, attempts, .. } = waiting;
    let outcome = waiting.is_taken.then_some("being-handled");
    match (waiting.blocked_by, waiting.postponed_for_ms, waiting.postponed_by) {
        _ if waiting.is_failing => {
            let error = waiting.row.error.as_deref().filter(|error| !error.is_empty()).unwrap_or("no error");
            ("failing", outcome, Some(format!("seq {seq}; attempts: {attempts}; {error}")))
        }
        (Some(blocker), ..) => ("blocked", outcome, Some(format!("seq {blocker} has the same key and is failing"))),
        (_, Some(ms), _) => {
            ("postponed", outcome, Some(format!("seq {seq}; due in {}", age(Duration::from_millis(ms)))))
        }
        (.., Some(first)) => ("pending", outcome, Some(format!("seq {first} has the same key and is postponed"))),
        _ => ("pending", outcome, None),
    }
}

fn progress_of_passed(event: &Event, found: &Received) -> Progress {
    let position = event.position();
    let skipped = found.skipped.iter().find(|it| Some((it.0.clone(), it.1, it.2)) == position);
    let (outcome, reason) = match skipped {
        Some((.., SkipReason::SetAside, _)) => (Some("set-aside"), None),
        Some((.., SkipReason::Ignored, _)) => (Some("ignored"), None),
        Some((.., SkipReason::Discarded, reason)) => (Some("discarded"), reason.clone()),
        None => (outcome_of_unskipped(event, found), None),
    };
    ("passed", outcome, reason)
}

/// The outcome of a record that the subscription has passed, or `None` if its tables no longer show that.
fn outcome_of_unskipped(event: &Event, found: &Received) -> Option<&'static str> {
    let (topic, partition, offset) = event.position()?;
    // A republished event waits under the position of its first record.
    let is_same =
        |waiting: &WaitingEvent| waiting.row.source == topic && event.id.is_some() && waiting.row.id == event.id;
    let was_delivered = found.delivered_from.iter().any(|it| (&it.0, it.1) == (&topic, partition) && it.2 <= offset);
    (was_delivered && found.shows_skipped && !found.events.iter().any(is_same)).then_some("handled")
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
                skipped: Vec::from_iter(skipped.map(|reason| ("orders".to_owned(), 0, 7, reason, None))),
                shows_skipped,
            };
            progress_of_passed(&event, &found).1
        };
        assert_eq!(outcome(7, None, true), Some("handled"));
        assert_eq!(outcome(7, Some(SkipReason::Discarded), true), Some("discarded"));
        assert_eq!(outcome(7, Some(SkipReason::SetAside), true), Some("set-aside"));
        assert_eq!(outcome(8, Some(SkipReason::Ignored), true), Some("ignored"));
        assert_eq!(outcome(8, None, true), None);
        assert_eq!(outcome(7, None, false), None);
    }
}
