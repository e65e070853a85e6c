//! Attributes letters to connectors, which share one dead-letter topic by default.
//!
//! A letter's source is `pillion-<system id>-<slot>`. The slot decides, so that a connector keeps its letters when an
//! upgrade or a restore changes the system id. The exceptions are the polled databases of one server, and services whose
//! progress records name another owner.

use std::time::Duration;

use pillion_client::Client;

use crate::admin::dead_letter::letters_source;
use crate::config::{ConnectorConfig, SourceMode};
use crate::progress::SourceName;
use crate::publish::predecessor::namesakes;

const TIMEOUT: Duration = Duration::from_secs(3);

/// Recognizes one connector's letters. In doubt it claims a letter, so that none is overlooked.
#[derive(Debug)]
pub struct Owner {
    slot: String,
    /// The source of a polling connector, if its database responded.
    polled: Option<String>,
    /// The sources of other services with the same slot name.
    others: Vec<String>,
}

impl Owner {
    /// Queries the database only for a polling connector.
    pub async fn of(client: &Client, config: &ConnectorConfig) -> Self {
        let mut polled = None;
        if config.source_options.mode == SourceMode::Polling {
            polled = tokio::time::timeout(TIMEOUT, letters_source(config)).await.ok().and_then(Result::ok);
        }
        let others = tokio::time::timeout(TIMEOUT, Box::pin(namesakes(client, config))).await.unwrap_or_default();
        Self { slot: config.slot.clone(), polled, others: others.iter().map(SourceName::transactional_id).collect() }
    }

    /// Whether a letter with this source is the connector's.
    pub fn owns(&self, source: Option<&str>) -> bool {
        let Some(source) = source else { return true };
        let is_of_neighbour = self.polled.as_deref().is_some_and(|own| own != source && server(own) == server(source));
        slot_of(source) == self.slot && !is_of_neighbour && !self.others.iter().any(|other| other == source)
    }
}

/// The slot in a letter's source.
pub fn slot_of(source: &str) -> &str {
    source.rsplit('-').next().unwrap_or(source)
}

fn server(source: &str) -> Option<&str> {
    source.rsplit_once('-')?.0.split('.').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connector_owns_the_letters_of_its_slot_under_any_system_id() {
        let owner = Owner { slot: "orders".into(), polled: None, others: Vec::new() };
        assert!([Some("pillion-1-orders"), Some("pillion-2-orders"), None].into_iter().all(|it| owner.owns(it)));
        assert!(!owner.owns(Some("pillion-1-old_orders")));
    }

    #[test]
    fn the_polled_databases_of_one_server_keep_their_letters_apart() {
        let owner = Owner { slot: "s".into(), polled: Some("pillion-1.7-s".into()), others: Vec::new() };
        let sources = ["pillion-1.7-s", "pillion-2.9-s", "pillion-1-s", "pillion-1.8-s"];
        assert_eq!(sources.map(|source| owner.owns(Some(source))), [true, true, false, false]);
    }
}
