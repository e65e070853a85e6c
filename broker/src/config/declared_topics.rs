//! `declared.topics`: the topics that exist from the broker's start.

use std::collections::BTreeSet;

use pillion_settings::{Kind, Parser};

const PARTITIONS_MAX: i32 = 10_000;
const NAME_BYTES_MAX: usize = 249;

/// An entry of the list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclaredTopic {
    /// The topic's name.
    pub name: String,
    /// The least number of partitions, if the entry has one.
    pub partitions: Option<i32>,
}

pub(super) fn parser() -> Parser<Vec<DeclaredTopic>> {
    let expected = "a list of distinct topics, each as NAME or NAME:PARTITIONS, with 1 to 10000 partitions";
    Parser::new(Kind::List, expected, parse).shown(|topics| Vec::from_iter(topics.iter().map(show)).join(","))
}

fn show(topic: &DeclaredTopic) -> String {
    topic.partitions.map_or_else(|| topic.name.clone(), |partitions| format!("{}:{partitions}", topic.name))
}

/// Parses the setting's value; `None` if it is invalid.
#[must_use]
pub fn parse(list: &str) -> Option<Vec<DeclaredTopic>> {
    let mut names = BTreeSet::new();
    let entries = list.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty());
    entries.map(|entry| parse_entry(entry).filter(|topic| names.insert(topic.name.clone()))).collect()
}

fn parse_entry(entry: &str) -> Option<DeclaredTopic> {
    let (name, partitions) = match entry.split_once(':') {
        Some((name, count)) => (name.trim(), Some(count.trim().parse().ok()?)),
        None => (entry, None),
    };
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    // The broker's own topics begin with two underscores.
    let is_reserved = matches!(name, "" | "." | "..") || name.starts_with("__");
    let is_valid = !is_reserved && name.len() <= NAME_BYTES_MAX && name.bytes().all(is_legal);
    let has_valid_count = partitions.is_none_or(|count| (1..=PARTITIONS_MAX).contains(&count));
    (is_valid && has_valid_count).then(|| DeclaredTopic { name: name.to_owned(), partitions })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_a_distinct_legal_name_and_an_optional_count() {
        let topics = parse(" a.b : 3,\r\n c, ").unwrap();
        assert_eq!(Vec::from_iter(topics.iter().map(|it| (&*it.name, it.partitions))), [("a.b", Some(3)), ("c", None)]);
        for invalid in ["a:0", "a:", ":1", "a:1:1", "a b", "a,a:2", "..", "__consumer_offsets", "a:10001"] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
