//! What works and will become a problem: settings of the server, and the slot's distance.

use std::time::Duration;

use crate::catalog::{Catalog, Source};
use crate::postgres::{Client, ControlError};
use crate::preflight::slot;
use crate::router::RouterOptions;
use crate::source::stored::Chronology;

/// Sessions that say nothing for this long are ended; a shorter time ends some that are only slow.
const SENDER_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// What to say about the server's settings.
pub(super) async fn settings(client: &Client, warnings: &mut Vec<String>) -> Result<(), ControlError> {
    // In megabytes and milliseconds; the last exists from PostgreSQL 18 on.
    let query = "select name, setting::int8 from pg_settings
        where name in ('max_slot_wal_keep_size', 'wal_sender_timeout', 'idle_replication_slot_timeout')";
    for row in client.query(query, &[]).await? {
        let (name, value): (String, i64) = (row.try_get(0)?, row.try_get(1)?);
        match (name.as_str(), value) {
            ("max_slot_wal_keep_size", -1) => warnings.push(
                "max_slot_wal_keep_size is -1: while the connector is down, the slot retains WAL until the disk is full and the database stops. Set a limit that fits the disk (ALTER SYSTEM SET max_slot_wal_keep_size = '50GB'), and alert on the slot's retained WAL".to_owned(),
            ),
            ("wal_sender_timeout", value) if value > 0 && u128::from(value.unsigned_abs()) < SENDER_TIMEOUT_MIN.as_millis() => {
                warnings.push(format!(
                    "wal_sender_timeout is {value} ms, so a short pause ends the replication connection. Set it to 10 s or more"
                ));
            }
            ("wal_sender_timeout", 0) => warnings.push(
                "wal_sender_timeout is 0, so a connector that becomes unreachable holds the slot until TCP times out. Set it to 60 s"
                    .to_owned(),
            ),
            ("idle_replication_slot_timeout", value) if value > 0 => warnings.push(format!(
                "idle_replication_slot_timeout is {value} s: if the connector is down for longer, PostgreSQL invalidates the slot and unpublished rows are lost from the stream. Set it to 0"
            )),
            _ => {}
        }
    }
    Ok(())
}

/// The warning for an outbox whose server does not record commit times.
pub(super) async fn commit_times(client: &Client, warnings: &mut Vec<String>) -> Result<(), ControlError> {
    if client.query_one("select current_setting('track_commit_timestamp') = 'off'", &[]).await?.try_get(0)? {
        warnings.push(
            "track_commit_timestamp is off, so a recovery may swap two events of a key that concurrent transactions have sent. Run `ALTER SYSTEM SET track_commit_timestamp = on` and restart PostgreSQL".to_owned(),
        );
    }
    Ok(())
}

/// What to say about a slot that works.
pub(super) async fn slot(client: &Client, source: &Source, warnings: &mut Vec<String>) -> Result<(), ControlError> {
    let Some(state) = slot::read(client, &source.slot).await? else { return Ok(()) };
    if state.is_two_phase {
        warnings.push(format!(
            "slot {} has two-phase decoding enabled, which sends transactions before they commit. When it starts, the connector recreates the slot at the same position without it; that needs one free slot for a moment",
            source.slot
        ));
    }
    if state.wal_status.as_deref() == Some("unreserved") {
        warnings.push(format!(
            "slot {} is about to be invalidated: it retains more WAL than max_slot_wal_keep_size allows, and the next checkpoint removes that WAL. Start the connector or raise the setting now",
            source.slot
        ));
    }
    Ok(())
}

/// The tables whose rows a recovery cannot put in order, each with the statement that fixes it.
pub(super) async fn row_order(
    client: &Client,
    catalog: &Catalog,
    router: &RouterOptions,
) -> Result<Vec<String>, ControlError> {
    let mut warnings = Vec::new();
    for table in catalog.tables.iter().map(|table| table.root()).filter(|root| root.is_readable) {
        let chronology = Chronology::read(client, &table.name, router).await?;
        if chronology.has_exact_order(catalog.tables.len()) {
            continue;
        }
        let clauses = chronology.clauses_for_exact_times();
        warnings.push(format!(
            "table {} does not record the order of its rows, so on.gap=recover may reorder a key's events. Run `ALTER TABLE {} {clauses}`",
            table.name,
            table.name.quoted()
        ));
    }
    Ok(warnings)
}

/// The row filters that apply (PostgreSQL 15 and later).
pub(super) fn filters(catalog: &Catalog, publication: &str) -> Vec<String> {
    let filtered = catalog.tables.iter().filter_map(|table| {
        let filter = table.members.iter().find_map(|member| member.published.as_ref()?.filter.as_ref())?;
        Some(format!(
            "publication {publication} excludes the rows of table {} that do not match {filter}. They are never published and never pruned",
            table.name()
        ))
    });
    filtered.collect()
}
