//! Publishes missing events: each row is read again by its `ctid` and routed as the connector routes it.
//!
//! The producer is idempotent and has no transactional id, so it does not fence a running connector. An interrupted
//! repair can be run again, because the next audit finds the events that were stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pillion_trace_context::causes;
use pillion_trace_context::clock::now_ms;

use super::entries::{Id, Place};
use super::report::Audit;
use super::rows::{self, PLACE_COLUMNS};
use super::{AuditError, Context};
use crate::config::ConnectorConfig;
use crate::postgres::profile::HOLD_LOCK;
use crate::postgres::quoting::literal;
use crate::postgres::{Control, ask};
use crate::preflight::schemas::with_schemas;
use crate::progress::SourceName;
use crate::publish::{Asked, Cluster, KafkaCluster, PublishError, Publisher};
use crate::router::OutboxEvent;
use crate::source::stored::{self, Table, TableReader};

/// Rows that are read and acknowledged together.
const BATCH_ROWS: usize = 1000;

type KafkaPublisher = <KafkaCluster as Cluster>::Publisher;
type Acknowledgement = <KafkaPublisher as Publisher>::Acknowledgement;

/// Excludes other repairs until the returned connection is dropped. The lock belongs to a transaction, so it works
/// through a pooler; that transaction holds no snapshot.
pub(super) async fn lock(config: &ConnectorConfig) -> Result<Control, AuditError> {
    let control = Control::connect(&config.postgres).await?;
    let query = format!(
        "BEGIN ISOLATION LEVEL READ COMMITTED; {HOLD_LOCK} SELECT pg_try_advisory_xact_lock(hashtextextended({}, 0))",
        literal(&format!("pillion repair {}", config.slot))
    );
    let is_locked = ask(control.client(), &query).await?.last().and_then(|row| row.get(0)) == Some("t");
    if is_locked { Ok(control) } else { Err(AuditError::RepairRunning) }
}

/// Collects missing rows in the order in which they were written, and publishes them in batches.
pub(super) struct Repair<'a> {
    context: Context<'a>,
    source: &'a SourceName,
    reader: TableReader,
    /// Rows of one table.
    batch: Vec<(Place, Id)>,
    publisher: Option<KafkaPublisher>,
    known_topics: BTreeSet<Arc<str>>,
}

impl<'a> Repair<'a> {
    pub(super) fn new(context: Context<'a>, source: &'a SourceName) -> Repair<'a> {
        let reader = TableReader::new(&context.config.tables, &context.config.publication);
        Repair { context, source, reader, batch: Vec::new(), publisher: None, known_topics: BTreeSet::new() }
    }

    pub(super) async fn add(&mut self, place: Place, id: Id, report: &mut Audit) -> Result<(), AuditError> {
        if self.batch.len() == BATCH_ROWS || self.batch.last().is_some_and(|(last, _)| last.table != place.table) {
            self.flush(report).await?;
        }
        self.batch.push((place, id));
        Ok(())
    }

    pub(super) async fn finish(mut self, report: &mut Audit) -> Result<(), AuditError> {
        self.flush(report).await?;
        if let Some(publisher) = self.publisher {
            publisher.close().await;
        }
        Ok(())
    }

    async fn flush(&mut self, report: &mut Audit) -> Result<(), AuditError> {
        let batch = std::mem::take(&mut self.batch);
        let Some(oid) = batch.first().map(|(place, _)| place.table) else { return Ok(()) };
        let mut unread = batch.iter().map(|(place, id)| ((place.relation, place.tuple), *id)).collect();
        let client = self.context.control.client();
        client.batch_execute(&stored::begin(None)).await?;
        let mut sent = Vec::new();
        if let Some(table) = self.reader.open(client).await?.iter().find(|table| table.relation.id == oid) {
            sent = self.send_rows(table, &batch, &mut unread, report).await?;
        }
        client.batch_execute("COMMIT").await?;
        for id in unread.values() {
            report.add_repair_failure(id, "the row was changed or deleted during the audit; run the audit again");
        }
        for (id, acknowledgement) in sent {
            match acknowledgement.await {
                Ok(_) => report.repaired += 1,
                Err(error) => not_published(&id, &error, report)?,
            }
        }
        Ok(())
    }

    async fn send_rows(
        &mut self,
        table: &Table,
        batch: &[(Place, Id)],
        unread: &mut BTreeMap<(u32, (u32, u16)), Id>,
        report: &mut Audit,
    ) -> Result<Vec<(Id, Acknowledgement)>, AuditError> {
        let router = self.context.router;
        let layout = router.layout(&table.relation).map_err(AuditError::not_ready)?;
        let layout = with_schemas(self.context.control.client(), self.context.config, &table.relation, layout).await?;
        let mut rows = table.rows(self.context.control.client(), &select(table, batch)).await?;
        // With its original time, an old event might be deleted by retention at once.
        let now_ms = now_ms();
        let mut sent = Vec::new();
        while let Some(cells) = rows.next().await? {
            let (leading, row) = cells.split_at(PLACE_COLUMNS.len());
            let place = rows::place(table, leading, None)?;
            let Ok(event) = router.route(&layout, row, now_ms) else { continue };
            let (location, id) = ((place.relation, place.tuple), event.id().map(|id| Id::new(id)));
            // Another row may have taken its place since the audit read it.
            let Some(id) = id.filter(|id| unread.get(&location) == Some(id)) else { continue };
            unread.remove(&location);
            match self.send(event).await {
                Ok(acknowledgement) => sent.extend(acknowledgement.map(|acknowledgement| (id, acknowledgement))),
                Err(error) => not_published(&id, &error, report)?,
            }
        }
        Ok(sent)
    }

    async fn send(&mut self, event: OutboxEvent) -> Result<Option<Acknowledgement>, PublishError> {
        let publisher = match &mut self.publisher {
            Some(publisher) => publisher,
            unconnected => {
                unconnected.insert(KafkaCluster::for_republishing(self.context.config).connect(self.source).await?)
            }
        };
        if self.known_topics.insert(Arc::clone(&event.topic)) {
            publisher.ensure_topic(&event.topic).await?;
        }
        if let Some(reason) = publisher.foreseen_refusal(&event).await {
            return Err(PublishError::RecordRefused(reason.into()));
        }
        publisher.send(event, Asked::Alone).await
    }
}

/// A refused record is reported and the repair continues. Any other error ends it.
fn not_published(id: &Id, error: &PublishError, report: &mut Audit) -> Result<(), AuditError> {
    let reason = causes::text(error);
    if !matches!(error, PublishError::RecordRefused(_)) {
        return Err(AuditError::Repair { repaired: report.repaired, reason });
    }
    report.add_repair_failure(id, &reason);
    Ok(())
}

/// Selects the rows of `batch`, in its order. A `ctid` is unique only within one partition.
fn select(table: &Table, batch: &[(Place, Id)]) -> String {
    let (mut tuples, mut locations) = (Vec::new(), Vec::new());
    for (Place { relation, tuple: (block, line), .. }, _) in batch {
        tuples.push(format!("'({block},{line})'"));
        locations.push(format!("'{relation}({block},{line})'"));
    }
    let position = format!("array_position(ARRAY[{}], tableoid::text || ctid::text)", locations.join(","));
    format!(
        "SELECT {} FROM {} WHERE ctid = ANY (ARRAY[{}]::tid[]) AND {position} IS NOT NULL ORDER BY {position}",
        table.columns(&PLACE_COLUMNS),
        table.quoted(),
        tuples.join(",")
    )
}
