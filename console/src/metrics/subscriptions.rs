//! The subscriptions. A table that cannot be read has no series, so that it does not look empty.

use pillion_cdc::subscription::{SubscriptionSnapshot, SubscriptionState};

use super::declared;
use crate::exposition::Exposition;
use crate::watched::WatchedSubscription;

pub(super) fn write(exposition: &mut Exposition, subscriptions: &[WatchedSubscription]) {
    if subscriptions.is_empty() {
        return;
    }
    let snapshots: Vec<_> = subscriptions.iter().map(|one| (&one.config.name, one.status.snapshot())).collect();
    let mut states = exposition.family(declared::SUBSCRIPTION_STATE);
    for (name, snapshot) in &snapshots {
        for state in SubscriptionState::ALL {
            states.series(&[("subscription", name), ("state", state.name())], u8::from(snapshot.state == state));
        }
    }
    let mut each = |metric, value: fn(&SubscriptionSnapshot) -> Option<f64>| {
        let mut family = exposition.family(metric);
        for (subscription, snapshot) in &snapshots {
            if let Some(value) = value(snapshot) {
                family.series(&[("subscription", subscription)], value);
            }
        }
    };
    each(declared::SUBSCRIPTION_DELIVERED_EVENTS_TOTAL, |it| Some(it.delivered as f64));
    each(declared::SUBSCRIPTION_DUPLICATES_TOTAL, |it| Some(it.duplicates as f64));
    each(declared::SUBSCRIPTION_MISSING_TOPICS, |it| Some(it.missing_topics.len() as f64));
    each(declared::SUBSCRIPTION_PENDING_EVENTS, |it| Some(it.queue.as_ref()?.pending as f64));
    each(declared::SUBSCRIPTION_FAILING_EVENTS, |it| Some(it.queue.as_ref()?.failing as f64));
    each(declared::SUBSCRIPTION_OLDEST_PENDING_SECONDS, |it| {
        it.queue.as_ref().map(|_| it.oldest_unhandled().unwrap_or_default().as_secs_f64())
    });
}
