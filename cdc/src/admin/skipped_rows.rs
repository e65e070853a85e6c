//! Finds an outbox that has left a connector's settings, and whose rows nothing would publish after `pillion setup`.

use crate::catalog::Selector;
use crate::config::ConnectorConfig;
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
    if slot_state(&control, &config.slot).await?.is_some() || slot_made_at(&control, &config.source()).await?.is_some()
    {
        in_removed_table(&control, config).await
    } else {
        Ok(None)
    }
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
