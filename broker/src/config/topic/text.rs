//! The syntax of the topic settings that are lists. As in Kafka, a list is written back without repetitions.

use std::collections::HashSet;

use super::values::CleanupPolicy;

/// The parts of a list, none of them twice; `None` when one of several is empty.
pub(crate) fn list(text: &str) -> Option<Vec<&str>> {
    if text.trim().is_empty() {
        return Some(Vec::new());
    }
    let mut seen = HashSet::new();
    let parts = text.split(',').map(str::trim).filter(|part| seen.insert(*part));
    parts.map(|part| (!part.is_empty()).then_some(part)).collect()
}

/// delete, compact, both or neither.
pub(super) fn cleanup_policy(text: &str) -> Option<CleanupPolicy> {
    let parts = list(text)?;
    let known = parts.iter().all(|part| matches!(*part, "delete" | "compact"));
    let has = |policy| parts.contains(&policy);
    known.then(|| CleanupPolicy { delete: has("delete"), compact: has("compact") })
}

/// A policy as text.
pub(super) fn show_cleanup_policy(policy: &CleanupPolicy) -> String {
    match (policy.delete, policy.compact) {
        (true, true) => "compact,delete",
        (true, false) => "delete",
        (false, true) => "compact",
        (false, false) => "",
    }
    .to_owned()
}

/// `*`, nothing, or `partition:broker` pairs: Kafka's list of throttled replicas.
pub(super) fn throttled_replicas(text: &str) -> Option<String> {
    let parts = list(text)?;
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let is_pair = |part: &&str| part.split_once(':').is_some_and(|(left, right)| is_number(left) && is_number(right));
    (parts == ["*"] || parts.iter().all(is_pair)).then(|| parts.join(","))
}
