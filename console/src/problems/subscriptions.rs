//! The problems of a subscription and of its workers.

use std::time::{Duration, Instant};

use pillion_broker::DeletedTopic;
use pillion_cdc::subscription::{
    Deletion, Queue, QueuedEvent, SubscriptionConfig, SubscriptionSnapshot, SubscriptionState, UndoneEvents,
};

use super::{Problem, STALL_TIME, Subject, codes};
use crate::viewer::Role;
use crate::watched::{Watched, WatchedConnector, WatchedSubscription};

/// Long enough for a deployment of the workers.
const WORKER_TIME: Duration = Duration::from_secs(300);
/// A topic is usually created by its first event.
const TOPIC_TIME: Duration = Duration::from_secs(180);
/// A burst may fill a small table briefly.
const FULL_TIME: Duration = Duration::from_secs(15);
const HANDLER_TIME: Duration = Duration::from_secs(60);
/// The longest pause of workers that are draining a backlog, such as a job that runs every minute.
const PAUSE_TIME: Duration = Duration::from_secs(120);
/// The time after a start in which running workers are seen to take an old event.
const OBSERVATION_TIME: Duration = Duration::from_secs(10);
/// An event of an old backlog may fail a few times before it counts as stuck. These attempts take 15 seconds.
const STUCK_ATTEMPTS: i32 = 5;

/// The facts by which old events are judged.
#[derive(Clone, Copy)]
pub(super) struct Waiting {
    pub(super) stuck_time: Duration,
    /// The time since the longest waiting event last changed; `None` if this process has not seen that happen.
    pub(super) since_advance: Option<Duration>,
}

impl Waiting {
    /// An event that keeps failing. Its whole age counts, because other events may pause its type again and again.
    fn failing_for_long(self, queue: &Queue) -> Option<&QueuedEvent> {
        queue.failing_events.iter().chain(queue.longest_waiting()).find(|event| {
            event.is_failing
                && event.attempts >= STUCK_ATTEMPTS
                && Duration::from_millis(event.age_ms) >= self.stuck_time
        })
    }

    /// If events are stuck, the time for which that must be observed before it is critical.
    fn stuck_after(self, queue: &Queue, is_growing: bool) -> Option<Duration> {
        if self.failing_for_long(queue).is_some() {
            return Some(Duration::ZERO);
        }
        queue.longest_waiting().filter(|event| event.waiting_time() >= self.stuck_time)?;
        if is_growing {
            return Some(Duration::ZERO);
        }
        // A slow handler may be working on the backlog.
        let pause = if queue.holder.is_some() { self.stuck_time } else { PAUSE_TIME.min(self.stuck_time) };
        match (self.since_advance, &queue.holder) {
            (Some(time), _) => (time >= pause).then_some(Duration::ZERO),
            (None, Some(holder)) if holder.held_ms.is_none_or(|ms| Duration::from_millis(ms) < pause) => {
                Some(PAUSE_TIME.min(pause))
            }
            (None, _) => Some(OBSERVATION_TIME),
        }
    }
}

pub(super) fn check(
    WatchedSubscription { config, status }: &WatchedSubscription,
    watched: &Watched,
    now: Instant,
) -> Vec<Problem> {
    let mut seen = status.snapshot();
    seen.error = seen.error.map(|error| watched.shown_error(&error));
    if let Some(queue) = seen.queue.as_mut().filter(|_| !watched.permits(Role::Administrator)) {
        [&mut queue.held, &mut queue.handled_undone].into_iter().flatten().for_each(|events| events.examples.clear());
    }
    let blocker =
        if watched.permits(Role::Administrator) { seen.queue.as_ref().and_then(Queue::blocker) } else { None };
    let since_advance = seen.advanced_at.map(|time| now.duration_since(time));
    let waiting = watched.stuck_time().map(|stuck_time| Waiting { stuck_time, since_advance });
    let subject = Subject::named("subscription", &config.name);
    let mut problems = problems(&subject, &seen, blocker, !config.is_implicit, waiting);
    if let Some(queue) = seen.queue.as_ref().filter(|_| !config.is_implicit) {
        problems.extend(table_full(&subject, queue, &seen, watched.permits(Role::Administrator)));
    }
    if seen.state == SubscriptionState::Delivering && config.pattern.is_some() && status.selects_no_topic() {
        let published = published_topics(watched, config);
        problems.extend(unmatched(&subject, &published, config.topic_filter(), watched.stuck_time()));
    }
    problems
}

