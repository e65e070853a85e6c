//! Decides which of the selected tables a session captures, and reports those that are left out.
//!
//! The source has checked the tables against the database. Only the session knows the stored progress, the topics and the
//! schema registry, which may leave out further tables.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::emitter::Emitter;
use crate::capture::{ChangeError, LayoutError, default_key};
use crate::catalog::{CapturedTable, CapturedTables, Selection, is_named};
use crate::config::ConnectorConfig;
use crate::connector::error::{ConnectorError, Ended};
use crate::connector::stream::writer::Writer;
use crate::handle::Connector;
use crate::postgres::TableName;
use crate::publish::Publisher;
use crate::registry::RegistryError;
use crate::source::replication::not_ready;
use crate::status::StaleState;

/// The time after which a refused table is checked again. Topics and the registry announce no changes.
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Admission<'a> {
    connector: &'a Connector,
    selection: watch::Receiver<Selection>,
    admitted: watch::Sender<CapturedTables>,
    /// The tables that the source captures and the session leaves out, by OID.
    refused: BTreeMap<u32, TableName>,
    retry_at: Instant,
}

impl<'a> Admission<'a> {
    /// Checks the tables. At the first start, a problem of a table that the user has named is an error.
    pub(super) async fn start<P: Publisher>(
        connector: &'a Connector,
        selection: watch::Receiver<Selection>,
        is_first_start: bool,
        emitter: &mut Emitter<'_>,
        writer: &mut Writer<'_, P>,
    ) -> Result<Admission<'a>, Ended> {
        // Only the progress tells a dropped column from one that the options never matched.
        if let Some(error) = connector.capture.unused_entries().into_iter().next() {
            return Err(Ended::Fatal(ConnectorError::other(error)));
        }
        let (admitted, refused) = Default::default();
        let mut admission = Admission { connector, selection, admitted, refused, retry_at: Instant::now() };
        admission.review(None, emitter, writer).await?;
        if is_first_start {
            let mut refusals = admission.selection.borrow().first_start_refusals.clone();
            let mut reasons = admission.reported();
            let named = admission.refused.values().filter(|name| is_named(&connector.tables, name));
            refusals.extend(named.filter_map(|name| reasons.remove(name)));
            // Without registration, asking for the schemas changes nothing in the registry.
            let tables = admission.admitted.borrow().clone();
            let is_asked = |name| !connector.capture.registry.auto_register && is_named(&connector.tables, name);
            for table in tables.iter().filter(|table| is_asked(&table.name)) {
                refusals.extend(admission.problem(table, true, emitter, writer).await?);
            }
            if !refusals.is_empty() {
                return Err(Ended::Session(not_ready(&refusals)));
            }
        }
        Ok(admission)
    }

    /// The captured tables, as of the last [`review`](Self::review).
    pub(super) fn tables(&self) -> watch::Receiver<CapturedTables> {
        self.admitted.subscribe()
    }

    pub(super) fn refused(&self) -> &BTreeMap<u32, TableName> {
        &self.refused
    }

    /// Whether the source has changed its selection since the last review.
    pub(super) fn is_outdated(&self) -> bool {
        self.selection.has_changed().unwrap_or(false)
    }

    /// Waits until a review is due. It is cancel safe.
    pub(super) async fn due(&mut self) {
        tokio::select! {
            Ok(()) = self.selection.changed() => self.selection.mark_changed(),
            () = tokio::time::sleep_until(self.retry_at), if !self.refused.is_empty() => {}
            else => std::future::pending().await,
        }
    }

    /// Checks the tables that are new, changed or left out, and the table with the OID `suspect`.
    pub(super) async fn review<P: Publisher>(
        &mut self,
        suspect: Option<u32>,
        emitter: &mut Emitter<'_>,
        writer: &mut Writer<'_, P>,
    ) -> Result<(), Ended> {
        let is_outdated = self.is_outdated();
        let Selection { captured, mut left_out, .. } = self.selection.borrow_and_update().clone();
        let (before, reported) = (self.admitted.borrow().clone(), self.reported());
        let known: BTreeMap<u32, &CapturedTable> = before.iter().map(|table| (table.details.oid, table)).collect();
        self.refused.clear();
        if captured != before {
            writer.set_compactable_topics(self.connector.capture.compactable_topics(&captured));
        }
        for table in captured.iter() {
            let oid = table.details.oid;
            let is_suspect = suspect == Some(oid) || reported.contains_key(&table.name);
            if (is_suspect || known.get(&oid) != Some(&table))
                && let Some(reason) = self.problem(table, is_suspect, emitter, writer).await?
            {
                self.refused.insert(oid, table.name.clone());
                left_out.insert(table.name.clone(), reason);
            }
        }
        let mut tables = captured;
        if !self.refused.is_empty() {
            tables = tables.iter().filter(|table| !self.refused.contains_key(&table.details.oid)).cloned().collect();
        }
        self.report(&reported, left_out);
        if is_outdated || tables != before {
            self.admitted.send_replace(tables);
        }
        self.retry_at = Instant::now() + RETRY_DELAY;
        Ok(())
    }

    /// Why a table cannot be captured. Schemas are registered with the first record, unless the table is suspect.
    async fn problem<P: Publisher>(
        &self,
        table: &CapturedTable,
        is_suspect: bool,
        emitter: &mut Emitter<'_>,
        writer: &mut Writer<'_, P>,
    ) -> Result<Option<String>, Ended> {
        if let Some((_, error)) = self.connector.capture.table_errors(std::slice::from_ref(table)).first() {
            return Ok(Some(error.to_string()));
        }
        let topic = self.connector.capture.topic(&table.name);
        if let Some(reason) = keyless_records(self.connector, table)
            && writer.requires_keys(&topic.as_str().into()).await?
        {
            return Ok(Some(format!(
                "topic {topic} is compacted, so it refuses records without a key. {reason}, or set the topic's cleanup.policy to delete"
            )));
        }
        match is_suspect {
            true => emitter.current_layout(table, writer).await.err().map(table_problem).transpose(),
            false => Ok(None),
        }
    }

    /// The tables that the status shows as left out, with the reasons. It outlives sessions, so each is logged once.
    fn reported(&self) -> BTreeMap<TableName, String> {
        let stale = self.connector.status.tables().filter_map(|table| Some((table.table, table.stale?)));
        stale
            .filter(|(_, stale)| stale.state == StaleState::LeftOut)
            .map(|(name, stale)| (name, stale.reason))
            .collect()
    }

    fn report(&self, reported: &BTreeMap<TableName, String>, left_out: BTreeMap<TableName, String>) {
        let status = |table| self.connector.status.table(table, &self.connector.capture.topic(table));
        for table in reported.keys().filter(|table| !left_out.contains_key(table)) {
            status(table).set_left_out(None);
        }
        for (table, reason) in left_out.iter().filter(|(table, reason)| reported.get(table) != Some(reason)) {
            tracing::warn!(%table, "the table is left out until it can be captured: {reason}");
            status(table).set_left_out(Some(reason.clone()));
        }
    }
}

/// The cause and the fix if an error concerns only the table whose records were being built; otherwise the error.
pub(super) fn table_problem(ended: Ended) -> Result<String, Ended> {
    let Ended::Fatal(ConnectorError::Postgres(error)) = &ended else { return Err(ended) };
    let is_refused_schema =
        matches!(error.downcast_ref(), Some(RegistryError::Incompatible { .. } | RegistryError::NotRegistered { .. }));
    if is_refused_schema || error.is::<LayoutError>() || error.is::<ChangeError>() {
        Ok(error.to_string())
    } else {
        Err(ended)
    }
}

/// The cause and the fix, if the table's topic gets records without a key.
fn keyless_records(config: &ConnectorConfig, table: &CapturedTable) -> Option<String> {
    let columns: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    if config.capture.key_columns(&table.name, &columns, default_key(&table.details)).is_empty() {
        return Some("The table has no key: add a primary key, set message.key.columns".to_owned());
    }
    config.capture.keyless_truncate_fix().map(|fix| format!("Truncate events have none: {fix}"))
}
