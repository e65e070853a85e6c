//! The statements of a redelivery. They act on the copied records in the temporary table of `staging`.

use super::database::Database;
use super::history;
use super::redelivery::Choice;
use super::schema::{EVENT_COLUMNS, SEQUENCE, TYPE_NAME};
use super::staging::{self, CONTENT, TABLE};
use crate::postgres::quoting::{do_block, literal, text_array};

/// The most types that a plan counts separately.
const LISTED_TYPES_MAX: u32 = 1000;

/// A query for the given-up types of which a choice has all ignored events. The redelivery takes those types up again.
pub(super) fn revived_types(database: &Database<'_>, choice: &Choice) -> String {
    let Choice { ids, keys, topics, since_ms, until_ms, .. } = choice;
    let is_narrowed = [ids, keys, topics].iter().any(|list| !list.is_empty()) || since_ms.or(*until_ms).is_some();
    let names = text_array(if choice.is_ignored && !is_narrowed { &choice.types[..] } else { &[] });
    format!(
        "SELECT name FROM {} WHERE is_given_up AND requested_at IS NOT NULL AND name = ANY ({names})",
        database.name("_types")
    )
}

/// Takes the revived types up again. Their events that were ignored after the count are added too, so that none is left out.
pub(super) fn revive_types(database: &Database<'_>, choice: &Choice) -> String {
    let (types, revived) = (database.name("_types"), revived_types(database, choice));
    format!(
        "UPDATE {TABLE} e SET is_newer = false WHERE is_newer AND {TYPE_NAME} IN ({revived});
         UPDATE {types} SET is_given_up = false WHERE name IN ({revived})"
    )
}

/// Marks the records that were set aside, ignored or discarded.
pub(super) fn mark_skipped(database: &Database<'_>) -> String {
    let skipped = database.sql("{table_skipped} s LEFT JOIN {table_types} USING (name)");
    let (is_skipped, is_set_aside) = (staging::is_skipped(database), database.sql("{is_set_aside}"));
    format!(
        "UPDATE {TABLE} c SET history = CASE WHEN s.is_discarded THEN 'discarded' WHEN {is_set_aside} THEN 'set-aside' ELSE 'ignored' END
         FROM {skipped} WHERE c.history IS NULL AND {is_skipped}"
    )
}

/// As [`mark_skipped`], and marks the records whose type is unwanted. If only ignored or discarded events are chosen, it
/// deletes the others.
pub(super) fn mark_histories(database: &Database<'_>, choice: &Choice) -> String {
    let mark_skipped = mark_skipped(database);
    let wanted = database.name("_wanted");
    let Choice { is_ignored, is_discarded, .. } = choice;
    format!(
        "{mark_skipped};
         DELETE FROM {TABLE} WHERE ({is_ignored} OR {is_discarded})
            AND (history = 'ignored' AND {is_ignored} OR history = 'discarded' AND {is_discarded}) IS NOT TRUE;
         UPDATE {TABLE} e SET history = 'without-handler' WHERE history IS DISTINCT FROM 'set-aside' AND history IS DISTINCT FROM 'waiting'
            AND {TYPE_NAME} <> ALL ((SELECT {wanted}())::text[]) AND {TYPE_NAME} NOT IN ({})",
        revived_types(database, choice)
    )
}

/// Deletes the records that another command has acted on since they were counted: those that it has redelivered, and
/// those that it has discarded while they were waiting. A record that a catch-up has delivered counts as waiting.
pub(super) fn delete_outdated(database: &Database<'_>) -> String {
    let (is_skipped, is_set_aside) = (staging::is_skipped(database), database.sql("{is_set_aside}"));
    let skipped = format!(
        "SELECT FROM {} WHERE {is_skipped}",
        database.sql("{table_skipped} s LEFT JOIN {table_types} USING (name)")
    );
    format!(
        "DELETE FROM {TABLE} c WHERE history IN ('ignored', 'discarded') AND NOT EXISTS ({skipped});
         UPDATE {TABLE} c SET history = 'waiting' WHERE history = 'set-aside' AND NOT EXISTS ({skipped});
         DELETE FROM {TABLE} c WHERE (is_newer OR history = 'waiting')
            AND EXISTS ({skipped} AND (s.is_discarded OR {is_set_aside} IS NOT TRUE))"
    )
}

