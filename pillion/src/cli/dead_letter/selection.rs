//! The letters that `replay` and `dismiss` act on.

use anyhow::{Result, bail};
use clap::{ArgGroup, Args};
use pillion_cdc::{ConnectorConfig, outbox};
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
    /// Select every open letter, except those of other connectors than the configured one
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
    /// With `--all`, the connector's name in its letters.
    source: Option<String>,
}

impl SelectionFlags {
    /// The configured connector that writes to the topic, or else the one with an outbox.
    pub(super) fn connector(&self) -> Result<Option<ConnectorConfig>> {
        let mut chosen = self.connectors.configured()?;
        let rank = |config: &ConnectorConfig| {
            (self.topic.as_ref() == Some(&config.dead_letter_topic), !config.capture.is_enabled())
        };
        let Some(best) = chosen.iter().map(|one| rank(&one.config)).max() else { return Ok(None) };
        chosen.retain(|one| rank(&one.config) == best);
        Ok(Some(ConnectorsFlags::only(chosen)?.config))
    }

    pub(super) async fn select(&self, connector: Option<&ConnectorConfig>) -> Result<Selection> {
        let (cluster, topic) = match connector {
            Some(config) => (Cluster::of_connector(config), config.dead_letter_topic.as_str()),
            None => (self.connectors.cluster_without_connector()?, DEFAULT_TOPIC),
        };
        let (client, topic) = (cluster.connect().await?, self.topic.as_deref().unwrap_or(topic).to_owned());
        let groups = locate(&client, &topic, &self.places).await?;
        if let Some(missing) = self.places.iter().find(|place| !groups.iter().any(|group| group.contains(place))) {
            bail!("there is no record at {missing} of {topic}");
        }
        let source = match connector {
            Some(config) if self.all => Some(outbox::letters_source(config).await?),
            _ => None,
        };
        Ok(Selection { client, topic, groups, source })
    }
}

impl Selection {
    pub(super) fn is_foreign(&self, one: &Found) -> bool {
        self.source.as_ref().is_some_and(|own| one.letter().is_some_and(|letter| letter.source != *own))
    }
}
