//! Gives up the outbox row at which a connector waits.
//!
//! A note in the database tells the connector to turn the row into a dead letter, so the event stays available for a replay
//! and the audit can account for it. The letter is then dismissed.

use std::time::Duration;

use pillion_trace_context::causes;
use thiserror::Error;
use tokio::time::Instant;

use super::letters::{self, LetterError, Owner, Resolver};
use crate::config::ConnectorConfig;
use crate::connector::current_row;
use crate::postgres::{Control, ControlError};
use crate::setup::{notes, notes_table, setup_advice};

/// Covers the longest delay between two attempts of a paused connector, and its start.
const LETTER_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// An event could not be given up.
#[derive(Debug, Error)]
pub enum GiveUpError {
    /// The database cannot be reached, or rejects a statement.
    #[error(transparent)]
    Postgres(#[from] ControlError),
    /// The dead letters cannot be read or changed.
    #[error(transparent)]
    Letters(#[from] LetterError),
    /// Another cause, and its fix.
    #[error("{0}")]
    NotPossible(String),
}

/// Whether the connector's outbox has a row with this id.
///
/// # Errors
/// If its tables cannot be read.
pub async fn has_row(config: &ConnectorConfig, id: &str) -> Result<bool, GiveUpError> {
    current_row::exists(config, id).await.map_err(|error| GiveUpError::NotPossible(causes::text(&error)))
}

/// Gives the event up, and returns the position of its dismissed letter. Dismissing may take `memory_bytes`.
///
/// # Errors
/// [`GiveUpError`].
pub async fn give_up(config: &ConnectorConfig, id: &str, memory_bytes: usize) -> Result<String, GiveUpError> {
    if !notes::give_up(&Control::connect(&config.postgres).await?, config, id).await? {
        let (table, advice) = (notes_table(config), setup_advice(config));
        return Err(GiveUpError::NotPossible(format!("the decision cannot be stored in {table}. {advice}")));
    }
    let client = letters::connect(config).await?;
    let (owner, deadline) = (Owner::of(&client, config).await, Instant::now() + LETTER_TIMEOUT);
    while Instant::now() < deadline {
        let mut found = None;
        letters::each_open(&client, config, |letter| {
            if letter.event_id() == Some(id) && owner.owns(letter.source()) {
                found = Some(letter.0.clone());
            }
        })
        .await?;
        if let Some(record) = found {
            let mut resolver = Resolver::open(&client, &config.dead_letter_topic, memory_bytes).await?;
            resolver.load(&[&record]).await?;
            resolver.dismiss(&[letters::Letter(&record).id()]).await?;
            return Ok(format!("{}:{}", record.partition, record.offset));
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Err(GiveUpError::NotPossible(format!(
        "no connector has stopped at this event within {} s. `pillion status` names the event that one waits for. If one \
         later finds that this event cannot be published, it makes it a dead letter and continues",
        LETTER_TIMEOUT.as_secs()
    )))
}
