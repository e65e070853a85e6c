//! The time at which a broker last took an outbox over by a recovery or a restore. A broker whose horizon is earlier is a
//! stale copy, which a lost slot would not show.
//!
//! It is the comment of an empty large object, which any role can create, and which standbys, dumps and upgrades keep.

use crate::postgres::quoting::{do_block, literal};
use crate::postgres::{Control, ControlError};

/// In milliseconds since 1970, or 0.
pub(crate) async fn load(control: &Control, slot: &str) -> Result<i64, ControlError> {
    let query = format!("SELECT coalesce(max(substring(description, '[0-9]{{1,18}}$')::int8), 0) {}", claims(slot));
    Ok(control.client().query_one(&query, &[]).await?.try_get(0)?)
}

/// A failure does not stop publishing, because the slot still exposes a stale copy while it exists.
pub(crate) async fn store(control: &Control, slot: &str, time_ms: i64) {
    let block = do_block(&format!(
        "BEGIN EXECUTE format('COMMENT ON LARGE OBJECT %s IS %L',
            coalesce((SELECT min(objoid) {} AND pg_has_role(lomowner, 'USAGE')), lo_create(0)), {} || {time_ms}); END",
        claims(slot),
        prefix(slot)
    ));
    if let Err(error) = control.client().batch_execute(&block).await {
        tracing::warn!(reason = pillion_trace_context::causes::text(&error), "the claim to the outbox was not stored");
    }
}

fn claims(slot: &str) -> String {
    format!(
        "FROM pg_description JOIN pg_largeobject_metadata m ON m.oid = objoid
         WHERE classoid = 'pg_largeobject'::regclass AND starts_with(description, {})",
        prefix(slot)
    )
}

fn prefix(slot: &str) -> String {
    literal(&format!("pillion: claim v1 to slot {slot} at "))
}