/// Whether it delivers, but has not read its table yet, so that its events cannot be judged.
pub(super) fn is_unread(subscription: &WatchedSubscription) -> bool {
    let seen = subscription.status.snapshot();
    matches!(seen.state, SubscriptionState::Delivering | SubscriptionState::Full) && seen.queue.is_none()
}

/// Keys and types are users' data, so only some viewers see them.
fn table_full(subject: &Subject, queue: &Queue, seen: &SubscriptionSnapshot, shows_keys: bool) -> Option<Problem> {
    let filling = queue.filling.as_ref()?;
    let keys = if shows_keys { format!("; {filling}") } else { String::new() };
    let is_catching_up = seen.types.all.iter().any(|event_type| event_type.is_catching_up);
    let share = if is_catching_up { ", and a new handler's earlier events may fill only half of it" } else { "" };
    Some(codes::TABLE_FULL.of(subject, format!("it has {} events{share}{keys}", queue.pending)).after(FULL_TIME, 0))
}

/// Whether a subscription's pattern is one for outbox events, which is right to select no captured table's topic.
fn is_for_outbox_events(config: &SubscriptionConfig) -> bool {
    config
        .pattern
        .as_ref()
        .is_some_and(|pattern| pattern.trim_start_matches(['^', '(', '?', ':']).starts_with("outbox"))
}

/// The topics that connectors have published to, and that this subscription may be meant to read.
fn published_topics(watched: &Watched, config: &SubscriptionConfig) -> Vec<String> {
    let mut topics = Vec::new();
    let is_relevant = |one: &WatchedConnector| !(one.config.capture.is_enabled() && is_for_outbox_events(config));
    for WatchedConnector { handle: connector, .. } in watched.connectors().into_iter().filter(is_relevant) {
        let has_events = |topic: &String| *topic != connector.dead_letter_topic && !topic.starts_with("__");
        topics.extend(connector.status.destinations().into_iter().filter(has_events));
    }
    topics
}

/// The problem of a subscription that reads no topic, while connectors send to `published`.
pub(super) fn unmatched(
    subject: &Subject,
    published: &[String],
    selects: impl Fn(&str) -> bool,
    stuck_time: Option<Duration>,
) -> Option<Problem> {
    let problem = |topic: &String, detail| codes::TOPICS_UNMATCHED.of(subject, detail).revealing(Some(topic), None);
    if let Some(topic) = published.iter().find(|topic| selects(topic)) {
        // A subscription finds a new topic within seconds, unless an ACL hides it or it reads another cluster.
        return Some(problem(topic, format!("it cannot find {topic}")).critical_if(false).after(TOPIC_TIME, 0));
    }
    let topic = published.first()?;
    let problem = problem(topic, format!("connectors publish to other topics, such as {topic}"));
    Some(match stuck_time {
        Some(time) => problem.warning_for(time, 0),
        None => problem.critical_if(false),
    })
}

/// Lets the subscriptions find out whether a deleted topic had undelivered events.
pub(super) fn share_deletions(watched: &Watched) {
    for subscription in watched.subscriptions() {
        let Some(broker) = watched.broker() else { return };
        for topic in subscription.status.deletions.take_missed() {
            // The loss is logged even if the ledger cannot be written.
            let _ = broker.record_expired(&topic, &subscription.config.group());
        }
        let convert = |DeletedTopic { id, name, ends }| Deletion { id, name, ends };
        subscription.status.deletions.set_lookup(move || broker.deleted_topics().into_iter().map(convert).collect());
    }
}

