//! Dead letters that wait for a decision.

use std::collections::BTreeMap;

use pillion_cdc::internal::letters::Count;

use super::codes::{DEAD_LETTERS_OPEN, DEAD_LETTERS_UNKNOWN};
use super::problem::{Problem, Subject};
use crate::watched::Watched;

/// The problem of a connector with these letters, or with this reason why they cannot be counted.
pub fn of_letters(connector: &str, counted: &Result<Count, String>) -> Option<Problem> {
    let subject = Subject::named("connector", connector);
    let detail = match counted {
        Ok(Count { open: 0, .. }) => return None,
        Ok(Count { open: 1, .. }) => "1 event not published".to_owned(),
        Ok(Count { open, .. }) => format!("{open} events not published"),
        Err(reason) => return Some(DEAD_LETTERS_UNKNOWN.of(&subject, reason)),
    };
    Some(DEAD_LETTERS_OPEN.of(&subject, detail))
}

pub(super) fn check(watched: &Watched) -> Vec<Problem> {
    let (mut problems, mut unclaimed) = (Vec::new(), BTreeMap::new());
    for connector in watched.connectors() {
        let Some(counted) = watched.letters(&connector.name) else { continue };
        problems.extend(of_letters(&connector.name, &counted));
        // On another process's cluster, they are normally the letters of other services.
        if let Ok(count @ Count { unclaimed: 1.., .. }) = counted
            && watched.has_broker()
        {
            unclaimed.insert(connector.config.dead_letter_topic.clone(), count.unclaimed);
        }
    }
    for (topic, count) in unclaimed {
        let detail = format!("connectors that this process does not run wrote {count} of them");
        problems.push(DEAD_LETTERS_OPEN.of(&Subject::named("topic", &topic), detail));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connectors_own_open_letters_count_and_unknown_ones_are_not_none() {
        let code = |counted| of_letters("a", &counted).map(|problem| problem.code);
        assert_eq!(code(Ok(Count { total: 3, open: 0, unclaimed: 2 })), None);
        assert_eq!(code(Ok(Count { total: 3, open: 1, unclaimed: 0 })).unwrap(), "dead-letters-open");
        assert_eq!(code(Err("denied".into())).unwrap(), "dead-letters-unknown");
    }
}