/// Whether a chosen key has a part of a catch-up in the table. New numbers would put that part after the rest.
pub(super) fn meets_catch_up(database: &Database<'_>) -> String {
    database.sql(&format!(
        "SELECT to_json(cardinality({{catching_up}}) > 0 AND EXISTS (SELECT FROM {{table}} e WHERE lane IN (SELECT lane FROM {TABLE})
            AND {TYPE_NAME} = ANY ({{catching_up}}) AND retry_at IS DISTINCT FROM {{never}}))"
    ))
}

/// Gives this history to the records whose events are waiting.
pub(super) fn mark_waiting(database: &Database<'_>, history: &str) -> String {
    let (table, has_chosen_key) = (database.name(""), staging::has_chosen_key());
    format!(
        "UPDATE {TABLE} SET history = '{history}' WHERE content IN (SELECT {CONTENT} FROM {table} e WHERE {has_chosen_key})"
    )
}

/// Notes that the remaining records without another history were handled, in case their sender turns out to have lost them.
pub(super) fn note_handled(database: &Database<'_>) -> String {
    format!(
        "UPDATE {} i SET was_handled = true FROM {TABLE} c
         WHERE i.hash = c.hash AND i.was_handled IS NULL AND coalesce(c.history, 'waiting') = 'waiting'",
        database.name("_ids")
    )
}

/// Returns the counts for each type, and those of the `ids` that no record has.
pub(super) fn counting(database: &Database<'_>, ids: &[String]) -> String {
    let has_been_handled = history::has_been_handled(database);
    let ids = literal(&serde_json::json!(ids).to_string());
    format!(
        "WITH events AS MATERIALIZED (
            SELECT left(coalesce(nullif(c.type, ''), c.topic), 255) AS name, history, is_added,
                CASE WHEN is_added THEN {has_been_handled} ELSE false END AS was_handled
            FROM {TABLE} c, LATERAL (SELECT coalesce(history, '') NOT IN ('waiting', 'set-aside', 'without-handler')) a (is_added)),
         listed AS (SELECT name FROM events GROUP BY name ORDER BY count(*) DESC, name LIMIT {LISTED_TYPES_MAX})
         SELECT json_build_array(
            ARRAY(SELECT json_build_object('name', coalesce(listed.name, ''),
                    'events', count(*) FILTER (WHERE is_added),
                    'handledBefore', count(*) FILTER (WHERE was_handled),
                    'discarded', count(*) FILTER (WHERE history = 'discarded'),
                    'unknown', count(*) FILTER (WHERE was_handled IS NULL),
                    'waiting', count(*) FILTER (WHERE history IN ('waiting', 'set-aside')),
                    'withoutHandler', count(*) FILTER (WHERE history = 'without-handler'))
                FROM events LEFT JOIN listed USING (name) GROUP BY listed.name ORDER BY listed.name),
            ARRAY(SELECT json_array_elements_text({ids}) EXCEPT SELECT id FROM {TABLE}))"
    )
}

/// Waits briefly for the running handlers of the records' keys, and keeps further ones from starting. The oldest events
/// are locked first, as by a take, which would otherwise deadlock with this.
/// The setting `pillion.held_keys` gets a JSON array with some of the keys whose handlers did not finish.
pub(super) fn lock_waiting(database: &Database<'_>) -> String {
    let rows =
        format!("seq, left(key, 200) AS key FROM {} WHERE lane IN (SELECT lane FROM {TABLE})", database.name(""));
    do_block(&format!(
        "BEGIN
            PERFORM set_config('lock_timeout', '5s', true), set_config('pillion.held_keys', '[]', true);
            PERFORM {rows} ORDER BY seq FOR UPDATE;
         EXCEPTION WHEN lock_not_available THEN
            PERFORM set_config('pillion.held_keys', to_json(ARRAY(SELECT DISTINCT key FROM (
                SELECT {rows} EXCEPT SELECT * FROM (SELECT {rows} ORDER BY seq FOR UPDATE SKIP LOCKED) free) held
                WHERE key IS NOT NULL LIMIT 100))::text, true);
         END"
    ))
}

