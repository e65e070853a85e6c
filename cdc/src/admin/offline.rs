//! The failures of a connector that its settings and files show, although each setting is valid.

use pillion_trace_context::causes;

use crate::config::ConnectorConfig;
use crate::router::TopicRoute;

/// Describes each failure, with its fix. It connects to nothing.
pub fn foreseen_failures(config: &ConnectorConfig) -> Vec<String> {
    let mut failures = Vec::new();
    let url = &config.postgres;
    if url.may_use_tls()
        && let Err(error) = url.tls().client_config()
    {
        failures.push(causes::text(&error));
    }
    if url.database().split_once('?').is_some_and(|(_, parameters)| parameters.contains('=')) {
        failures.push(
            "the database's name ends with URL parameters. Move them to settings such as database.sslmode".to_owned(),
        );
    }
    let route = TopicRoute::new(&config.router.topic_regex, &config.router.topic_replacement);
    if route.is_ok_and(|route| route.has_illegal_replacement()) {
        failures.push(
            "route.topic.replacement gives no valid topic name. Use only a-z A-Z 0-9 . _ - and groups such as ${routedByValue}"
                .to_owned(),
        );
    }
    if config.capture.has_invalid_avro_prefix() {
        failures
            .push("Avro names cannot have the hyphen of topic.prefix. Set schema.name.adjustment.mode=avro".to_owned());
    }
    failures
}
