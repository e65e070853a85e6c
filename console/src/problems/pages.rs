//! The pages of the web console that have buttons for a problem's fix.

use serde::Serialize;

use super::Problem;
use super::codes::{CONNECTOR_PAUSED, DEAD_LETTERS_OPEN, EVENTS_FAILING};

/// A link to a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct PageLink {
    text: &'static str,
    /// The segments of the page's route.
    path: Vec<String>,
    /// The id of the element to scroll to.
    section: Option<&'static str>,
    /// The right without which the page has no such buttons.
    needs: &'static str,
}

const EVENT_ACTIONS: &str = "allowEventActions";
const WRITES: &str = "allowWrites";

pub(super) fn of(problem: &Problem) -> Option<PageLink> {
    let kind = problem.subject.kind.as_str();
    let mut path = vec![kind.to_owned(), problem.subject.name.clone()?];
    let (text, section, needs) = match kind {
        "connector" if problem.code == DEAD_LETTERS_OPEN.name => {
            ("Resolve them in the connector's list of dead letters", Some("letters"), EVENT_ACTIONS)
        }
        "topic" if problem.code == DEAD_LETTERS_OPEN.name => {
            path.push("dead-letters".to_owned());
            ("Resolve them in the topic's list of dead letters", None, EVENT_ACTIONS)
        }
        "connector" if problem.code == CONNECTOR_PAUSED.name => ("Resume it on the connector's page", None, WRITES),
        "subscription" if problem.code == EVENTS_FAILING.name => (
            "See the errors, and retry or discard the events, on the subscription's page",
            Some("failing"),
            EVENT_ACTIONS,
        ),
        _ => return None,
    };
    Some(PageLink { text, path, section, needs })
}

#[cfg(test)]
mod tests {
    use super::super::Subject;
    use super::super::codes::CONNECTOR_FAILED;
    use super::*;

    #[test]
    fn only_a_named_subject_with_buttons_for_the_fix_has_a_page() {
        let path = |problem| of(&problem).map(|page| page.path.join("/"));
        let connector = Subject::named("connector", "a");
        assert_eq!(path(DEAD_LETTERS_OPEN.of(&connector, "")).unwrap(), "connector/a");
        assert_eq!(path(DEAD_LETTERS_OPEN.of(&Subject::named("topic", "t"), "")).unwrap(), "topic/t/dead-letters");
        assert_eq!(path(DEAD_LETTERS_OPEN.of(&Subject::only("connector"), "")), None);
        assert_eq!(path(CONNECTOR_FAILED.of(&connector, "")), None);
    }
}