/// Records the losses that the broker cannot see: the gap of a subscription whose group had long stopped committing, and
/// events that expired while they were set aside.
pub(super) fn record_losses(watched: &Watched) {
    let Some(broker) = watched.broker() else { return };
    for WatchedSubscription { config, status } in watched.subscriptions() {
        let seen = status.snapshot();
        for topic in seen.missed_topics.iter().filter(|topic| broker.record_expired(topic, &config.group()).is_ok()) {
            status.loss_recorded(topic);
        }
        if seen.state == SubscriptionState::Paused && !config.is_implicit {
            // The next check tries again, and the subscription's failure is listed meanwhile.
            let _ = seen.expired_topics.iter().try_for_each(|topic| broker.record_expired(topic, &config.group()));
        }
    }
}

/// `blocker` describes the event that holds up the most others.
pub(super) fn problems(
    subject: &Subject,
    seen: &SubscriptionSnapshot,
    blocker: Option<String>,
    needs_worker: bool,
    waiting: Option<Waiting>,
) -> Vec<Problem> {
    let progress = seen.delivered + seen.duplicates;
    let stalled = |detail: &str| codes::SUBSCRIPTION_STALLED.of(subject, detail);
    let error = seen.error.as_deref().unwrap_or("it is starting");
    let mut problems = match seen.state {
        SubscriptionState::Paused | SubscriptionState::Degraded => vec![codes::SUBSCRIPTION_FAILED.of(subject, error)],
        SubscriptionState::Waiting => vec![stalled(error).warning_for(STALL_TIME, progress)],
        SubscriptionState::Starting => vec![stalled(error).after(STALL_TIME, progress)],
        SubscriptionState::Full if needs_worker => {
            vec![stalled("its table is full").after(WORKER_TIME, progress)]
        }
        SubscriptionState::Delivering => Vec::from_iter(seen.missing_topics.iter().map(|topic| {
            let missing = codes::TOPIC_MISSING.of(subject, format!("{topic} does not exist"));
            missing.filled("TOPIC", topic).revealing(Some(topic), None).after(TOPIC_TIME, 0)
        })),
        SubscriptionState::Full | SubscriptionState::Standby => Vec::new(),
    };
    let Some(queue) = &seen.queue else { return problems };
    let blocker = blocker.map(|blocker| format!("; {blocker}")).unwrap_or_default();
    let events = |count, state| format!("{count} {state} event{}{blocker}", if count == 1 { "" } else { "s" });
    problems.extend(undone(subject, queue));
    if let Some(holder) = &queue.holder {
        problems.push(codes::EVENT_HELD.of(subject, holder.to_string()).after(HANDLER_TIME, holder.transaction));
    }
    let failing = || codes::EVENTS_FAILING.of(subject, events(queue.failing, "failing"));
    let Some(oldest) = queue.longest_waiting().or_else(|| waiting?.failing_for_long(queue)) else {
        // A failing event can have a paused type.
        problems.extend((queue.failing > 0).then(|| failing().critical_if(false)));
        return problems;
    };
    let seq = oldest.seq.cast_unsigned();
    let unhandled = || codes::EVENTS_UNHANDLED.of(subject, events(queue.pending, "pending"));
    match waiting.and_then(|waiting| waiting.stuck_after(queue, seen.is_backlog_growing)) {
        Some(time) if queue.failing > 0 => problems.push(failing().warning_for(time, seq)),
        None if queue.failing > 0 => problems.push(failing().critical_if(false)),
        _ if !needs_worker => {}
        Some(time) => problems.push(unhandled().after(time, seq)),
        None => problems.push(unhandled().critical_if(false).after(WORKER_TIME, seq)),
    }
    problems
}

fn undone(subject: &Subject, queue: &Queue) -> impl Iterator<Item = Problem> {
    let detail = |UndoneEvents { count, examples, table, .. }: &UndoneEvents| match examples.is_empty() {
        true => format!("table {table} lists {count} of them"),
        false => format!("table {table} lists {count} of them, such as {}", examples.join(", ")),
    };
    let held = queue.held.as_ref().map(|events| codes::UNDONE_EVENTS_HELD.of(subject, detail(events)));
    let handled = queue
        .handled_undone
        .as_ref()
        .map(|events| codes::UNDONE_EVENTS_HANDLED.of(subject, detail(events)).until_dismissed(&events.dismissal_id));
    held.into_iter().chain(handled)
}
