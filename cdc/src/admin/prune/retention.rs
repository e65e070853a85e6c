//! `outbox.retention.ms`: a prune that nobody supervises, so it also keeps the rows that other connectors of the table
//! and open dead letters need.

use std::sync::Arc;
use std::time::Duration;

use pillion_trace_context::causes;

use super::{PruneOptions, Pruned, prune_where};
use crate::admin::coverage::Coverage;
use crate::admin::dead_letter::DeadLetter;
use crate::admin::letters::each_open;
use crate::admin::outbox_only::shared_outboxes;
use crate::config::{ConnectorConfig, OnError, SourceMode};
use crate::postgres::Control;
use crate::postgres::quoting::{identifier, literal};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
const OPEN_ID_BYTES_MAX: usize = 512 << 10;

/// `outbox.retention.ms`.
pub fn outbox_retention(config: &ConnectorConfig) -> Option<Duration> {
    config.kafka.outbox_retention
}

/// Prunes the rows whose retention ended more than `margin` ago. `others` are the process's other connectors; of those
/// that share a table, the longest retention applies.
///
/// # Errors
/// The cause and its fix.
pub async fn prune_unneeded(
    config: &ConnectorConfig,
    others: &[Arc<ConnectorConfig>],
    margin: Duration,
) -> Result<Vec<Pruned>, String> {
    let mut readers = vec![config];
    for other in others {
        let slot = &other.slot;
        let unknown = |error| format!("cannot check whether the connector of slot {slot} reads it: {}", text(error));
        match shared_outboxes(config, other).await.map_err(unknown)?.first() {
            Some(table) if other.capture.is_enabled() => {
                return Err(format!(
                    "the connector of slot {slot} captures {table} and would publish the deletes. Add the table to its table.exclude.list"
                ));
            }
            Some(_) => readers.push(other),
            None => {}
        }
    }
    let Some(retention) = readers.iter().filter_map(|it| outbox_retention(it)).max() else { return Ok(Vec::new()) };
    let mut conditions = Vec::new();
    for reader in readers {
        conditions.push(is_done_with(reader).await?);
    }
    let older_than = retention.saturating_add(margin);
    let options = PruneOptions { older_than, batch: 5000, wait: CATCH_UP_TIMEOUT, dry_run: false };
    prune_where(config, &options, conditions.join(" and ")).await.map_err(text)
}

/// SQL: whether this connector has moved past a row without leaving an open dead letter.
async fn is_done_with(config: &ConnectorConfig) -> Result<String, String> {
    let control = Control::connect(&config.postgres).await.map_err(text)?;
    let coverage = match config.source_options.mode {
        SourceMode::Polling => Coverage::polled(&control, config).await,
        SourceMode::Replication => Coverage::caught_up(&control, &config.slot, CATCH_UP_TIMEOUT).await,
    };
    let covered = coverage.map_err(text)?.condition();
    // They are read afterwards, so every covered row's letter is among them.
    let ids = open_letter_ids(config).await?;
    Ok(match ids.is_empty() {
        true => covered,
        false => {
            format!("{covered} and ({}::text not in ({})) is true", identifier(&config.router.event_id), &ids[1..])
        }
    })
}

/// The event ids of the open dead letters as SQL constants, each after a comma.
async fn open_letter_ids(config: &ConnectorConfig) -> Result<String, String> {
    let mut ids = String::new();
    let read = each_open(config, |letter| {
        // The header may have the id in another form than PostgreSQL's text.
        let row = letter.0.value.as_ref().and_then(|value| serde_json::from_slice::<DeadLetter>(value).ok()?.row);
        let id = row.as_ref().and_then(|row| row.get(&config.router.event_id)?.as_str()).or(letter.event_id());
        if ids.len() <= OPEN_ID_BYTES_MAX {
            ids += &format!(",{}", literal(&id.unwrap_or_default().replace('\0', "")));
        }
    });
    match read.await.map_err(text) {
        // A connector that writes no letters needs no permission for their topic.
        Err(reason) if config.on_error != OnError::DeadLetter && reason.contains("TOPIC_AUTHORIZATION_FAILED") => {
            Ok(ids)
        }
        Err(reason) => Err(format!("the dead letters cannot be read: {reason}")),
        Ok(()) if ids.len() > OPEN_ID_BYTES_MAX => {
            Err("too many dead letters are open; replay or dismiss them".to_owned())
        }
        Ok(()) => Ok(ids),
    }
}

fn text(error: impl std::error::Error) -> String {
    causes::text(&error)
}
