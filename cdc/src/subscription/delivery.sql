-- The functions that only pillion calls. Whoever adds events holds the owner's row and then the advisory lock.

-- Takes the advisory lock, and returns the next number. Logical replication copies the rows without their sequence, so
-- that is first moved past the numbers in use.
CREATE OR REPLACE FUNCTION {table_lock}() RETURNS bigint
LANGUAGE plpgsql AS $pillion$
DECLARE
    locked CONSTANT text := {lock};
    issued CONSTANT bigint := coalesce(pg_sequence_last_value({sequence}), 0);
    used CONSTANT bigint := greatest((SELECT seq FROM {table} WHERE seq > issued ORDER BY seq DESC LIMIT 1), (SELECT highest_seq FROM {table_owner}));
BEGIN
    RETURN CASE WHEN used > issued THEN setval({sequence}, used) ELSE issued END + 1;
END
$pillion$;

-- Inserts the events of a batch that have a number in `seqs`. Those of the `withheld` types get a retry time that never
-- comes. Only the first of each key can become ready, and it does not if it can be attached to a waiting event.
CREATE OR REPLACE FUNCTION {table_insert}(seqs bigint[], withheld text[], lowest bigint, {batch_parameters})
RETURNS void LANGUAGE plpgsql AS $pillion$
BEGIN
    -- In a backlog, most keys have a waiting event. A function call for each of them would cost more than the insert.
    WITH firsts AS MATERIALIZED (
        SELECT before_seq AS seq, {previous} AS previous FROM (
            SELECT lane, lowest, min(seq) FROM (SELECT unnest(seqs), unnest(lanes)) e (seq, lane)
            WHERE seq IS NOT NULL AND lane IS NOT NULL GROUP BY lane
        ) keys (of_lane, from_seq, before_seq)
    ), ready AS MATERIALIZED (
        SELECT * FROM firsts WHERE previous IS NULL OR previous NOT IN (SELECT {table_attach}(ARRAY(SELECT previous FROM firsts)))
    )
    INSERT INTO {table} (seq, {event_columns}, retry_at, ready_at, earlier_from) OVERRIDING SYSTEM VALUE
    SELECT seq, id, type, key, payload, encoding, headers::jsonb, tracingspancontext, topic, partition, record_offset, record_time, lane,
        CASE WHEN {type_name} = ANY (withheld) THEN {never} END,
        CASE WHEN lane IS NULL OR seq IN (SELECT seq FROM ready) THEN clock_timestamp() END,
        CASE WHEN seq IN (SELECT seq FROM ready WHERE previous IS NOT NULL) THEN lowest END
    FROM {batch} WHERE seq IS NOT NULL;
    IF FOUND THEN
        PERFORM pg_notify({channel}, '');
    END IF;
END
$pillion$;

-- Stores a batch with its positions. Returns the indexes of the records whose events were delivered before or are earlier
-- in the batch, or null if the token has changed. The setting `pillion.history_retention` has the age at which histories expire.
CREATE OR REPLACE FUNCTION {table_deliver}(old_token bigint, new_token bigint, positions jsonb, {batch_parameters})
RETURNS bigint[] LANGUAGE plpgsql SET lock_timeout = '10s' {index_plans} AS $pillion$
DECLARE
    revision CONSTANT integer := {revision};
    moved {table_offsets};
    stored_lowest bigint;
    lowest bigint;
    next_seq bigint;
    duplicates bigint[] := ARRAY[]::bigint[];
    seqs bigint[];
    wanted text[];
    withheld text[];
