//! The pages from the README to production need no knowledge of Kafka, and teach only two ways to handle an event again.
//!
//! The rule covers prose. Code, comments and the targets of links can have any name.

use std::fs;

use crate::workspace::{assert_none, root};

/// The pages that a reader follows to production.
const PATH: [&str; 7] = [
    "README.md",
    "docs/saga.md",
    "docs/project.md",
    "docs/guarantees.md",
    "docs/outbox.md",
    "docs/workers.md",
    "docs/subscriptions.md",
];
/// The pages that those send a reader to for everyday tasks and for accidents.
const LINKED: [&str; 12] = [
    "docs/backups.md",
    "docs/django.md",
    "docs/go.md",
    "docs/java.md",
    "docs/node.md",
    "docs/python.md",
    "docs/failover.md",
    "docs/installation.md",
    "docs/redelivery.md",
    "docs/services.md",
    "docs/testing.md",
    "docs/timeline.md",
];

// Each entry of these lists also matches the longer words that begin with it.
const KAFKA_TERMS: [&str; 11] = [
    "broker",
    "compact",
    "consumer group",
    "lag",
    "offset",
    "partition",
    "producer",
    "rebalanc",
    "record",
    "share group",
    "tombstone",
];
const RARE_ACTIONS: [&str; 5] = ["recover", "repair", "replay", "republish", "reset"];

/// Removes everything from each `start` to the following `end`, except for its line breaks.
fn without(text: &str, start: &str, end: &str) -> String {
    let mut kept = String::new();
    let mut rest = text;
    while let Some((before, inside)) = rest.split_once(start) {
        let (removed, after) = inside.split_once(end).unwrap_or((inside, ""));
        kept.push_str(before);
        kept.push(' ');
        kept.extend(removed.matches('\n'));
        rest = after;
    }
    kept + rest
}

fn prose(page: &str) -> String {
    let markup = [("```", "```"), ("<!--", "-->"), ("`", "`"), ("](", ")")];
    markup.iter().fold(page.to_lowercase(), |text, (start, end)| without(&text, start, end))
}

fn has_word_beginning_with(line: &str, term: &str) -> bool {
    line.match_indices(term).any(|(at, _)| !line[..at].ends_with(char::is_alphanumeric))
}

fn complaints(path: &str, page: &str, terms: &[&str]) -> Vec<String> {
    let mut complaints = Vec::new();
    for (index, line) in prose(page).lines().enumerate() {
        for term in terms.iter().filter(|term| has_word_beginning_with(line, term)) {
            complaints.push(format!("{path}:{}: \"{term}\": use plain words, or move it to another page", index + 1));
        }
    }
    complaints
}

fn assert_absent(paths: &[&str], terms: &[&str]) {
    let check = |path: &&str| complaints(path, &fs::read_to_string(root().join(path)).unwrap(), terms);
    assert_none(&paths.iter().flat_map(check).collect::<Vec<_>>());
}

#[test]
fn the_path_to_production_uses_no_kafka_terms() {
    assert_absent(&[&PATH[..], &LINKED].concat(), &KAFKA_TERMS);
}

#[test]
fn the_path_to_production_teaches_only_retry_and_redeliver() {
    assert_absent(&PATH, &RARE_ACTIONS);
}

#[test]
fn a_term_is_found_only_in_prose() {
    let page =
        "`offset` [a flag](limits.md#broker)\n<!-- broker\n-->\n```sh\npillion broker\n```\nTwo [Partitions](a.md).\n";
    let found = complaints("a.md", page, &KAFKA_TERMS);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].starts_with("a.md:7: \"partition\""), "{found:?}");
}
