//! The subscriptions. A table that cannot be read has no series, so that it does not look empty.

use pillion_cdc::internal::subscription::{SubscriptionSnapshot, SubscriptionState};

use crate::exposition::Exposition;
use crate::exposition::Kind::{Counter, Gauge};
use crate::watched::WatchedSubscription;

pub(super) fn write(exposition: &mut Exposition, subscriptions: &[WatchedSubscription]) {
    if subscriptions.is_empty() {
        return;
    }
    let snapshots: Vec<_> = subscriptions.iter().map(|one| (&one.config.name, one.status.snapshot())).collect();
    let mut states = exposition.family(Gauge, "pillion_subscription_state", "1 for the current state, otherwise 0.");
    for (name, snapshot) in &snapshots {
        for state in SubscriptionState::ALL {
            states.series(&[("subscription", name), ("state", state.name())], u8::from(snapshot.state == state));
        }
    }
    let mut each = |kind, name, help: &str, value: fn(&SubscriptionSnapshot) -> Option<f64>| {
        let mut family = exposition.family(kind, name, help);
        for (subscription, snapshot) in &snapshots {
            if let Some(value) = value(snapshot) {
                family.series(&[("subscription", subscription)], value);
            }
        }
    };
    each(Counter, "pillion_subscription_delivered_events_total", "Events inserted into the table.", |it| {
        Some(it.delivered as f64)
    });
    each(Counter, "pillion_subscription_duplicates_total", "Records skipped as duplicates.", |it| {
        Some(it.duplicates as f64)
    });
    each(Gauge, "pillion_subscription_missing_topics", "Subscribed topics that do not exist.", |it| {
        Some(it.missing_topics.len() as f64)
    });
    each(Gauge, "pillion_subscription_pending_events", "Events that wait for a handler.", |it| {
        Some(it.queue.as_ref()?.pending as f64)
    });
    each(Gauge, "pillion_subscription_failing_events", "Pending events whose handler has failed.", |it| {
        Some(it.queue.as_ref()?.failing as f64)
    });
    each(Gauge, "pillion_subscription_oldest_pending_seconds", "Age of the oldest pending event, or 0.", |it| {
        Some(it.queue.as_ref()?.oldest.as_ref().map_or(0.0, |event| event.age_ms as f64 / 1000.0))
    });
}
