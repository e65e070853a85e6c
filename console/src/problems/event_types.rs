//! The problems of event types. A type that no service needs is not one of them.

use std::time::Duration;

use pillion_cdc::subscription::{EventType, EventTypes, TypeState, WAITING_KEYS_MAX};

use super::problem::age;
use super::{Problem, Subject, codes};
use crate::watched::Watched;

/// A rolling deployment can leave a type without a worker for about this long.
const DEPLOYMENT_TIME: Duration = Duration::from_secs(60);
/// Shorter names differ in one letter too often, as `Sent` and `Seen` do.
const MISTYPED_LENGTH_MIN: usize = 6;

/// The facts by which a subscription's types are judged.
#[derive(Clone, Copy)]
struct Context<'a> {
    /// The types of all subscriptions in this process.
    everywhere: &'a [&'a EventTypes],
    stuck_time: Option<Duration>,
    /// Whether the viewer may see the types' names, which are users' data.
    shows_names: bool,
}

pub(super) fn check(watched: &Watched) -> Vec<Problem> {
    let subscriptions = watched.subscriptions();
    let types = Vec::from_iter(subscriptions.iter().map(|subscription| subscription.status.event_types()));
    let everywhere = Vec::from_iter(types.iter().map(|types| &**types));
    let context =
        Context { everywhere: &everywhere, stuck_time: watched.stuck_time(), shows_names: watched.shows_event_types() };
    let subjects = subscriptions.iter().map(|subscription| Subject::named("subscription", &subscription.config.name));
    subjects.zip(&everywhere).flat_map(|(subject, types)| problems(&subject, types, context)).collect()
}

fn problems(subject: &Subject, types: &EventTypes, context: Context<'_>) -> Vec<Problem> {
    let quoted = |name: &str| if context.shows_names { format!("{name:?}") } else { "(hidden)".to_owned() };
    let mut problems = Vec::new();
    for event_type in &types.all {
        let EventType { name, waiting_keys, .. } = event_type;
        let problem = if event_type.state == TypeState::HandlerMissing && event_type.waiting_time() >= DEPLOYMENT_TIME {
            let detail = format!(
                "no running worker requests the type {}, whose events have waited for {}. Keys that they hold up: {waiting_keys}{}",
                quoted(name),
                age(event_type.waiting_time()),
                if *waiting_keys >= WAITING_KEYS_MAX { " or more" } else { "" }
            );
            codes::HANDLER_MISSING.of(subject, detail).critical_if(context.stuck_time.is_some())
        } else if let Some(similar) = similar_handler(event_type, types, context.everywhere) {
            let detail =
                format!("no service handles {}, but this one has a handler for {}", quoted(name), quoted(similar));
            codes::TYPE_MISSPELLED.of(subject, detail)
        } else {
            continue;
        };
        problems.push(if context.shows_names { problem.filled("TYPE", name) } else { problem });
    }
    problems
}

/// The service's type that an unhandled one resembles. Only a command ends this, because the events are lost meanwhile.
fn similar_handler<'a>(event_type: &EventType, own: &'a EventTypes, everywhere: &[&EventTypes]) -> Option<&'a str> {
    if !matches!(event_type.state, TypeState::NoHandler | TypeState::Ignored) {
        return None;
    }
    let mut handled = own.all.iter().filter(|handler| handler.has_handler());
    let similar = handled.find(|handler| is_likely_misspelling(&event_type.name, &handler.name))?;
    let mut all = everywhere.iter().flat_map(|types| &types.all);
    (!all.any(|other| other.is_expected() && other.name == event_type.name)).then_some(&similar.name)
}

