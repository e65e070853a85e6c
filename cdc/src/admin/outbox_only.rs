//! Keeps the commands that delete or insert outbox rows away from captured tables, whose rows are the application's data.

use crate::catalog::Catalog;
use crate::config::ConnectorConfig;
use crate::postgres::{Control, ControlError, TableName};
use crate::preflight::captured;

/// Why such a command refuses a connector with `capture=tables`.
pub(super) const NO_OUTBOX: &str = "the connector has capture=tables and no outbox. For captured tables, use `pillion cdc audit` and `pillion cdc snapshot TABLE`";

/// The outbox tables of `outbox` that the connector `tables` captures too, in whole or in part.
///
/// # Errors
/// [`ControlError`] when one of the databases cannot be queried.
pub async fn captured_outboxes(
    outbox: &ConnectorConfig,
    tables: &ConnectorConfig,
) -> Result<Vec<TableName>, ControlError> {
    shared_outboxes(outbox, tables).await
}

/// The tables of `outbox` that another connector of either kind reads too.
pub(super) async fn shared_outboxes(
    outbox: &ConnectorConfig,
    tables: &ConnectorConfig,
) -> Result<Vec<TableName>, ControlError> {
    let (own, other) = (Control::connect(&outbox.postgres).await?, Control::connect(&tables.postgres).await?);
    // The addresses may differ although the database is the same.
    let query = "select current_database() || ' ' || extract(epoch from pg_postmaster_start_time())";
    let database = async |control: &Control| control.client().query_one(query, &[]).await?.try_get::<_, String>(0);
    if database(&own).await? != database(&other).await? {
        return Ok(Vec::new());
    }
    let captured = match tables.capture.is_enabled() {
        true => captured::load(other.client(), tables).await?.catalog,
        false => Catalog::of(other.client(), &tables.tables, &tables.publication).await?,
    };
    let mut outboxes = Catalog::of(own.client(), &outbox.tables, &outbox.publication).await?.tables;
    outboxes.retain(|table| table.members.iter().any(|member| captured.members().any(|other| other.oid == member.oid)));
    Ok(outboxes.iter().map(|table| table.name().clone()).collect())
}
