//! Facts about an outbox that must outlast the broker, and are therefore stored in its database.
//!
//! They are rows of [`NOTES_TABLE`], which `pillion setup` creates. A role that cannot use that table stores each as the
//! comment of an empty large object, which needs no privilege. Both places are always read, because an earlier release
//! may have run since the setup.

use crate::postgres::quoting::{do_block, literal};
use crate::postgres::{Client, Control, ControlError};

/// One table serves all connectors of a database.
pub(crate) const NOTES_TABLE: &str = "pillion.notes";
/// The start of the name of each replayed dead letter's receipt.
pub(crate) const RECEIPT_PREFIX: &str = "pillion replayed dead letter ";

/// The kinds of note. Each holds a time in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DatabaseNote {
    /// A broker took the outbox over by a recovery or a restore. A broker whose horizon is earlier is a stale copy, which a
    /// lost slot would not show.
    Claim,
    /// An event had no row. A restore of an earlier backup, which has no copy of the slot, may lack such events.
    EventsWithoutRows,
}

/// Whether the table exists, and the role has these privileges on it. A lookup by name would fail without `USAGE` on the schema.
pub(crate) async fn can_use_notes(client: &Client, privileges: &[&str]) -> Result<bool, ControlError> {
    let checks = privileges.iter().map(|name| format!(" AND has_table_privilege(c.oid, {})", literal(name)));
    let query = format!(
        "SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
         WHERE nspname || '.' || relname = '{NOTES_TABLE}' AND has_schema_privilege(n.oid, 'USAGE'){}",
        String::from_iter(checks)
    );
    Ok(client.query_opt(&query, &[]).await?.is_some())
}

impl DatabaseNote {
    /// The note's time, or 0 if there is none.
    pub(crate) async fn load(self, control: &Control, slot: &str) -> Result<i64, ControlError> {
        let mut times = format!("SELECT substring(description, '[0-9]{{1,18}}$')::int8 {}", self.large_objects(slot));
        if can_use_notes(control.client(), &["SELECT"]).await? {
            times +=
                &format!(" UNION ALL SELECT time_ms FROM {NOTES_TABLE} WHERE name = {}", literal(&self.name(slot)));
        }
        let query = format!("SELECT coalesce(max(time_ms), 0) FROM ({times}) notes (time_ms)");
        Ok(control.client().query_one(&query, &[]).await?.try_get(0)?)
    }

    /// A failure does not stop publishing, because a note only adds to the other evidence.
    pub(crate) async fn store(self, control: &Control, slot: &str, time_ms: i64) {
        let storing = async {
            let statement = match can_use_notes(control.client(), &["SELECT", "INSERT", "UPDATE"]).await? {
                true => self.upsert(slot, time_ms),
                false => self.comment(slot, time_ms),
            };
            Ok::<_, ControlError>(control.client().batch_execute(&statement).await?)
        };
        if let Err(error) = storing.await {
            let reason = pillion_trace_context::causes::text(&error);
            tracing::warn!(reason, "a note for later recoveries was not stored in the database");
        }
    }

    fn upsert(self, slot: &str, time_ms: i64) -> String {
        format!(
            "INSERT INTO {NOTES_TABLE} (name, time_ms) VALUES ({}, {time_ms})
             ON CONFLICT (name) DO UPDATE SET time_ms = excluded.time_ms",
            literal(&self.name(slot))
        )
    }

    /// Without the grant, `pg_dump` would fail for the database's owner.
    fn comment(self, slot: &str, time_ms: i64) -> String {
        do_block(&format!(
            "DECLARE
                note oid := coalesce((SELECT min(objoid) {} AND pg_has_role(lomowner, 'USAGE')), lo_create(0));
            BEGIN
                EXECUTE format('COMMENT ON LARGE OBJECT %s IS %L', note, {});
                EXECUTE format('GRANT SELECT ON LARGE OBJECT %s TO PUBLIC', note);
            END",
            self.large_objects(slot),
            literal(&format!("{} at {time_ms}", self.name(slot)))
        ))
    }

    fn large_objects(self, slot: &str) -> String {
        format!(
            "FROM pg_description JOIN pg_largeobject_metadata m ON m.oid = objoid
             WHERE classoid = 'pg_largeobject'::regclass AND starts_with(description, {})",
            literal(&format!("{} at ", self.name(slot)))
        )
    }

    pub(crate) fn name(self, slot: &str) -> String {
        let kind = match self {
            Self::Claim => "claim v1 to",
            Self::EventsWithoutRows => "events without rows v1 in",
        };
        format!("pillion: {kind} slot {slot}")
    }
}
