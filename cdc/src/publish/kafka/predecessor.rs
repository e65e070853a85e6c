//! Finds the database system that this connector's server may have replaced.

use pillion_client::{Client, Header};

use super::errors::{of_admin, of_reading};
use super::progress_topic::other_system;
use crate::catalog::Catalog;
use crate::config::ConnectorConfig;
use crate::postgres::profile::LOOKUP;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Control, ControlError, ask};
use crate::progress::anchor::Anchor;
use crate::progress::owner::Owner;
use crate::progress::{self, ReadingError, SourceName};
use crate::publish::PublishError;

/// A shorter id, such as a serial number, may also be another service's.
const UNIQUE_ID_BYTES: usize = 16;

pub(super) fn owner(config: &ConnectorConfig) -> Owner {
    let file = config.debezium.clone().unwrap_or_default();
    let name = if config.capture.is_enabled() { Some(config.capture.topic_prefix().to_owned()) } else { file.name };
    Owner { name, prefix: file.topic_prefix, database: config.postgres.database().to_owned() }
}

/// Another system with progress under the slot's name, unless that progress is known to be another service's.
pub(crate) async fn find(
    client: &Client,
    config: &ConnectorConfig,
    source: &SourceName,
) -> Result<Option<String>, PublishError> {
    for topic in client.admin().list_topics().await.map_err(of_admin)? {
        let Some(system) = other_system(&topic.name, source) else { continue };
        let may_be_own = match progress::read(client, &topic.name).await {
            Ok(None) | Err(ReadingError::Moved { .. }) => false,
            Ok(Some((progress, headers))) => {
                !is_other_service(config, &headers)
                    || has_event(config, &progress.last_event_id.unwrap_or_default()).await.unwrap_or(true)
            }
            Err(error) => match of_reading(error) {
                PublishError::Refused(_) => true,
                error => return Err(error),
            },
        };
        if may_be_own {
            return Ok(Some(system.to_owned()));
        }
    }
    Ok(None)
}

/// The other services that publish under this connector's slot name, as far as their progress can be read.
pub(crate) async fn namesakes(client: &Client, config: &ConnectorConfig) -> Vec<SourceName> {
    let topics = client.admin().list_topics().await.unwrap_or_default();
    let systems =
        Vec::from_iter(topics.iter().filter_map(|it| Some((it, progress::system_id_of(&it.name, &config.slot)?))));
    let mut others = Vec::new();
    for &(topic, system) in &systems {
        if systems.len() > 1
            && let Ok(Some((_, headers))) = progress::read(client, &topic.name).await
            && is_other_service(config, &headers)
        {
            others.push(SourceName { system_id: system.to_owned(), slot: config.slot.clone() });
        }
    }
    others
}

/// Whether any database system has readable progress under this connector's slot name that is not another service's.
pub(super) async fn has_own_progress(client: &Client, config: &ConnectorConfig) -> bool {
    for topic in client.admin().list_topics().await.unwrap_or_default() {
        if progress::system_id_of(&topic.name, &config.slot).is_some()
            && let Ok(Some((_, headers))) = progress::read(client, &topic.name).await
            && !is_other_service(config, &headers)
        {
            return true;
        }
    }
    false
}

pub(super) fn is_other_service(config: &ConnectorConfig, progress: &[Header]) -> bool {
    Owner::of(progress).is_some_and(|other| other.differs_from(&owner(config)))
        && Anchor::of(progress).is_none_or(|anchor| anchor.address != config.postgres.location())
}

/// Whether the outbox has this event, as a dump that was restored under another name does.
async fn has_event(config: &ConnectorConfig, id: &[u8]) -> Result<bool, ControlError> {
    if id.len() < UNIQUE_ID_BYTES || config.capture.is_enabled() {
        return Ok(false);
    }
    let control = Control::connect(&config.postgres).await?;
    let (column, id) = (identifier(&config.router.event_id), literal(&String::from_utf8_lossy(id)));
    for table in Catalog::of(control.client(), &config.tables, &config.publication).await?.tables {
        let query = format!("{LOOKUP} SELECT FROM {} WHERE {column} = {id} LIMIT 1", table.name().quoted());
        match ask(control.client(), &query).await {
            Ok(rows) if !rows.is_empty() => return Ok(true),
            Err(error) if error.is_retryable() => return Err(error),
            // The id may not fit the column's type, and the role need not be able to read the table.
            _ => {}
        }
    }
    Ok(false)
}
