//! Finds outbox rows that no connector would publish after `pillion setup`.

use crate::catalog::{Catalog, Selector};
use crate::config::{ConnectorConfig, SnapshotMode};
use crate::connector::renaming;
use crate::postgres::quoting::identifier;
use crate::postgres::{Control, ControlError, TableName};
use crate::preflight::{slot_made_at, slot_state};

/// The tables of a section's default publication, without partitions and children. Other publications may be shared.
const PUBLISHED: &str = "SELECT nspname::text, relname::text
    FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid
        JOIN pg_class c ON c.oid = prrelid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE pubname = $1 AND NOT puballtables AND pubname = regexp_replace($2, '^pillion_', 'pillion_outbox_')
        AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = c.oid) LIMIT 10000";

/// Describes such rows, with the fix.
///
/// # Errors
/// When the database cannot be queried.
pub async fn skipped_rows(config: &ConnectorConfig) -> Result<Option<String>, ControlError> {
    if config.capture.is_enabled() || !renaming::applies(config) {
        return Ok(None);
    }
    let control = Control::connect(&config.postgres).await?;
    // The connector notices a lost slot by itself.
    if slot_state(&control, &config.slot).await?.is_some() || slot_made_at(&control, &config.source()).await?.is_some()
    {
        in_removed_table(&control, config).await
    } else if config.source_options.snapshot == SnapshotMode::Never {
        before_first_slot(&control, config).await
    } else {
        Ok(None)
    }
}

/// The outbox tables that already have rows, and that the publication of an existing slot lacks. Adding such a table to
/// the publication does not publish those rows.
///
/// # Errors
/// When the database cannot be queried.
pub async fn joining_tables_with_rows(config: &ConnectorConfig) -> Result<Vec<String>, ControlError> {
    let control = Control::connect(&config.postgres).await?;
    let mut names = Vec::new();
    if config.capture.is_enabled() || slot_state(&control, &config.slot).await?.is_none() {
        return Ok(names);
    }
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    // A missing publication makes the slot unreadable, which the connector handles as a gap.
    if catalog.publication.is_none() {
        return Ok(names);
    }
    for member in catalog.members().filter(|member| member.published.is_none() && member.is_readable) {
        let query = format!("SELECT FROM ONLY {} LIMIT 1", member.name.quoted());
        if !control.client().query(&query, &[]).await?.is_empty() {
            names.push(member.name.to_string());
        }
    }
    Ok(names)
}

async fn before_first_slot(control: &Control, config: &ConnectorConfig) -> Result<Option<String>, ControlError> {
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    for table in catalog.tables.iter().filter(|table| table.root().is_readable).map(|table| table.name()) {
        if !control.client().query(&format!("SELECT FROM {} LIMIT 1", table.quoted()), &[]).await?.is_empty() {
            return Ok(Some(format!(
                "{table} already has events, which the new slot {} would skip. To publish them, set the connector's \
                 snapshot = \"initial\". To skip them, run this command once with --set adopt.slot=true",
                config.slot
            )));
        }
    }
    Ok(None)
}

async fn in_removed_table(control: &Control, config: &ConnectorConfig) -> Result<Option<String>, ControlError> {
    let own = Selector::new(&config.tables);
    for row in control.client().query(PUBLISHED, &[&config.publication, &config.slot]).await? {
        let table = TableName { schema: row.try_get(0)?, name: row.try_get(1)? };
        if !own.matches(&table) {
            return Ok(Some(format!(
                "{table} has left table.include.list, so its unpublished events would be skipped. Keep it in that \
                 list. Once nothing writes to it and its events are published, run `ALTER PUBLICATION {} DROP TABLE {}`",
                identifier(&config.publication),
                table.quoted()
            )));
        }
    }
    Ok(None)
}