BEGIN
    -- A crash loses the events together with their offsets, and a handler's commit flushes both.
    PERFORM set_config('synchronous_commit', 'off', true);
    UPDATE {table_owner} SET token = new_token WHERE token = old_token RETURNING lowest_seq INTO stored_lowest;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    FOR moved IN SELECT * FROM jsonb_populate_recordset(NULL::{table_offsets}, positions) LOOP
        INSERT INTO {table_checkpoints} (topic, partition, hour, next_offset, last_offset, last_hash)
        SELECT topic, partition, CASE WHEN last_hash IS NULL THEN '-infinity' ELSE date_trunc('hour', now()) END,
            next_offset, last_offset, last_hash
        FROM {table_offsets} WHERE topic = moved.topic AND partition = moved.partition AND last_offset < moved.last_offset
        ON CONFLICT DO NOTHING;
        UPDATE {table_offsets}
        SET next_offset = moved.next_offset, last_offset = moved.last_offset, last_hash = moved.last_hash
        WHERE topic = moved.topic AND partition = moved.partition;
    END LOOP;

    next_seq := {table_lock}();
    -- Duplicates are rare, and ON CONFLICT searches the index twice.
    BEGIN
        INSERT INTO {table_ids} (hash, lowest_seq, record_place)
        SELECT e.hash, next_seq, {record_place} FROM (SELECT unnest(hashes), unnest(partitions), unnest(offsets)) e (hash, partition, record_offset);
    EXCEPTION WHEN unique_violation THEN
        -- A record that is only read again is no repeat. Without a stored place, only a later record is known to be another one.
        INSERT INTO {table_history} AS h ({history_columns}, is_repeat, is_outcome_lost)
        SELECT DISTINCT ON (1, 2, 3, 4) {history_values}, is_repeat, is_outcome_lost FROM {batch}
        LEFT JOIN LATERAL (SELECT record_place, stored_at FROM {table_ids} WHERE hash = hashes[e.n] OFFSET 0) i ON true, LATERAL (
            SELECT coalesce(i.record_place <> {record_place}, e.record_time > i.stored_at OR e.n > array_position(hashes, hashes[e.n]), false),
                (i.stored_at < now() - nullif(current_setting('pillion.history_retention', true), '')::interval) IS TRUE
        ) facts (is_repeat, is_outcome_lost) WHERE is_repeat OR is_outcome_lost
        ON CONFLICT ({history_key}) DO UPDATE SET record_time = excluded.record_time,
            is_repeat = h.is_repeat OR excluded.is_repeat, is_outcome_lost = h.is_outcome_lost OR excluded.is_outcome_lost;

        WITH remembered AS (
            INSERT INTO {table_ids} (hash, lowest_seq, record_place)
            SELECT DISTINCT ON (1) hashes[e.n], next_seq, {record_place} FROM {batch} ORDER BY 1, e.n
            ON CONFLICT (hash) DO UPDATE SET stored_at = now() RETURNING hash, xmax <> 0 AS was_known
        )
        SELECT ARRAY(SELECT generate_series(1, cardinality(hashes))
            EXCEPT SELECT array_position(hashes, hash) FROM remembered WHERE NOT was_known) INTO duplicates;

        -- A remembered event without other traces counts as handled, so they are renewed with its id. Whoever has locked
        -- one of them is renewing it too. A row that only marks a repeat is not renewed, because an event can have any number.
        WITH repeated AS MATERIALIZED (
            SELECT DISTINCT {fingerprint} AS fingerprint, {variant} AS variant, coalesce(e.lane, 0) AS lane
            FROM {batch} WHERE e.n = ANY (duplicates)
        ), renewed AS (
            UPDATE {table_skipped} SET skipped_at = {skip_time}, stored_at = now() WHERE ctid = ANY (ARRAY(
                SELECT s.ctid FROM repeated r, LATERAL (SELECT ctid FROM {table_skipped}
                    WHERE fingerprint = r.fingerprint AND variant IN (r.variant, r.lane) FOR UPDATE SKIP LOCKED) s))
        )
        UPDATE {table_history} SET stored_at = now() WHERE ctid = ANY (ARRAY(
            SELECT h.ctid FROM repeated r, LATERAL (SELECT ctid FROM {table_history}
                WHERE fingerprint = r.fingerprint AND variant = r.variant AND stored_at < now() AND {has_past} FOR UPDATE SKIP LOCKED) h));
    END;
    SELECT ARRAY(SELECT CASE WHEN n <> ALL (duplicates) THEN nextval({sequence}) END FROM generate_series(1, cardinality(hashes)) n),
        coalesce((SELECT seq FROM {table} WHERE seq >= stored_lowest ORDER BY seq LIMIT 1), next_seq),
        array_agg(name), array_agg(name) FILTER (WHERE catching_up_since IS NOT NULL)
    INTO seqs, lowest, wanted, withheld FROM {table_types} WHERE name = ANY (types || topic_names) AND requested_at IS NOT NULL AND NOT is_given_up;

    -- Most deliveries have only wanted types, and need not store the bounds of the numbers again.
    IF (types <@ wanted) IS NOT TRUE OR lowest > stored_lowest + 100 THEN
        UPDATE {table_owner} SET lowest_seq = lowest, highest_seq = pg_sequence_last_value({sequence});
        wanted := {table_wanted}();
        PERFORM {skip} FROM {batch} WHERE e.seq IS NOT NULL AND {type_name} <> ALL (wanted);
        seqs := ARRAY(SELECT CASE WHEN ({type_name} <> ALL (wanted)) IS NOT TRUE THEN e.seq END FROM {batch});
    END IF;
    PERFORM {table_insert}(seqs, withheld, lowest, {batch_arguments});
    RETURN duplicates;
END
$pillion$;

