//! Dead letters that wait for a decision.

use std::collections::BTreeMap;
use std::time::Duration;

use pillion_cdc::admin::letters::{Count, OpenLetter};
use pillion_cdc::{ConnectorConfig, OnError};

use super::codes::{DEAD_LETTERS_OPEN, DEAD_LETTERS_UNKNOWN};
use super::problem::{Problem, Subject, age, time_since};
use crate::watched::Watched;

/// A change cannot be replayed. Unlike a snapshot, the repair needs no table's name, and also repeats a delete.
const TABLES_FIX: &str = "Run `pillion dead-letter list` to see the causes, and remove them. Then publish the current \
    rows with `pillion cdc audit --repair`, and close the letters with `pillion dead-letter dismiss --all`.";

/// The problem of a connector with these letters, or with this reason why they cannot be counted.
fn of_letters(
    connector: &str,
    counted: &Result<Count, String>,
    stuck_time: Option<Duration>,
    now_ms: i64,
) -> Option<Problem> {
    let subject = Subject::named("connector", connector);
    let (mut detail, oldest) = match counted {
        Ok(Count { open: 0, .. }) => return None,
        Ok(Count { open: 1, oldest_open, .. }) => ("1 event not published".to_owned(), *oldest_open),
        Ok(Count { open, oldest_open, .. }) => (format!("{open} events not published"), *oldest_open),
        Err(reason) => return Some(DEAD_LETTERS_UNKNOWN.of(&subject, reason)),
    };
    let waited = oldest.map_or(Duration::ZERO, |letter| time_since(letter.time_ms, now_ms));
    let is_stuck = stuck_time.is_some_and(|limit| waited >= limit);
    if is_stuck && !waited.is_zero() {
        detail += &format!(", and the oldest has waited for {}", age(waited));
    }
    Some(DEAD_LETTERS_OPEN.of(&subject, detail).filled("POSITION", &position(oldest)).critical_if(is_stuck))
}

/// As [`of_letters`], by a connector's settings. Unless those ask for dead letters, each one is critical at once, because
/// later events have overtaken it against the user's expectation.
pub fn of_connectors_letters(
    (name, config): (&str, &ConnectorConfig),
    counted: &Result<Count, String>,
    stuck_time: Option<Duration>,
    now_ms: i64,
) -> Option<Problem> {
    let stuck_time = if config.on_error == OnError::Wait { Some(Duration::ZERO) } else { stuck_time };
    let problem = of_letters(name, counted, stuck_time, now_ms)?;
    let is_of_tables = counted.is_ok() && config.capture.is_enabled();
    Some(if is_of_tables { problem.with_fix(TABLES_FIX) } else { problem })
}

pub(super) fn check(watched: &Watched, now_ms: i64) -> Vec<Problem> {
    let (mut problems, mut unclaimed) = (Vec::new(), BTreeMap::new());
    for connector in watched.connectors() {
        let Some(counted) = watched.letters(&connector.name) else { continue };
        problems.extend(of_connectors_letters(
            (&connector.name, &connector.config),
            &counted,
            watched.stuck_time(),
            now_ms,
        ));
        // On another process's cluster, they are normally the letters of other services.
        if let Ok(count @ Count { unclaimed: 1.., .. }) = counted
            && watched.has_broker()
        {
            unclaimed.insert(connector.config.dead_letter_topic.clone(), count);
        }
    }
    for (topic, count) in unclaimed {
        let detail = format!("connectors that this process does not run wrote {} of them", count.unclaimed);
        let problem = DEAD_LETTERS_OPEN.of(&Subject::named("topic", &topic), detail).with_fix(
            "Run `pillion dead-letter list --topic NAME`. Replay them with their connector's settings, or give the oldest \
             up with `pillion dead-letter dismiss POSITION --topic NAME`.",
        );
        problems.push(problem.filled("POSITION", &position(count.oldest_unclaimed)).critical_if(false));
    }
    problems
}

fn position(letter: Option<OpenLetter>) -> String {
    letter.map(|it| format!("{}:{}", it.partition, it.offset)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connectors_own_open_letters_count_and_unknown_ones_are_not_none() {
        let code = |counted| of_letters("a", &counted, None, 0).map(|problem| problem.code);
        assert_eq!(code(Ok(Count { total: 3, unclaimed: 2, ..Count::default() })), None);
        assert_eq!(code(Ok(Count { total: 3, open: 1, ..Count::default() })).unwrap(), "dead-letters-open");
        assert_eq!(code(Err("denied".into())).unwrap(), "dead-letters-unknown");
    }

    #[test]
    fn an_old_letter_is_critical_only_with_a_stuck_time() {
        let count = Ok(Count { open: 1, oldest_open: Some(OpenLetter::default()), ..Count::default() });
        let severity = |limit, now_ms| of_letters("a", &count, limit, now_ms).unwrap().severity.name();
        let limit = Some(Duration::from_secs(900));
        assert_eq!(
            [severity(limit, 899_999), severity(limit, 900_000), severity(None, 900_000)],
            ["warning", "critical", "warning"]
        );
    }
}
