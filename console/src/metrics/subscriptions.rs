//! The subscriptions. A table that cannot be read has no series, so that it does not look empty.

use pillion_cdc::subscription::{SubscriptionSnapshot, SubscriptionState, TypeBacklog};

use super::{SERIES_BYTES, declared};
use crate::exposition::Exposition;
use crate::viewer::Role;
use crate::watched::{Watched, WatchedSubscription};

/// The number of series of an event type.
const TYPE_SERIES: usize = 3;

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
    each(declared::SUBSCRIPTION_TOPIC_BACKLOG_OFFSETS, |it| Some(it.backlog_in_topics()? as f64));
    each(declared::SUBSCRIPTION_DISCARDED_EVENTS, |it| Some(it.queue.as_ref()?.discarded as f64));
    each(declared::SUBSCRIPTION_WORKER_RUNNING, |it| Some(it.workers()?.is_running()?.into()));
    each(declared::SUBSCRIPTION_FAILING_EVENTS, |it| Some(it.queue.as_ref()?.failing as f64));
    each(declared::SUBSCRIPTION_POSTPONED_EVENTS, |it| Some(it.queue.as_ref()?.postponed as f64));
    each(declared::SUBSCRIPTION_OLDEST_DUE_SECONDS, |it| {
        it.queue.as_ref().map(|_| it.oldest_due().unwrap_or_default().as_secs_f64())
    });
    each(declared::SUBSCRIPTION_OLDEST_PENDING_SECONDS, |it| {
        it.queue.as_ref().map(|_| it.oldest_unhandled().unwrap_or_default().as_secs_f64())
    });
}

/// Writes the series of the event types that fit into `bytes`, and returns the bytes that those take. Their names come
/// from the services' code, so a viewer that may see every topic's name may see them too.
pub(super) fn write_types(exposition: &mut Exposition, watched: &Watched, bytes: usize) -> usize {
    let subscriptions = watched.subscriptions();
    if subscriptions.is_empty() || !watched.permits(Role::Monitor) || watched.viewer().denied().hides(None) {
        return 0;
    }
    let snapshots = Vec::from_iter(subscriptions.iter().map(|one| (&one.config.name, one.status.snapshot())));
    let (mut listed, mut used) = (Vec::new(), 0);
    for (subscription, snapshot) in snapshots.iter().filter(|(_, snapshot)| snapshot.queue.is_some()) {
        for backlog in snapshot.type_backlogs.iter() {
            // Escaping may double a type's name.
            let after = used + TYPE_SERIES * (2 * SERIES_BYTES + subscription.len() + 2 * backlog.name.len());
            if after <= bytes {
                used = after;
                listed.push((subscription, snapshot, backlog));
            }
        }
    }
    let mut each = |metric, value: fn(&SubscriptionSnapshot, &TypeBacklog) -> f64| {
        let mut family = exposition.family(metric);
        for (subscription, snapshot, backlog) in &listed {
            let event_type = if backlog.name.is_empty() { "(other types)" } else { &backlog.name };
            family.series(&[("subscription", subscription), ("event_type", event_type)], value(snapshot, backlog));
        }
    };
    each(declared::SUBSCRIPTION_TYPE_PENDING_EVENTS, |_, backlog| backlog.events as f64);
    each(declared::SUBSCRIPTION_TYPE_OLDEST_PENDING_SECONDS, |_, backlog| backlog.age_ms as f64 / 1000.0);
    each(declared::SUBSCRIPTION_TYPE_PAUSED_SECONDS, |snapshot, backlog| {
        let event_type = snapshot.types.all.iter().find(|event_type| event_type.name == backlog.name);
        event_type.and_then(|event_type| event_type.paused_for_ms).unwrap_or(0) as f64 / 1000.0
    });
    used
}
