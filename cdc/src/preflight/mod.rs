//! What must be true of a database before its outbox can be read, each failure with its fix.
//!
//! The connector runs these checks before each session, so that it stops with the reason rather than with Postgres'
//! message. `pillion doctor` runs the same checks, and more.

pub(crate) mod captured;
pub(crate) mod columns;
pub(crate) mod failover;
mod failure;
mod identity;
pub(crate) mod messages;
mod publication;
pub(crate) mod schemas;
pub(crate) mod server;
pub(crate) mod slot;

use crate::catalog::{Catalog, OutboxTable, Source};
use crate::config::{ConnectorConfig, SnapshotMode};
use crate::postgres::{Client, Control, ControlError, PostgresUrl};

pub(crate) use failover::{Synchronous, standby_names};
pub use failure::{Check, CheckFailure};
pub(crate) use publication::check as published;
pub(crate) use server::check as server;
pub(crate) use slot::{
    SlotState, creation_note, foreign_holder, holder, made_at, slot_holder, slot_made_at, slot_state,
    until_slot_is_free,
};

/// Connects and checks everything; the list is empty when the connector can start.
///
/// # Errors
/// [`ControlError`] when the database cannot be asked.
pub async fn run(url: &PostgresUrl, source: &Source) -> Result<Vec<CheckFailure>, ControlError> {
    let control = Control::connect(url).await?;
    let mut failures = server(&control).await?;
    failures.extend(published(&Catalog::of(control.client(), &source.tables, &source.publication).await?, source));
    slot::check(control.client(), &source.slot, &mut failures).await?;
    Ok(failures)
}

/// Checks publication, tables, columns and slot of a connector that replicates. Doctor, the connector and prune all use it.
pub(crate) async fn replicated(
    client: &Client,
    config: &ConnectorConfig,
    catalog: &Catalog,
) -> Result<Vec<CheckFailure>, ControlError> {
    let mut failures = published(catalog, &config.source());
    failures.extend(columns::check(catalog, config));
    failures.extend(schemas::differences(client, config, catalog).await?);
    slot::check(client, &config.slot, &mut failures).await?;
    let has_no_slot = failures.iter().any(|failure| matches!(failure, CheckFailure::NoSlot { .. }));
    if config.source_options.snapshot == SnapshotMode::Initial && has_no_slot {
        let unreadable = unreadable(client, catalog).await?.into_iter();
        failures.extend(unreadable.filter(|failure| !matches!(failure, CheckFailure::NoTable { .. })));
    }
    Ok(failures)
}

/// Whether the tables exist and the role can read all of their rows.
pub(crate) async fn unreadable(client: &Client, catalog: &Catalog) -> Result<Vec<CheckFailure>, ControlError> {
    let mut failures: Vec<CheckFailure> =
        catalog.unmatched.iter().map(|entry| CheckFailure::NoTable { table: entry.clone() }).collect();
    for root in catalog.tables.iter().map(OutboxTable::root).filter(|root| !root.is_readable || root.hides_rows) {
        let (table, role) = (root.name.clone(), client.query_one("select current_user::text", &[]).await?.try_get(0)?);
        failures.push(match root.is_readable {
            true => CheckFailure::RowSecurity { table, role },
            false => CheckFailure::NoSelect { table, role },
        });
    }
    Ok(failures)
}
