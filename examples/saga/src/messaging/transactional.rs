//! Acting upon an event in one transaction of the service's database, together with the memory of having done so.

use std::collections::BTreeMap;

use anyhow::Result;
use deadpool_postgres::Transaction;
use futures_util::future::try_join_all;
use tracing::info;

use super::spans::{process_span, shared_span};
use super::{Event, Parked, Process};
use crate::database::{Database, begin, commit, execute};
use crate::inbox;
use crate::traced::Traced as _;

/// What a service does about an event, in the transaction that notes the event in the inbox.
pub trait React: Send + Sync + 'static {
    /// Whether events of different keys never want the same row. Their statements are then sent without waiting for each
    /// other's answers: waking the database and being woken by it costs more than most statements do.
    const KEYS_ARE_INDEPENDENT: bool = false;

    /// Changes the service's state and writes to its outbox; an error undoes both.
    fn react(&self, transaction: &Transaction<'_>, event: &Event) -> impl Future<Output = Result<()>> + Send;
}

/// Events processed once each, by way of the inbox.
pub struct InTransaction<R> {
    /// The service's own.
    pub database: Database,
    /// What is done about them.
    pub reaction: R,
}

impl<R: React> Process for InTransaction<R> {
    async fn process(&self, event: &Event) -> Result<()> {
        let mut connection = self.database.connection().await?;
        let transaction = begin(&mut connection).await?;
        let is_first = inbox::is_first_delivery(&transaction, event.id).await?;
        self.react_once(&transaction, event, is_first).await?;
        commit(transaction).await
    }

    /// One transaction, and one commit, for all. Each event has a span in its own trace as when it is processed alone;
    /// what serves all of them has one that is linked to them.
    async fn process_together(&self, group: &str, events: &[&Event]) -> Result<bool> {
        let together = async {
            let mut connection = self.database.connection().await?;
            let transaction = begin(&mut connection).await?;
            self.react_to_all(&transaction, group, events).await?;
            commit(transaction).await
        };
        together.traced(shared_span(group, events)).await?;
        Ok(true)
    }

    async fn park(&self, parked: &Parked) -> Result<()> {
        let connection = self.database.connection().await?;
        let insert = "INSERT INTO parked (topic, partition, \"offset\", event_id, type, key, payload, reason)
                      VALUES ($1, $2, $3, $4, $5, $6, $7, $8) ON CONFLICT DO NOTHING";
        let Parked { topic, partition, offset, event_id, name, key, payload, reason } = parked;
        execute(&connection, insert, &[topic, partition, offset, event_id, name, key, payload, reason]).await?;
        Ok(())
    }
}

impl<R: React> InTransaction<R> {
    /// In lanes that run side by side; a key's events are in one of them, in their order.
    async fn react_to_all(&self, transaction: &Transaction<'_>, group: &str, events: &[&Event]) -> Result<()> {
        let ids: Vec<_> = events.iter().map(|event| event.id).collect();
        let mut unseen = inbox::first_deliveries(transaction, &ids).await?;
        let mut lanes = BTreeMap::<_, Vec<_>>::new();
        for event in events {
            // Taken out, for an event may be among these twice.
            let is_first = unseen.remove(&event.id);
            lanes.entry(R::KEYS_ARE_INDEPENDENT.then_some(&event.key)).or_default().push((event, is_first));
        }
        let mut running = Vec::new();
        for lane in lanes.into_values() {
            running.push(async move {
                for (event, is_first) in lane {
                    self.react_once(transaction, event, is_first).traced(process_span(group, event)).await?;
                }
                anyhow::Ok(())
            });
        }
        try_join_all(running).await.map(drop)
    }

    async fn react_once(&self, transaction: &Transaction<'_>, event: &Event, is_first: bool) -> Result<()> {
        if !is_first {
            info!("{} {} was already processed", event.kind.name, event.id);
            return Ok(());
        }
        self.reaction.react(transaction, event).await?;
        info!("{} of {} processed", event.kind.name, event.key);
        Ok(())
    }
}
