//! An event's earlier failures, discards and redeliveries, from the table `_history`.
//!
//! A handler that succeeds writes nothing there. `_fail`, `_discard` and `_deliver` write their own rows.

use serde::{Deserialize, Serialize};

use super::database::Database;
use super::staging::TABLE;

/// The past of one event in one subscription. It reaches back as far as the skipped events do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    /// The number of failed attempts.
    pub failures: u64,
    /// The number of redeliveries.
    pub redeliveries: u64,
    /// Whether it had been handled before one of them; `None` if that is unknown.
    pub was_handled: Option<bool>,
}

/// An expression for the [`History`] of the event with this fingerprint and variant, as JSON.
///
/// `is_discarded` is a condition for an event that is discarded now. An earlier release has left no row for its discards,
/// and may have redelivered the event after it was handled.
pub(super) fn json(database: &Database<'_>, fingerprint: &str, variant: &str, is_discarded: &str) -> String {
    let redeliveries = database.sql("{redeliveries}");
    // An event can have any number of rows that only mark a repeat, and an index omits them.
    let has_past = database.sql("{has_past}");
    format!(
        "(SELECT json_build_object('failures', coalesce(sum(h.failures), 0), 'redeliveries', coalesce(sum({redeliveries}), 0),
            'wasHandled', CASE WHEN bool_or(h.was_handled) THEN true WHEN count(h.was_handled) < count(*) THEN NULL
                WHEN bool_or(h.was_discarded) OR ({is_discarded}) IS NOT TRUE THEN false END)
         FROM {} h WHERE h.fingerprint = {fingerprint} AND h.variant = {variant} AND {has_past})",
        database.name("_history")
    )
}

/// As [`json`], for a copied record `c`.
pub(super) fn json_of_copied(database: &Database<'_>, is_discarded: &str) -> String {
    json(database, &fingerprint_of_copied(database), "c.variant", is_discarded)
}

/// A condition that holds if the copied record `c` was delivered so recently that a discard would still be known.
pub(super) fn is_remembered(database: &Database<'_>) -> String {
    format!(
        "(EXISTS (SELECT FROM {} i WHERE i.hash = c.hash AND i.stored_at > now() - make_interval(secs => {}))
            AND NOT EXISTS (SELECT FROM {} h WHERE h.fingerprint = {} AND h.variant = c.variant AND h.is_outcome_lost))",
        database.name("_ids"),
        database.config.history_retention().as_secs_f64(),
        database.name("_history"),
        fingerprint_of_copied(database)
    )
}

/// An expression for whether the copied record `c` has ever been handled, which is null if that is unknown. Its `history`
/// must be marked, and it must not be waiting.
pub(super) fn has_been_handled(database: &Database<'_>) -> String {
    format!(
        "CASE WHEN coalesce(c.history, 'waiting') = 'waiting' THEN nullif({}, false) ELSE ({} ->> 'wasHandled')::boolean END",
        is_remembered(database),
        json_of_copied(database, "c.history = 'discarded'")
    )
}

/// A statement that counts a redelivery of each copied record `c` that meets `condition`.
pub(super) fn note_redeliveries(database: &Database<'_>, condition: &str) -> String {
    note_outcomes(database, condition, "1, NULL")
}

/// A statement for a reset that is about to forget the ids of the copied records `c` that meet `condition`. It counts no
/// redelivery yet, because another reset may skip the records before they are read.
pub(super) fn note_forgotten(database: &Database<'_>, condition: &str) -> String {
    note_outcomes(database, condition, "0, c.hash")
}

/// A statement for a reset after which the copied records deliver their events, even if they were repeats before.
pub(super) fn unmark_repeats(database: &Database<'_>) -> String {
    format!(
        "UPDATE {} h SET is_repeat = false FROM {TABLE} c WHERE h.is_repeat
            AND (h.fingerprint, h.variant, h.partition, h.record_offset) = ({}, c.variant, c.partition, c.record_offset)",
        database.name("_history"),
        fingerprint_of_copied(database)
    )
}

/// A condition that holds if a delivery has skipped the copied record `c` as a repeat.
pub(super) fn is_repeat(database: &Database<'_>) -> String {
    format!(
        "EXISTS (SELECT FROM {} h WHERE h.fingerprint = {} AND h.variant = c.variant
            AND h.partition = c.partition AND h.record_offset = c.record_offset AND h.is_repeat AND h.redeliveries = 0)",
        database.name("_history"),
        fingerprint_of_copied(database)
    )
}

/// Stores whether the events have been handled, before their other traces are replaced. `repetition` has the values of
/// `redeliveries` and `forgotten_hash`.
fn note_outcomes(database: &Database<'_>, condition: &str, repetition: &str) -> String {
    format!(
        "INSERT INTO {} AS h ({}, redeliveries, forgotten_hash, was_handled)
         SELECT {}, c.variant, c.partition, c.record_offset, c.record_time, {repetition}, {} FROM {TABLE} c WHERE {condition}
         ON CONFLICT ({}) DO UPDATE SET redeliveries = {} + excluded.redeliveries, forgotten_hash = excluded.forgotten_hash,
            was_handled = h.was_handled OR excluded.was_handled, is_outcome_lost = false, record_time = excluded.record_time, stored_at = now()",
        database.name("_history"),
        database.sql("{history_columns}"),
        fingerprint_of_copied(database),
        has_been_handled(database),
        database.sql("{history_key}"),
        database.sql("{redeliveries}"),
    )
}

fn fingerprint_of_copied(database: &Database<'_>) -> String {
    database.sql("{table_fingerprint}(c.topic, c.partition, c.record_offset, c.id, c.type)")
}
