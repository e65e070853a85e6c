//! `KAFKA_CREATE_TOPICS` of the wurstmeister image: `NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY]`, several with commas.

use pillion_client::NewTopic;

/// The variable with the topics.
pub(super) const VARIABLE: &str = "KAFKA_CREATE_TOPICS";

/// Parses the list. `separator` is `KAFKA_CREATE_TOPICS_SEPARATOR`, any character of which ends a topic. In a replica set
/// (`is_member`), any number of replicas up to three means all members.
///
/// # Errors
/// The number of the first topic that is malformed or has too many replicas.
pub(super) fn parse(list: &str, separator: Option<&str>, is_member: bool) -> Result<Vec<NewTopic>, String> {
    let is_separator = |character: char| character == '\n' || separator.unwrap_or(",").contains(character);
    let entries = list.split(is_separator).map(str::trim).filter(|entry| !entry.is_empty());
    let expected = "expected NAME:PARTITIONS:REPLICAS[:POLICY], with 1 replica, or up to 3 with --cluster";
    let numbered =
        |(index, entry)| topic(entry, is_member).ok_or_else(|| format!("{VARIABLE}, topic {}: {expected}", index + 1));
    entries.enumerate().map(numbered).collect()
}

fn topic(entry: &str, is_member: bool) -> Option<NewTopic> {
    let mut fields = entry.split(':').map(str::trim);
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let mut topic = NewTopic::new(fields.next().filter(|name| !name.is_empty() && name.bytes().all(is_legal))?);
    if let Some(partitions) = fields.next() {
        topic.partitions = partitions.parse().ok().filter(|partitions| *partitions > 0)?;
    }
    let has_replicas = fields.next().is_none_or(|count| count == "1" || (is_member && matches!(count, "2" | "3")));
    if let Some(policy) = fields.next() {
        policy.split(',').all(|policy| matches!(policy, "compact" | "delete")).then_some(())?;
        topic.configs.push(("cleanup.policy".to_owned(), policy.to_owned()));
    }
    (has_replicas && fields.next().is_none()).then_some(topic)
}
