//! The undone events that need a person: those that a restore holds, and those that were handled before their loss was known.

use serde::{Deserialize, Serialize};

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::Result;
use super::schema::UNDONE_TABLE;
use crate::postgres::quoting::literal;

const EXAMPLES_MAX: u32 = 5;

/// The rows of one state in the table of undone events.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UndoneEvents {
    /// Their number.
    pub count: u64,
    /// The ids of the first ones. They are users' data, and are shortened.
    pub examples: Vec<String>,
    /// The argument of `pillion dismiss`. It changes with the events, so that nobody dismisses one unseen.
    pub dismissal_id: String,
    /// The table that lists them.
    pub table: String,
}

/// SQL for the [`UndoneEvents`] in this state as JSON, which is NULL if there are none.
pub(super) fn summary(database: &Database<'_>, state: &str) -> String {
    let rows = format!("{} WHERE state = '{state}'", database.name(UNDONE_TABLE));
    format!(
        "(SELECT json_build_object('count', count(*), 'dismissalId', {dismissal_id}, 'table', {table},
            'examples', ARRAY(SELECT left(coalesce(event ->> 'id', concat(event ->> 'topic', '@', event ->> 'record_offset')), 100)
                FROM {rows} ORDER BY stored_at, event -> 'record_offset' LIMIT {EXAMPLES_MAX}))
          FROM {rows} HAVING count(*) > 0)",
        dismissal_id = dismissal_id(database),
        table = literal(&format!("{}{UNDONE_TABLE}", database.config.table)),
    )
}

/// An aggregate over the table's rows.
fn dismissal_id(database: &Database<'_>) -> String {
    format!(
        "'undone-' || left(encode(sha256(convert_to({} || sum(hashtext(hash::text)), 'UTF8')), 'hex'), 8)",
        literal(&database.config.name)
    )
}

/// Forgets the undone events that their sender has published again. A held one has been delivered again, and a handled one was
/// skipped as a repeat, so each has its effect once.
pub(super) async fn forget_repeated(database: &Database<'_>) -> Result<()> {
    let [undone, ids] = [UNDONE_TABLE, "_ids"].map(|suffix| database.name(suffix));
    let statement = format!(
        "DELETE FROM {undone} u USING {ids} i WHERE u.state <> 'applied' AND i.hash = u.hash AND i.stored_at > u.stored_at"
    );
    database.value(&statement).await
}

/// Gives the held events to the workers, in their former order, and returns their number.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn release_held(config: &SubscriptionConfig) -> Result<u64> {
    let database = Database::open(config).await?;
    // An event whose id is remembered has been delivered again. Its type may have been given up meanwhile.
    let statements = database.sql(
        "UPDATE {table_owner} SET token = token; SELECT {table_lock}(), pg_notify({channel}, '');
         UPDATE {table_workers} SET is_sorted = false;
         WITH held AS (DELETE FROM {table_undone} WHERE state = 'held' RETURNING hash, event, stored_at),
         remembered AS (INSERT INTO {table_ids} (hash) SELECT hash FROM held ON CONFLICT DO NOTHING RETURNING hash),
         released AS (INSERT INTO {table} ({event_columns})
            SELECT {event_columns} FROM held JOIN remembered USING (hash), jsonb_populate_record(NULL::{table}, event) e
            ORDER BY stored_at, e.seq RETURNING 1)
         SELECT count(*) FROM released",
    );
    database.bulk_value(&statements).await
}

/// Deletes the held events, and returns their number. One that its sender publishes again is still delivered.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn discard_held(config: &SubscriptionConfig) -> Result<u64> {
    let database = Database::open(config).await?;
    forget_repeated(&database).await?;
    let undone = database.name(UNDONE_TABLE);
    let statement =
        format!("WITH held AS (DELETE FROM {undone} WHERE state = 'held' RETURNING 1) SELECT count(*) FROM held");
    database.bulk_value(&statement).await
}

/// Ends the report of the undone events that were handled. Returns false if they have another id by now.
///
/// # Errors
/// If the database or its tables cannot be used.
pub async fn dismiss_handled(config: &SubscriptionConfig, id: &str) -> Result<bool> {
    let database = Database::open(config).await?;
    let rows = format!("{} WHERE state = 'handled'", database.name(UNDONE_TABLE));
    let statement = format!(
        "WITH dismissed AS (DELETE FROM {rows} AND {} = (SELECT {} FROM {rows}) RETURNING 1)
         SELECT to_json(count(*) > 0) FROM dismissed",
        literal(id),
        dismissal_id(&database)
    );
    database.value(&statement).await
}
