//! The letters that `replay` and `dismiss` act on.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use clap::{ArgGroup, Args};
use pillion_cdc::ConnectorConfig;
use pillion_cdc::admin::dead_letter;
use pillion_cdc::admin::letters::slot_of;
use pillion_client::Client;

use super::DEFAULT_TOPIC;
use super::found::{Found, Place, locate};
use crate::cli::cluster::Cluster;
use crate::cli::connectors::ConnectorsFlags;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true).args(["places", "all"])))]
pub(super) struct SelectionFlags {
    /// Positions, as `pillion dead-letter list` shows them
    #[arg(value_name = "PARTITION:OFFSET")]
    places: Vec<Place>,
    /// Select every open letter, except those of other connectors than the configured ones
    #[arg(long)]
    pub(super) all: bool,
    /// Dead-letter topic [default: the connector's, or outbox.dead-letter]
    #[arg(long, value_name = "TOPIC")]
    pub(super) topic: Option<String>,
    #[command(flatten)]
    connectors: ConnectorsFlags,
}

pub(super) struct Selection {
    pub(super) client: Client,
    pub(super) topic: String,
    /// Each group fits into memory.
    pub(super) groups: Vec<Vec<Place>>,
    /// Each connector's name in its letters; empty if only positions are selected and the slots tell them apart.
    sources: Vec<String>,
}

impl SelectionFlags {
    /// The configured connectors that write to the topic, or else those with an outbox. They share their topic.
    pub(super) fn connectors(&self) -> Result<Vec<ConnectorConfig>> {
        let mut chosen = self.connectors.configured()?;
        let rank = |config: &ConnectorConfig| {
            (self.topic.as_ref() == Some(&config.dead_letter_topic), !config.capture.is_enabled())
        };
        let Some(best) = chosen.iter().map(|one| rank(&one.config)).max() else { return Ok(Vec::new()) };
        chosen.retain(|one| rank(&one.config) == best);
        let place = |config: &ConnectorConfig| (config.bootstrap_servers.clone(), config.dead_letter_topic.clone());
        if chosen.iter().any(|one| place(&one.config) != place(&chosen[0].config)) {
            chosen = vec![ConnectorsFlags::only(chosen)?];
        }
        Ok(chosen.into_iter().map(|one| one.config).collect())
    }

    pub(super) async fn select(&self, connectors: &[ConnectorConfig]) -> Result<Selection> {
        let (cluster, topic) = match connectors.first() {
            Some(config) => (Cluster::of_connector(config), config.dead_letter_topic.as_str()),
            None => (self.connectors.cluster_without_connector()?, DEFAULT_TOPIC),
        };
        let (client, topic) = (cluster.connect().await?, self.topic.as_deref().unwrap_or(topic).to_owned());
        let groups = locate(&client, &topic, &self.places).await?;
        if let Some(missing) = self.places.iter().find(|place| !groups.iter().any(|group| group.contains(place))) {
            bail!("there is no record at {missing} of {topic}");
        }
        let mut sources = Vec::new();
        let slots: BTreeSet<_> = connectors.iter().map(|config| &config.slot).collect();
        if self.all || slots.len() < connectors.len() {
            for config in connectors {
                sources.push(dead_letter::letters_source(config).await?);
            }
        }
        Ok(Selection { client, topic, groups, sources })
    }
}

impl Selection {
    pub(super) fn is_foreign(&self, one: &Found) -> bool {
        !self.sources.is_empty() && one.letter().is_some_and(|letter| !self.sources.contains(&letter.source))
    }

    /// The connector that wrote a letter, or else the first, which will refuse it.
    pub(super) fn writer<'a>(&self, connectors: &'a [ConnectorConfig], one: &Found) -> Option<&'a ConnectorConfig> {
        let source = one.letter().map(|letter| letter.source).unwrap_or_default();
        let by_slot = || connectors.iter().position(|config| config.slot == slot_of(&source));
        connectors.get(self.sources.iter().position(|known| *known == source).or_else(by_slot).unwrap_or(0))
    }
}
