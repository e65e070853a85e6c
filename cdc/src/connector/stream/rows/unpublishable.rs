//! Applies `on.error` to an outbox row or a message that cannot be published.
//!
//! ```text
//!   on.error=wait:  read the row again ─┬─ corrected ─────────────▶ publish its current values
//!                                       ├─ given up, or deleted ──▶ dead letter
//!                                       └─ otherwise ─────────────▶ fail, and be retried
//! ```

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use pillion_trace_context::causes;
use tokio::time::Instant;

use super::RowHandler;
use crate::config::OnError;
use crate::connector::current_row::{self, CurrentRow, RowKey};
use crate::connector::error::{ConnectorError, Ended, ReadFromTable};
use crate::connector::row::RowPosition;
use crate::connector::stream::reader::OpenTransaction;
use crate::progress::SourceName;
use crate::publish::Publisher;
use crate::router::{Poison, PoisonContent};
use crate::source::ReplicationSession;
use crate::source::polling::window::Window;

/// The search for a row scans its table if the id has no index.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit while a Kafka transaction is open. After it, the earlier rows are committed and the next attempt has more time.
const READ_TIMEOUT_IN_TRANSACTION: Duration = Duration::from_secs(2);

pub(super) type Reason = Box<dyn Error + Send + Sync>;

/// The change that could make a row publishable.
#[derive(Clone, Copy)]
pub(super) enum Remedy {
    /// An update of the row, which is in the relation with this id.
    Update(u32),
    /// A change of the connector's settings.
    Settings,
    None,
}

/// The outcome of reading a row again.
enum Correction {
    Published,
    /// The row can be corrected, but has not been.
    Pending(Reason),
    /// No change of the row can make it publishable.
    Impossible(Reason),
    GivenUp(Reason),
}

impl<S: ReplicationSession, P: Publisher> RowHandler<'_, '_, S, P> {
    /// Handles a row of which no record can be made, or whose record the cluster refuses.
    pub(super) async fn poison(
        &mut self,
        position: RowPosition,
        reason: Reason,
        content: PoisonContent<'_>,
        remedy: Remedy,
    ) -> Result<(), Ended> {
        let on_error = self.via.connector.on_error;
        let is_final = self.writer.refusal(&position).is_some_and(|refusal| refusal.is_final);
        let correction = match on_error {
            // The record that was sent in its place has been refused too.
            OnError::Wait | OnError::Stop | OnError::DeadLetter if is_final => Correction::Pending(reason),
            OnError::Wait | OnError::Stop => Box::pin(self.correct(&position, reason, &content, remedy)).await?,
            OnError::Skip | OnError::DeadLetter => Correction::Impossible(reason),
        };
        match correction {
            Correction::Published => Ok(()),
            Correction::GivenUp(reason) => self.dead_letter(position, &*reason, content).await,
            Correction::Impossible(reason) if on_error.writes_dead_letters() => {
                self.dead_letter(position, &*reason, content).await
            }
            Correction::Impossible(reason) | Correction::Pending(reason) => {
                self.via.relay.reject(self.via.router.trace_of(&content), &position, Some(causes::text(&*reason)));
                if on_error != OnError::Skip {
                    let is_in_window =
                        self.writer.sent().snapshot.as_deref().is_some_and(|it| Window::parse(it).is_ok());
                    let reason = if is_in_window { ReadFromTable(causes::text(&*reason)).into() } else { reason };
                    return Err(Ended::Fatal(ConnectorError::Row { position, reason }));
                }
                self.writer.skip(position, &*reason);
                // Rows that are left out take time too, and the cluster's transaction may be open all the while.
                let is_due = self.reader.transaction().is_some() && self.writer.is_commit_due(Instant::now());
                if is_due { self.writer.commit().await } else { Ok(()) }
            }
        }
    }

    /// Publishes the row's current values in its place, if they can be published.
    async fn correct(
        &mut self,
        position: &RowPosition,
        reason: Reason,
        content: &PoisonContent<'_>,
        remedy: Remedy,
    ) -> Result<Correction, Ended> {
        let id = position.id.as_deref().and_then(|id| str::from_utf8(id).ok());
        let (relation_id, id) = match (remedy, id) {
            (Remedy::Update(relation_id), Some(id)) => (relation_id, id),
            (Remedy::Settings, _) => return Ok(Correction::Pending(reason)),
            _ => return Ok(Correction::Impossible(reason)),
        };
        let key = RowKey { relation_id, transaction_id: self.reader.transaction_id(), id };
        let timeout = if self.writer.has_uncommitted() { READ_TIMEOUT_IN_TRANSACTION } else { READ_TIMEOUT };
        let unreadable = |cause: &dyn Error| {
            let (reason, cause) = (causes::text(&*reason), causes::text(cause));
            Ok(Correction::Pending(format!("{reason}. Its current values cannot be read: {cause}").into()))
        };
        let reading = current_row::read(self.via.connector, self.via.router, key);
        let (layout, row) = match tokio::time::timeout(timeout, reading).await {
            Ok(Ok(CurrentRow::Found { layout, row })) => (layout, row),
            Ok(Ok(CurrentRow::GivenUp)) => return Ok(Correction::GivenUp(reason)),
            Ok(Ok(CurrentRow::Deleted)) => return Ok(Correction::Impossible(reason)),
            Ok(Err(error)) => return unreadable(&error),
            Err(elapsed) => return unreadable(&elapsed),
        };
        if matches!(content, PoisonContent::Row { row: written, .. } if **written == *row) {
            return Ok(Correction::Pending(reason));
        }

        let commit_time_micros = self.commit_time_micros();
        let event = match self.via.router.route(&layout, &row, commit_time_micros.div_euclid(1000)) {
            Ok(event) => event,
            Err(error) => return Ok(Correction::Pending(error.into())),
        };
        if let Some(reason) = self.writer.foreseen_refusal(&event, position, commit_time_micros).await? {
            return Ok(Correction::Pending(reason));
        }
        tracing::info!(row = %position, "the row has been corrected, and is published with its current values");
        self.writer.publish(event, position.clone(), commit_time_micros, self.reader.transaction()).await?;
        Ok(Correction::Published)
    }

    async fn dead_letter(
        &mut self,
        position: RowPosition,
        reason: &(dyn Error + Send + Sync),
        content: PoisonContent<'_>,
    ) -> Result<(), Ended> {
        let reason = causes::text(reason);
        let topic: Arc<str> = self.via.connector.dead_letter_topic.as_str().into();
        tracing::warn!(row = %position, reason, %topic, "row sent to the dead-letter topic");
        let commit_time_micros = self.commit_time_micros();
        let source =
            SourceName { system_id: self.writer.committed().system_id.clone(), slot: self.via.connector.slot.clone() };
        let poison = Poison {
            source: &source.transactional_id(),
            reason: &reason,
            table: &position.table,
            commit_lsn: position.commit_lsn,
            ordinal: position.ordinal,
            commit_time_ms: commit_time_micros.div_euclid(1000),
            content,
        };
        let event = self.via.router.dead_letter(&topic, &poison);
        self.writer.count_dead_letter();
        self.writer.publish(event, position, commit_time_micros, self.reader.transaction()).await
    }

    fn commit_time_micros(&self) -> i64 {
        self.reader.transaction().map_or(0, OpenTransaction::commit_time_micros)
    }
}