-- Stores the events of a batch that are set aside for a catch-up, under their old numbers. It leaves out the keys of which a
-- handler has a later event. Returns the numbers of stored events and of such keys, or null if the token has changed.
CREATE OR REPLACE FUNCTION {table_catch_up}(old_token bigint, new_token bigint, {batch_parameters})
RETURNS bigint[] LANGUAGE plpgsql SET lock_timeout = '10s' {index_plans} AS $pillion$
DECLARE
    added record;
    busy_lanes bigint[] := ARRAY[]::bigint[];
    seqs bigint[];
    lowest bigint;
BEGIN
    UPDATE {table_owner} SET token = new_token WHERE token = old_token;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    PERFORM set_config('synchronous_commit', 'off', true), {table_lock}();

    -- Each key's next event now has to wait. A busy key is free only briefly after each commit, so this waits for one lock.
    -- Each key has its own block, because a row whose lock is rolled back counts as failing.
    SET LOCAL lock_timeout = '200ms';
    FOR added IN SELECT e.lane, min(s.seq) AS seq FROM {batch} JOIN {table_skipped} s ON {is_awaited} GROUP BY e.lane LOOP
        BEGIN
            UPDATE {table} SET ready_at = NULL, earlier_from = NULL
            WHERE seq = (SELECT seq FROM {table} WHERE lane = added.lane AND +seq > added.seq ORDER BY +seq LIMIT 1 FOR UPDATE);
            CONTINUE WHEN NOT FOUND;
            UPDATE {table} SET earlier_from = added.seq WHERE earlier_from > added.seq AND +lane = added.lane;
        EXCEPTION WHEN lock_not_available THEN
            busy_lanes := busy_lanes || added.lane;
            SET LOCAL lock_timeout = '1ms';
        END;
    END LOOP;
    SET LOCAL lock_timeout = '10s';

    WITH matched AS (
        DELETE FROM {table_skipped} s USING {batch} WHERE {is_awaited} AND (e.lane = ANY (busy_lanes)) IS NOT TRUE
        RETURNING e.n, s.seq, s.name
    ), counted AS (
        UPDATE {table_types} t SET skipped = t.skipped - f.events
        FROM (SELECT name, count(*) AS events FROM matched GROUP BY name) f WHERE t.name = f.name
    )
    SELECT array_agg(matched.seq ORDER BY n) INTO seqs FROM generate_series(1, cardinality(hashes)) n LEFT JOIN matched USING (n);
    UPDATE {table_owner} SET lowest_seq = least(lowest_seq, (SELECT min(seq) FROM unnest(seqs) seq)) RETURNING lowest_seq INTO lowest;
    PERFORM {table_insert}(seqs, NULL, lowest, {batch_arguments});
    RETURN ARRAY[cardinality(array_remove(seqs, NULL)), cardinality(busy_lanes)];
END
$pillion$;

-- Does a bounded part of the queue's upkeep, without waiting for a handler. Returns whether much is left.
CREATE OR REPLACE FUNCTION {table_tidy}() RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '10s' {index_plans} AS $pillion$
DECLARE
    chunk CONSTANT integer := 2000;
    sorted CONSTANT integer := (SELECT {table_sort}(5 * chunk, NULL) FROM {table_workers} WHERE NOT is_sorted);
    failed CONSTANT bigint := {table_fail_rollbacks}({table_ready_types}());
    changed integer;
    event record;
    previous bigint;
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true);

    -- The events that have waited for a catch-up are released.
    UPDATE {table} SET retry_at = NULL, ready_at = CASE WHEN ready_at IS NOT NULL THEN clock_timestamp() END WHERE seq = ANY (ARRAY(
        SELECT e.seq FROM {table} e WHERE e.retry_at = {never} AND {type_name} <> ALL ({catching_up}) LIMIT chunk FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS changed = ROW_COUNT;

    -- An event that arrived while its key was in use costs each take a search, until it is known to be first or is attached.
    FOR event IN SELECT seq, lane, earlier_from FROM {table} WHERE earlier_from IS NOT NULL ORDER BY earlier_from LIMIT chunk FOR UPDATE SKIP LOCKED LOOP
        previous := {table_previous}(event.lane, event.earlier_from, event.seq);
        CONTINUE WHEN previous IS NOT NULL AND NOT EXISTS (SELECT FROM {table_attach}(ARRAY[previous]));
        UPDATE {table} SET earlier_from = NULL, ready_at = CASE WHEN previous IS NULL THEN ready_at END WHERE seq = event.seq;
        changed := changed + 1;
    END LOOP;

    -- A take may have skipped one of the locked rows.
    PERFORM pg_notify({channel}, '') WHERE changed > 0;
    RETURN greatest(changed, sorted, failed) >= chunk / 4;
END
$pillion$;
