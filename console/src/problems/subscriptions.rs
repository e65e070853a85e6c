//! The problems of a subscription and of its workers.

use std::time::Duration;

use pillion_broker::internal::losses::record_expired;
use pillion_cdc::internal::subscription::{Queue, SubscriptionSnapshot, SubscriptionState};

use super::{Problem, STALL_TIME, Subject, codes};
use crate::viewer::Role;
use crate::watched::{Watched, WatchedSubscription};

/// Long enough for a deployment of the workers.
const WORKER_TIME: Duration = Duration::from_secs(300);
/// A topic is usually created by its first event.
const TOPIC_TIME: Duration = Duration::from_secs(180);
const HANDLER_TIME: Duration = Duration::from_secs(60);

pub(super) fn check(WatchedSubscription { config, status }: &WatchedSubscription, watched: &Watched) -> Vec<Problem> {
    let mut seen = status.snapshot();
    seen.error = seen.error.map(|error| watched.shown_error(&error));
    let blocker =
        if watched.permits(Role::Administrator) { seen.queue.as_ref().and_then(Queue::blocker) } else { None };
    problems(&Subject::named("subscription", &config.name), &seen, blocker, !config.is_implicit)
}

/// Keeps a subscription's gap listed after its reset. The broker cannot see it if the group had long stopped committing.
pub(super) fn record_losses(watched: &Watched) {
    let Some(broker) = watched.broker() else { return };
    for WatchedSubscription { config, status } in watched.subscriptions() {
        let seen = status.snapshot();
        if seen.state == SubscriptionState::Paused && !config.is_implicit {
            // The next check tries again, and the subscription's failure is listed meanwhile.
            let _ = seen.expired_topics.iter().try_for_each(|topic| record_expired(&broker, topic, &config.group()));
        }
    }
}

/// `blocker` describes the event that holds up the most others.
pub(super) fn problems(
    subject: &Subject,
    seen: &SubscriptionSnapshot,
    blocker: Option<String>,
    needs_worker: bool,
) -> Vec<Problem> {
    let progress = seen.delivered + seen.duplicates;
    let stalled = |detail: &str| codes::SUBSCRIPTION_STALLED.of(subject, detail);
    let error = seen.error.as_deref().unwrap_or("it is starting");
    let mut problems = match seen.state {
        SubscriptionState::Paused | SubscriptionState::Degraded => vec![codes::SUBSCRIPTION_FAILED.of(subject, error)],
        SubscriptionState::Waiting => vec![stalled(error).warning_for(STALL_TIME, progress)],
        SubscriptionState::Starting => vec![stalled(error).after(STALL_TIME, progress)],
        SubscriptionState::Full if needs_worker => {
            vec![stalled("its table has reached max.pending").after(WORKER_TIME, progress)]
        }
        SubscriptionState::Delivering => Vec::from_iter(seen.missing_topics.iter().map(|topic| {
            let missing = codes::TOPIC_MISSING.of(subject, format!("{topic} does not exist"));
            missing.revealing(Some(topic), None).after(TOPIC_TIME, 0)
        })),
        SubscriptionState::Full | SubscriptionState::Standby => Vec::new(),
    };
    let Some(queue) = &seen.queue else { return problems };
    let blocker = blocker.map(|blocker| format!("; {blocker}")).unwrap_or_default();
    let events = |count, state| format!("{count} {state} event{}{blocker}", if count == 1 { "" } else { "s" });
    if queue.is_outdated {
        problems.push(codes::FUNCTIONS_OUTDATED.of(subject, "with them, one bad event can hold up other keys"));
    }
    if let Some(holder) = &queue.holder {
        problems.push(codes::EVENT_HELD.of(subject, holder.to_string()).after(HANDLER_TIME, holder.transaction));
    }
    if queue.failing > 0 {
        problems.push(codes::EVENTS_FAILING.of(subject, events(queue.failing, "failing")));
    } else if needs_worker && let Some(oldest) = &queue.oldest {
        let unhandled = codes::EVENTS_UNHANDLED.of(subject, events(queue.pending, "pending"));
        problems.push(unhandled.after(WORKER_TIME, oldest.seq.cast_unsigned()));
    }
    problems
}