/// Whether two names differ only in case and separators, or also in one letter or one swap. Numbers are versions.
fn is_likely_misspelling(one: &str, other: &str) -> bool {
    let normalized =
        |name: &str| String::from_iter(name.chars().filter(|it| it.is_alphanumeric()).flat_map(char::to_lowercase));
    let digits = |name: &str| String::from_iter(name.chars().filter(char::is_ascii_digit));
    let (one, other) = (normalized(one), normalized(other));
    let lengths = [&one, &other].map(|name| name.chars().count());
    if one == other {
        return !one.is_empty();
    }
    lengths[0].min(lengths[1]) >= MISTYPED_LENGTH_MIN
        && lengths[0].abs_diff(lengths[1]) <= 1
        && digits(&one) == digits(&other)
        && strsim::osa_distance(&one, &other) == 1
}

#[cfg(test)]
mod tests {
    use super::super::Severity::{Critical, Warning};
    use super::*;

    fn types(rows: &[(&str, TypeState, u64)]) -> EventTypes {
        let row = |&(name, state, minutes): &(&str, TypeState, u64)| EventType {
            name: name.to_owned(),
            state,
            waiting_keys: u64::from(minutes > 0),
            waiting_ms: Some(minutes * 60_000),
            ..EventType::default()
        };
        EventTypes { all: rows.iter().map(row).collect(), are_named: true, ..EventTypes::default() }
    }

    fn found(own: &EventTypes, other: &EventTypes, shows_names: bool) -> Vec<Problem> {
        let context = Context { everywhere: &[own, other], stuck_time: Some(Duration::from_secs(900)), shows_names };
        problems(&Subject::named("subscription", "payments"), own, context)
    }

    #[test]
    fn misspellings_are_told_from_related_types() {
        for (one, other) in [
            ("OrderCanceled", "OrderCancelled"),
            ("PaymentAuthorised", "PaymentAuthorized"),
            ("OrderRecieved", "OrderReceived"),
            ("order.placed", "OrderPlaced"),
            ("PAID", "Paid"),
        ] {
            assert!(is_likely_misspelling(one, other), "{one}");
        }
        for (one, other) in [
            ("OrderCreated", "OrderUpdated"),
            ("OrderPacked", "OrderPlaced"),
            ("StockLocked", "StockUnlocked"),
            ("OrderPlacedV2", "OrderPlacedV1"),
            ("OrderPlaced2", "OrderPlaced"),
            ("Sent", "Seen"),
            ("", "-"),
        ] {
            assert!(!is_likely_misspelling(one, other), "{one}");
        }
    }

    #[test]
    fn a_misspelling_is_a_warning_until_a_service_handles_it_or_a_command_ignores_it() {
        let with = |state| types(&[("OrderCancelled", TypeState::Handled, 0), ("OrderCanceled", state, 1)]);
        let nothing = EventTypes::default();
        let [problem] = &found(&with(TypeState::NoHandler), &nothing, true)[..] else { panic!("expected one problem") };
        assert_eq!(problem.severity, Warning);
        assert!(problem.detail.contains("\"OrderCanceled\"") && problem.detail.contains("\"OrderCancelled\""));
        assert!(problem.fix.contains("`pillion subscription ignore payments --type OrderCanceled`"), "{}", problem.fix);

        assert_eq!(found(&with(TypeState::Ignored), &nothing, true).len(), 1);
        assert_eq!(found(&with(TypeState::IgnoredByCommand), &nothing, true), []);
        assert_eq!(found(&with(TypeState::NoHandler), &types(&[("OrderCanceled", TypeState::Handled, 0)]), true), []);
        assert!(!found(&with(TypeState::NoHandler), &nothing, false)[0].message().contains("Cancel"));
    }

    #[test]
    fn only_the_events_of_a_former_handler_become_stuck() {
        let severities = |state, minutes| {
            let problems = found(&types(&[("Refunded", state, minutes)]), &EventTypes::default(), true);
            Vec::from_iter(problems.iter().map(|problem| problem.severity))
        };
        assert_eq!(severities(TypeState::HandlerMissing, 0), []);
        assert_eq!(severities(TypeState::HandlerMissing, 1), [Critical]);
        assert_eq!(severities(TypeState::NoHandler, 5000), []);
    }
}
