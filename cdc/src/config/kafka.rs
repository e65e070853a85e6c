//! Settings for the target Kafka cluster that managed services restrict.

use std::time::Duration;

use super::{ConfigError, number};
use crate::postgres::Leadership;
use crate::progress::SourceName;
use crate::router::is_topic_name;

const PROGRESS_TOPIC_PREFIX: &str = "progress.topic.prefix";
const MAX_REQUEST_SIZE: &str = "max.request.size";
const TRANSACTION_TIMEOUT: &str = "transaction.timeout.ms";
/// Kafka Connect's name, because `connections.max.idle.ms` without a prefix is the broker's setting.
const CONNECTIONS_MAX_IDLE: &str = "producer.connections.max.idle.ms";

/// Leaves room in a topic's 249 characters for a system id, a database OID and a slot name.
const PREFIX_LENGTH_MAX: usize = 150;
/// A progress record must fit.
const REQUEST_BYTES_MIN: usize = 64 * 1024;

/// Settings of the connection to Kafka.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KafkaOptions {
    /// `progress.topic.prefix`: the progress topic is named `<prefix><system id>-<slot>`. Default
    /// `__pillion-progress-`. When it changes, the connector moves its progress to the new topic.
    pub progress_topic_prefix: String,
    /// `max.request.size`: the largest Produce request in bytes; `on.error` decides about a row that does not fit. By
    /// default a request holds up to 8 MiB, or one larger row.
    pub max_request_size: Option<usize>,
    /// `transaction.timeout.ms`: the broker aborts a transaction that is open for longer, so a connector that dies
    /// blocks `read_committed` consumers for about this long. Default 10 s.
    pub transaction_timeout: Duration,
    /// `producer.connections.max.idle.ms`: an unused connection is closed after this time. Default 3 minutes; `None`
    /// (0 or -1) keeps it open.
    pub connections_max_idle: Option<Duration>,
    /// Set while the connector runs in the leader of a replica set.
    pub(crate) leadership: Option<Leadership>,
}

impl Default for KafkaOptions {
    fn default() -> KafkaOptions {
        KafkaOptions {
            progress_topic_prefix: "__pillion-progress-".to_owned(),
            max_request_size: None,
            transaction_timeout: Duration::from_secs(10),
            connections_max_idle: pillion_client::ClientOptions::default().connections_max_idle,
            leadership: None,
        }
    }
}

impl KafkaOptions {
    /// Sets one option by its dotted name; `None` when it is not one of these.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Option<Result<(), ConfigError>> {
        Some(match name {
            PROGRESS_TOPIC_PREFIX => {
                value.trim().clone_into(&mut self.progress_topic_prefix);
                Ok(())
            }
            MAX_REQUEST_SIZE => number(MAX_REQUEST_SIZE, value).map(|bytes| self.max_request_size = Some(bytes)),
            TRANSACTION_TIMEOUT => {
                number(TRANSACTION_TIMEOUT, value).map(|ms| self.transaction_timeout = Duration::from_millis(ms))
            }
            // Java clients disable it with -1, librdkafka with 0.
            CONNECTIONS_MAX_IDLE => number(CONNECTIONS_MAX_IDLE, if value.trim() == "-1" { "0" } else { value })
                .map(|ms| self.connections_max_idle = (ms > 0).then(|| Duration::from_millis(ms))),
            _ => return None,
        })
    }

    /// Returns every invalid value.
    pub(super) fn problems(&self) -> Vec<ConfigError> {
        let mut problems = Vec::new();
        let mut require = |holds: bool, name, value: &dyn ToString, reason: &str| {
            if !holds {
                problems.push(ConfigError::Value { name, value: value.to_string(), reason: reason.to_owned() });
            }
        };
        // A final digit could not be told apart from the system id that follows.
        let prefix = &self.progress_topic_prefix;
        let is_prefix = is_topic_name(prefix)
            && prefix.len() <= PREFIX_LENGTH_MAX
            && !prefix.ends_with(|character: char| character.is_ascii_digit());
        let expected =
            "expected 1 to 150 characters from a-z A-Z 0-9 . _ -, not ending in a digit, such as pillion-progress-";
        require(is_prefix, PROGRESS_TOPIC_PREFIX, prefix, expected);
        if let Some(bytes) = self.max_request_size {
            require(bytes >= REQUEST_BYTES_MIN, MAX_REQUEST_SIZE, &bytes, "expected 65536 or more");
        }
        let timeout = self.transaction_timeout.as_millis();
        let is_timeout = timeout >= 1000 && i32::try_from(timeout).is_ok();
        require(is_timeout, TRANSACTION_TIMEOUT, &timeout, "expected 1000 to 2147483647");
        problems
    }

    /// The topic that holds the progress of `source`.
    pub(crate) fn progress_topic(&self, source: &SourceName) -> String {
        format!("{}{}-{}", self.progress_topic_prefix, source.system_id, source.slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_prefix_names_the_topic_of_earlier_releases() {
        let source = SourceName { system_id: "7".to_owned(), slot: "pillion".to_owned() };
        assert_eq!(KafkaOptions::default().progress_topic(&source), source.progress_topic());
    }

    #[test]
    fn invalid_values_are_reported_by_name() {
        for (name, value) in [
            (PROGRESS_TOPIC_PREFIX, ""),
            (PROGRESS_TOPIC_PREFIX, "team1"),
            (PROGRESS_TOPIC_PREFIX, "a b-"),
            (MAX_REQUEST_SIZE, "1000"),
            (TRANSACTION_TIMEOUT, "999"),
            (TRANSACTION_TIMEOUT, "2147483648"),
            (CONNECTIONS_MAX_IDLE, "-2"),
        ] {
            let mut options = KafkaOptions::default();
            let problem = options.set(name, value).unwrap().err().or_else(|| options.problems().pop());
            assert!(problem.is_some_and(|problem| problem.to_string().starts_with(name)), "{name}={value}");
        }
    }
}