/// Deletes the records that were not counted and have been handled since, unless a counted one of their key precedes them.
pub(super) fn delete_needless() -> String {
    let is_counted = "NOT is_newer AND coalesce(history, '') NOT IN ('waiting', 'set-aside')";
    format!(
        "DELETE FROM {TABLE} c WHERE NOT ({is_counted}) AND history IS DISTINCT FROM 'set-aside' AND NOT EXISTS (
            SELECT FROM (SELECT lane, partition, min(record_offset) AS first FROM {TABLE} WHERE {is_counted} GROUP BY 1, 2) k
            WHERE k.lane = c.lane AND k.partition = c.partition AND k.first < c.record_offset)"
    )
}

/// Adds the records in the order of their topics.
///
/// A waiting event that follows one of them in its key gets a new number too, unless a handler has it. All new numbers
/// are above those of the events that are being handled, so no key is handled twice at once. Timestamps may fall within
/// a partition, so the partitions are merged by the highest timestamp so far.
///
/// A chosen event that is set aside counts as waiting, unless the choice may omit later ones of its type and key.
/// Each key's first new row is ready, and checks for earlier events if its key had any.
pub(super) fn insertion(database: &Database<'_>, choice: &Choice) -> String {
    let [table, skipped] = ["", "_skipped"].map(|suffix| database.name(suffix));
    let has_later_events = choice.ids.is_empty() && choice.until_ms.is_none() && choice.record.is_none();
    let is_skipped = staging::is_skipped(database);
    let sequence = literal(&database.name(SEQUENCE));
    let place = "lane, topic, partition, record_offset, record_time";
    format!(
        "WITH set_aside AS MATERIALIZED (
            SELECT s.fingerprint, s.variant, s.seq, {place} FROM {TABLE} c JOIN {skipped} s ON {is_skipped}
            WHERE c.history = 'set-aside' AND {has_later_events}
         ), events AS (
            SELECT hash, NULL::bigint AS seq, {place} FROM {TABLE} WHERE history IS DISTINCT FROM 'set-aside'
            UNION ALL SELECT NULL, seq, {place} FROM set_aside
            UNION ALL SELECT NULL, seq, {place} FROM {table} WHERE lane IN (SELECT lane FROM {TABLE})
         ), ranked AS (
            SELECT hash, seq, lane, row_number() OVER (ORDER BY merge_time NULLS FIRST, topic, partition, record_offset) AS rank
            FROM (SELECT *, max(record_time) OVER (PARTITION BY topic, partition ORDER BY record_offset) AS merge_time FROM events) e
         ), placed AS (
            SELECT hash, seq, lane, min(rank) FILTER (WHERE seq IS NULL) OVER (PARTITION BY lane) AS first_added,
                count(seq) OVER (PARTITION BY lane) > 0 AS had_events,
                CASE WHEN seq IS NULL THEN rank ELSE max(rank) FILTER (WHERE seq IS NOT NULL) OVER (PARTITION BY lane ORDER BY seq) END AS place
            FROM ranked
         ), numbered AS MATERIALIZED (
            SELECT hash, seq, nextval({sequence}) AS new_seq, had_events, lane IS NULL OR place = first_added AS is_first
            FROM (SELECT * FROM placed WHERE place >= first_added ORDER BY place, seq) p
         ), renumbered AS (
            UPDATE {skipped} s SET seq = new_seq FROM set_aside a JOIN numbered USING (seq) WHERE (s.fingerprint, s.variant) = (a.fingerprint, a.variant)
         ), overtaken AS (
            DELETE FROM {table} WHERE seq IN (SELECT seq FROM {table} WHERE seq IN (SELECT seq FROM numbered) FOR UPDATE SKIP LOCKED)
            RETURNING *
         )
         INSERT INTO {table} (seq, {EVENT_COLUMNS}, attempts, error, retry_at, predates_history, ready_at, earlier_from) OVERRIDING SYSTEM VALUE
         SELECT new_seq, {EVENT_COLUMNS}, 0, NULL, NULL, NULL, CASE WHEN is_first THEN statement_timestamp() END, CASE WHEN is_first AND had_events THEN 0 END
         FROM numbered JOIN {TABLE} USING (hash)
         UNION ALL SELECT new_seq, {EVENT_COLUMNS}, attempts, error, retry_at, predates_history, NULL, NULL FROM overtaken JOIN numbered USING (seq)
         ORDER BY 1;
         UPDATE {} SET highest_seq = pg_sequence_last_value({sequence});
         DELETE FROM {TABLE} WHERE history = 'set-aside'",
        database.name("_owner")
    )
}
