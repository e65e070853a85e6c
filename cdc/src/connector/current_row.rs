//! Reads the current state of an outbox row that cannot be published as it was written.
//!
//! The stream always has a row's original values, so a correction is visible only in the table.

use thiserror::Error;

use crate::catalog;
use crate::config::ConnectorConfig;
use crate::postgres::pgoutput::Cell;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, Control, ControlError};
use crate::preflight::schemas::with_schemas;
use crate::router::{LayoutError, Router, TableLayout};
use crate::setup::notes;
use crate::source::stored::{self, Table, TableError, TableReader, limit_row, mark_withheld};

/// What has become of a row.
pub(crate) enum CurrentRow {
    /// A person has run `pillion outbox give-up` for it.
    GivenUp,
    /// The row or its table no longer exists.
    Deleted,
    /// Its values, which may be unchanged.
    Found { layout: Box<TableLayout>, row: Vec<Cell> },
}

/// The reason why the state of a row is unknown.
#[derive(Debug, Error)]
pub(crate) enum CurrentRowError {
    #[error(transparent)]
    Postgres(#[from] ControlError),
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Layout(#[from] LayoutError),
    #[error("several rows have its id")]
    Ambiguous,
}

/// A row as the stream identifies it.
#[derive(Clone, Copy)]
pub(crate) struct RowKey<'a> {
    pub(crate) relation_id: u32,
    pub(crate) transaction_id: u32,
    pub(crate) id: &'a str,
}

/// Reads a row on a connection of its own.
pub(crate) async fn read(
    config: &ConnectorConfig,
    router: &Router,
    key: RowKey<'_>,
) -> Result<CurrentRow, CurrentRowError> {
    let control = Control::connect(&config.postgres).await?;
    let client = control.client();
    if notes::is_given_up(client, config, key.id).await? {
        return Ok(CurrentRow::GivenUp);
    }
    catalog::until_visible(client, key.transaction_id).await?;
    let tables = open_tables(client, config).await?;
    let has_relation = |table: &&Table| table.catalog.members.iter().any(|member| member.oid == key.relation_id);
    let Some(table) = tables.iter().find(has_relation) else { return Ok(CurrentRow::Deleted) };
    let Some(row) = select(client, config, table, key.id).await? else { return Ok(CurrentRow::Deleted) };
    let layout = with_schemas(client, config, &table.relation, router.layout(&table.relation)?).await?;
    Ok(CurrentRow::Found { layout: Box::new(layout), row })
}

/// Whether one of the connector's tables has a row with this id.
pub(crate) async fn exists(config: &ConnectorConfig, id: &str) -> Result<bool, CurrentRowError> {
    let control = Control::connect(&config.postgres).await?;
    let client = control.client();
    for table in open_tables(client, config).await? {
        // The comparison of text accepts an id that is not valid for this table's column.
        let column = identifier(&config.router.event_id);
        let query = format!("SELECT FROM {} WHERE {column}::text = $1 LIMIT 1", table.quoted());
        if client.query_opt(&query, &[&id]).await.map_err(ControlError::from)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn open_tables(client: &Client, config: &ConnectorConfig) -> Result<Vec<Table>, TableError> {
    client.batch_execute(&stored::begin(None)).await?;
    let mut reader = TableReader::new(&config.tables, &config.publication);
    reader.allows_missing = true;
    reader.open(client).await
}

async fn select(
    client: &Client,
    config: &ConnectorConfig,
    table: &Table,
    id: &str,
) -> Result<Option<Vec<Cell>>, CurrentRowError> {
    let condition = format!("{} = {}", identifier(&config.router.event_id), literal(id));
    let query = format!("{} LIMIT 2", table.select(&condition, "", config.row_bytes_max));
    let mut rows = table.rows(client, &query).await?;
    let Some(mut row) = rows.next().await? else { return Ok(None) };
    if rows.next().await?.is_some() {
        return Err(CurrentRowError::Ambiguous);
    }
    mark_withheld(&mut row);
    limit_row(&mut row, config.row_bytes_max);
    Ok(Some(row))
}
