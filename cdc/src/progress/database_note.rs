//! Facts about an outbox that must outlast the broker, and are therefore stored in its database.
//!
//! Each is the comment of an empty large object, which any role can create, and which standbys, dumps and upgrades keep.

use crate::postgres::quoting::{do_block, literal};
use crate::postgres::{Control, ControlError};

/// The kinds of note. Each holds a time in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DatabaseNote {
    /// A broker took the outbox over by a recovery or a restore. A broker whose horizon is earlier is a stale copy, which a
    /// lost slot would not show.
    Claim,
    /// An event had no row. A restore of an earlier backup, which has no copy of the slot, may lack such events.
    EventsWithoutRows,
}

impl DatabaseNote {
    /// The note's time, or 0 if there is none.
    pub(crate) async fn load(self, control: &Control, slot: &str) -> Result<i64, ControlError> {
        let query =
            format!("SELECT coalesce(max(substring(description, '[0-9]{{1,18}}$')::int8), 0) {}", self.rows(slot));
        Ok(control.client().query_one(&query, &[]).await?.try_get(0)?)
    }

    /// A failure does not stop publishing, because a note only adds to the other evidence.
    pub(crate) async fn store(self, control: &Control, slot: &str, time_ms: i64) {
        // Without the grant, `pg_dump` would fail for the database's owner.
        let block = do_block(&format!(
            "DECLARE
                note oid := coalesce((SELECT min(objoid) {} AND pg_has_role(lomowner, 'USAGE')), lo_create(0));
            BEGIN
                EXECUTE format('COMMENT ON LARGE OBJECT %s IS %L', note, {} || {time_ms});
                EXECUTE format('GRANT SELECT ON LARGE OBJECT %s TO PUBLIC', note);
            END",
            self.rows(slot),
            self.prefix(slot)
        ));
        if let Err(error) = control.client().batch_execute(&block).await {
            let reason = pillion_trace_context::causes::text(&error);
            tracing::warn!(reason, "a note for later recoveries was not stored in the database");
        }
    }

    fn rows(self, slot: &str) -> String {
        format!(
            "FROM pg_description JOIN pg_largeobject_metadata m ON m.oid = objoid
             WHERE classoid = 'pg_largeobject'::regclass AND starts_with(description, {})",
            self.prefix(slot)
        )
    }

    fn prefix(self, slot: &str) -> String {
        let kind = match self {
            Self::Claim => "claim v1 to",
            Self::EventsWithoutRows => "events without rows v1 in",
        };
        literal(&format!("pillion: {kind} slot {slot} at "))
    }
}
