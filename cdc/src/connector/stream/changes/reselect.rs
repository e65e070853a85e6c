//! Reads the current values of unchanged TOAST columns from the table (`unavailable.value.mode=reselect`).

use std::time::Duration;

use tokio::time::timeout;

use crate::capture::Reselect;
use crate::catalog::HIDES_ROWS;
use crate::config::ConnectorConfig;
use crate::postgres::pgoutput::{Cell, Needed};
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::walsender::{RowReader, WalsenderError};
use crate::postgres::{PostgresUrl, TableName};
use crate::source::ReplicationError;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Between two checks whether a decoded transaction has become visible.
const VISIBILITY_DELAY: Duration = Duration::from_millis(10);

/// The result of reading a change's missing values.
pub(super) enum Reselected {
    /// The values with their columns' indexes. There are none if the row is gone, and a later change then deletes it.
    Values(Vec<(usize, Cell)>),
    /// The role may not read them.
    Denied,
    /// The table or a column has been renamed, retyped or dropped since the change.
    Altered,
}

/// A connection that is opened when the first value is missing.
pub(super) struct Reselector<'a> {
    config: &'a ConnectorConfig,
    url: PostgresUrl,
    reader: Option<RowReader>,
    /// The last transaction that is known to be visible.
    visible: Option<u32>,
    is_failing: bool,
}

impl<'a> Reselector<'a> {
    pub(super) fn new(config: &'a ConnectorConfig, url: &PostgresUrl) -> Reselector<'a> {
        Reselector { config, url: url.clone(), reader: None, visible: None, is_failing: false }
    }

    /// After a temporary failure, such as a lock timeout, the next session reads the values.
    pub(super) async fn read(
        &mut self,
        (table, oid): (&TableName, u32),
        wanted: &Reselect<'_>,
        transaction_id: u32,
    ) -> Result<Reselected, ReplicationError> {
        let columns: Vec<String> = wanted.columns.iter().map(|(_, name)| identifier(name)).collect();
        let equals = |(name, value): &(&str, &bytes::Bytes)| {
            format!(" AND {} = {}", identifier(name), literal(&String::from_utf8_lossy(value)))
        };
        let key: String = wanted.key.iter().map(equals).collect();
        // Another table may have taken the name, and an inheritance child may have the same key. `tableoid` would tell
        // them apart, but column privileges do not cover it.
        let (columns, name) = (columns.join(", "), table.quoted());
        let select = |only: &str, kind: char| {
            format!(
                "SELECT {columns} FROM {only} {name} WHERE {}::regclass = {oid}::oid
                    AND (SELECT relkind = '{kind}' FROM pg_class WHERE oid = {oid}){key}",
                literal(&name)
            )
        };
        let query = format!("{} UNION ALL {} LIMIT 2", select("ONLY", 'r'), select("", 'p'));
        let late = |_| {
            ReplicationError::Lost(format!("reselecting from {table} took more than {} s", TIMEOUT.as_secs()).into())
        };
        match timeout(TIMEOUT, self.rows(&query, oid, &wanted.needed, transaction_id)).await.map_err(late)? {
            Ok(None) => {
                if !std::mem::replace(&mut self.is_failing, true) {
                    tracing::warn!(%table, "unchanged TOAST values cannot be reselected, because row-level security hides rows. Give the role BYPASSRLS, or a policy USING (true)");
                }
                Ok(Reselected::Denied)
            }
            Ok(Some(rows)) => {
                self.is_failing = false;
                let row = <[_; 1]>::try_from(rows).map(|[row]| row).unwrap_or_default();
                Ok(Reselected::Values(wanted.columns.iter().map(|(index, _)| *index).zip(row).collect()))
            }
            // Invalid data, a missing schema, or a missing table, column or privilege.
            Err(error) if self.reader.is_some() && matches!(error.sql_state().get(..2), Some("22" | "3F" | "42")) => {
                if !std::mem::replace(&mut self.is_failing, true) {
                    // The server's message may quote a key.
                    tracing::warn!(%table, sqlstate = error.sql_state(), "unchanged TOAST values cannot be reselected, so the table needs a resynchronization. Check that the columns still exist and that the role may SELECT them");
                }
                Ok(if error.sql_state() == "42501" { Reselected::Denied } else { Reselected::Altered })
            }
            Err(error @ WalsenderError::Refused { .. }) if self.reader.is_some() => {
                let reason = format!("reselecting from {table} failed with SQLSTATE {}", error.sql_state());
                Err(ReplicationError::Lost(reason.into()))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns `None` if there is no row, and row-level security may be the reason.
    async fn rows(
        &mut self,
        query: &str,
        oid: u32,
        needed: &[Needed],
        transaction_id: u32,
    ) -> Result<Option<Vec<Vec<Cell>>>, WalsenderError> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            none => none.insert(RowReader::connect(&self.url, &self.config.slot, self.config.row_bytes_max).await?),
        };
        // A commit can be decoded before other sessions see it, and they would read a value older than the change.
        if self.visible != Some(transaction_id) {
            let running = format!(
                "SELECT 1 FROM pg_locks WHERE locktype = 'transactionid' AND granted AND mode = 'ExclusiveLock' AND transactionid = '{transaction_id}'::xid"
            );
            while !reader.rows(&running).await?.is_empty() {
                tokio::time::sleep(VISIBILITY_DELAY).await;
            }
            self.visible = Some(transaction_id);
        }
        let rows = reader.needed_rows(query, needed.to_vec()).await?;
        let hiding = format!("SELECT 1 FROM pg_class c WHERE c.oid = {oid} AND {HIDES_ROWS}");
        let may_be_hidden = rows.is_empty() && !reader.rows(&hiding).await?.is_empty();
        Ok((!may_be_hidden).then_some(rows))
    }
}
