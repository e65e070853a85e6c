//! Puts a consumer's progress and a sender's state into plain words, which the console and the command line both show.

use pillion_cdc::subscription::History;

use super::Consumer;

/// The outcome in a few words.
pub(super) fn verdict(consumer: &Consumer) -> String {
    if !consumer.is_duplicate {
        outcome(consumer)
    } else if consumer.outcome.is_some() || consumer.detail.is_some() {
        format!("skipped as a duplicate; first copy: {}", outcome(consumer))
    } else {
        "skipped as a duplicate".to_owned()
    }
}

fn outcome(consumer: &Consumer) -> String {
    let History { failures, was_handled, .. } = consumer.history.unwrap_or_default();
    let is_repeated = was_handled == Some(true);
    let words = match (consumer.state, consumer.outcome) {
        (_, Some("handled")) if is_repeated => "handled again",
        (_, Some("handled")) if failures == 1 => "handled after 1 failure",
        (_, Some("handled")) if failures > 1 => return format!("handled after {failures} failures"),
        (_, Some("being-handled")) if consumer.state == "failing" => "being retried",
        (_, Some("being-handled")) => "being handled",
        (_, Some("discarded")) if is_repeated => "handled, then redelivered and discarded",
        (_, Some("ignored" | "set-aside")) if is_repeated => "handled, then redelivered without a handler",
        (_, Some("ignored")) => "no handler, ignored",
        (_, Some("set-aside")) => "no handler, set aside",
        (_, Some(outcome)) => outcome,
        ("passed", _) if consumer.kind == "subscription" => "outcome unknown",
        // A reset moves a group's offset just as a commit does.
        ("passed", _) => "consumed or skipped",
        ("waiting", _) if consumer.kind == "subscription" => "not received yet",
        ("waiting", _) => "not consumed yet",
        ("unconfirmed", _) => "not confirmed yet",
        ("delivered", _) => "received, outcome unknown",
        ("pending", _) => "waiting for a worker",
        (state, _) => state,
    };
    words.to_owned()
}

/// Sentences about the event's past that the verdict omits.
pub(super) fn remarks(consumer: &Consumer) -> Vec<String> {
    if consumer.is_duplicate {
        return vec![
            "The subscription had received this event before, so this record did not run a handler.".to_owned(),
        ];
    }
    let Some(History { failures, redeliveries, was_handled }) = consumer.history else { return Vec::new() };
    let is_finished = consumer.state == "passed" && consumer.outcome.is_some();
    let verdict_has_failures = consumer.outcome == Some("handled") && was_handled != Some(true);
    let detail_has_failures = consumer.state == "failing" && redeliveries == 0;
    let mut remarks = Vec::new();
    if failures > 0 && !verdict_has_failures && !detail_has_failures {
        remarks.push(format!("Its handler has failed {}.", times(failures)));
    }
    if redeliveries > 0 {
        remarks.push(format!("It was redelivered {}.", times(redeliveries)));
    }
    match was_handled {
        Some(true) if !is_finished => remarks.push("It had been handled before.".to_owned()),
        None => remarks.push("Pillion cannot tell whether it had been handled before.".to_owned()),
        _ => {}
    }
    remarks
}

/// A sentence about a connector that is not streaming.
pub(super) fn sender_remark(name: &str, state: &str) -> Option<String> {
    let words = match state {
        "streaming" => return None,
        "paused" => "is paused",
        "failed" => "has failed",
        "starting" => "is starting",
        "standby" => "is on standby in this process, so another process may be publishing",
        "waiting_for_postgres" => "is waiting for PostgreSQL",
        "waiting_for_broker" => "is waiting for the broker",
        _ => "is not streaming",
    };
    Some(format!("The connector {name} {words}."))
}

fn times(count: u64) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(state: &'static str, outcome: Option<&'static str>, history: History) -> String {
        let consumer = Consumer { outcome, history: Some(history), ..Consumer::new("subscription", "billing", state) };
        [vec![verdict(&consumer)], remarks(&consumer)].concat().join(" / ")
    }

    #[test]
    fn an_event_that_was_handled_before_a_redelivery_is_described_as_handled_in_every_state() {
        let history = History { failures: 2, redeliveries: 1, was_handled: Some(true) };
        let outcomes = [None, Some("handled"), Some("discarded"), Some("ignored"), Some("set-aside")];
        let passed = outcomes.map(|outcome| ("passed", outcome));
        let waiting = ["pending", "failing", "blocked", "postponed"].map(|state| (state, None));
        for (state, outcome) in passed.into_iter().chain(waiting) {
            let words = words(state, outcome, history);
            assert!(words.starts_with("handled") || words.ends_with("It had been handled before."), "{words}");
            assert!(words.contains("failed 2 times") && words.contains("redelivered once"), "{words}");
        }
    }

    #[test]
    fn an_unknown_past_is_named_and_a_plain_one_is_not() {
        let plain = History { was_handled: Some(false), ..History::default() };
        assert_eq!(words("passed", Some("handled"), plain), "handled");
        assert_eq!(words("passed", Some("handled"), History { failures: 3, ..plain }), "handled after 3 failures");
        assert_eq!(words("passed", None, plain), "outcome unknown");
        assert_eq!(
            words("passed", Some("discarded"), History::default()),
            "discarded / Pillion cannot tell whether it had been handled before."
        );
    }
}
