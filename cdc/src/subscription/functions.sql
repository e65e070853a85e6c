-- A process that still delivers with an older revision loses its token, and then refuses this one.
DO $pillion$ BEGIN
    IF {installed_revision} BETWEEN 1 AND {revision} - 1 THEN
        UPDATE {table_owner} SET token = ~token;
    END IF;
END $pillion$;

COMMENT ON TABLE {table} IS {comment};
COMMENT ON TABLE {table_failures} IS {comment};
COMMENT ON TABLE {table_owner} IS {comment};
COMMENT ON TABLE {table_offsets} IS {comment};
COMMENT ON TABLE {table_checkpoints} IS {comment};
COMMENT ON TABLE {table_ids} IS {comment};

{types.sql}
-- Deletes and returns events of these types that are first in their key's order. Null means every type. A rollback
-- returns the events to the queue, and leaves only one trace: the transaction's id in xmax. Another worker's event looks
-- the same, but is locked.
-- A queue's statistics are always stale, so the settings keep the plan on the indexes.
CREATE OR REPLACE FUNCTION {table_take_types}(types text[], max_events integer DEFAULT 1) RETURNS SETOF {table}
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $pillion$
DECLARE
    -- The scan reads each row once, in chunks that double, and skips the keys that it has seen.
    chunk bigint := least(max_events, 200) + 30;
    first_seq bigint;
    first_time timestamptz;
    next_seq bigint;
    seen bigint[];
    is_last boolean := true;
    -- The keys' first events. Those in one group may share a batch: 0 if new, 1 after one failure, null if taken before.
    seqs bigint[];
    groups bigint[];
    ready_times timestamptz[];
    ages integer[];
    head record;
    batch bigint[];
    wanted integer;
    locked record;
    contexts text[];
    taken bigint[] := ARRAY[]::bigint[];
    -- An assignment costs less than PERFORM. Each transaction also prepares an expression again when it first reaches it.
    unused text;
BEGIN
    IF current_setting('pillion.has_requested', true) = 'on' THEN
        RAISE 'this transaction has requested event types' USING HINT = 'Commit the request before you take an event.';
    ELSIF max_events IS NULL THEN
        RETURN;
    END IF;
    -- Usually, the first few events are new or being handled, and need no sorting.
    FOR head IN
        SELECT e.ctid, e.seq, e.lane, e.retry_at, e.received_at, e.xmax, e.tracingspancontext,
            types IS NULL OR {type_name} = ANY (types) AS is_wanted
        FROM {table} e ORDER BY e.seq LIMIT chunk
    LOOP
        first_seq := coalesce(first_seq, head.seq);
        first_time := coalesce(first_time, head.received_at);
        is_last := false;
        EXIT WHEN max_events < 1 OR head.retry_at IS NOT NULL OR head.received_at > first_time + interval '1 minute';
        IF head.is_wanted AND head.xmax = '0' AND (head.lane = ANY (seen)) IS NOT TRUE THEN
            RETURN QUERY DELETE FROM {table} e WHERE e.ctid = (
                SELECT l.ctid FROM {table} l WHERE l.ctid = head.ctid AND l.retry_at IS NULL FOR UPDATE SKIP LOCKED) RETURNING e.*;
            IF FOUND THEN
                taken := taken || head.seq;
                contexts := contexts || head.tracingspancontext;
                EXIT WHEN cardinality(taken) = max_events;
            END IF;
        END IF;
        seen := seen || head.lane;
        next_seq := head.seq + 1;
        is_last := cardinality(seen) < chunk AND cardinality(taken) > 0;
    END LOOP;
    seen := array_remove(seen, NULL);
    IF cardinality(taken) = 0 THEN
        seen := NULL;
        next_seq := first_seq;
    END IF;
    <<scan>> WHILE NOT is_last AND cardinality(taken) <> max_events LOOP
        SELECT coalesce(sum(h.events), 0) < chunk, max(h.last_seq) + 1, seen || array_remove(array_agg(h.lane), NULL),
            seqs || array_agg(h.seq) FILTER (WHERE h.is_due),
            groups || array_agg(CASE WHEN h.taken_age IS NOT NULL THEN NULL WHEN h.retry_at IS NULL THEN 0
                WHEN h.attempts <= 1 THEN 1 ELSE -h.seq END) FILTER (WHERE h.is_due),
            ready_times || array_agg(coalesce(h.retry_at + CASE WHEN types IS NULL THEN interval '0' ELSE '1 minute' END, h.received_at))
                FILTER (WHERE h.is_due),
            ages || array_agg(coalesce(h.taken_age, h.written_age)) FILTER (WHERE h.is_due)
        INTO is_last, next_seq, seen, seqs, groups, ready_times, ages
        FROM (
            SELECT min(c.lane) AS lane, min(c.seq) AS seq, max(c.seq) AS last_seq, count(*) AS events,
                min(c.received_at) AS received_at, max(c.retry_at) AS retry_at, max(c.attempts) AS attempts,
                (max(c.retry_at) > statement_timestamp()) IS NOT TRUE AND (types IS NULL
                    OR NOT EXISTS (SELECT FROM {table} earlier WHERE earlier.lane = c.lane AND earlier.seq < min(c.seq))) AS is_due,
                min(age(c.xmin)) AS written_age,
                min(age(c.xmax)) FILTER (WHERE c.xmax <> '0' AND c.xmax <> c.xmin) AS taken_age
            FROM (
                SELECT e.seq, e.lane, e.received_at, e.retry_at, e.attempts, e.xmin, e.xmax FROM {table} e
                WHERE e.seq >= next_seq AND (types IS NULL OR {type_name} = ANY (types))
                    AND (e.lane IS NULL OR e.lane NOT IN (SELECT unnest(seen)))
                ORDER BY e.seq LIMIT chunk
            ) c GROUP BY c.lane, CASE WHEN c.lane IS NULL THEN c.seq END
        ) h;
        chunk := chunk * 2;
        -- The search for a new event is skipped if there is none, and while this session's retries succeed, as after an outage.
        CONTINUE WHEN seqs IS NULL;
        IF NOT is_last AND array_position(groups, 0) IS NULL THEN
            CONTINUE WHEN cardinality(seqs) < 30
                OR (nullif(current_setting('pillion.retried_at', true), '')::numeric > extract(epoch FROM clock_timestamp()) - 1) IS NOT TRUE
                AND EXISTS (SELECT FROM {table} e WHERE e.seq >= next_seq AND e.retry_at IS NULL);
        END IF;
        -- Events run in the order in which they became ready. A rolled-back one loses a minute, and also yields to all that
        -- were waiting when it was taken. Its batch is halved, which separates a bad event from the others.
        -- If the caller names its types, a retry loses a minute too, so that slow failures do not hold up new events.
        FOR head IN
            SELECT h.id, array_agg(h.seq ORDER BY h.ready_at, h.seq) AS seqs, CASE WHEN h.id IS NOT NULL THEN min(h.ready_at)
                WHEN max(h.age) > max(max(h.age)) FILTER (WHERE h.id IS NOT NULL) OVER ()
                THEN min(h.ready_at) + interval '1 minute' END AS turn
            FROM (SELECT unnest(seqs), unnest(groups), unnest(ready_times), unnest(ages)) h (seq, id, ready_at, age)
            WHERE h.id = 0 OR cardinality(taken) = 0
            GROUP BY h.id, CASE WHEN h.id IS NULL THEN h.age END ORDER BY turn, max(h.age) DESC
        LOOP
            batch := CASE WHEN head.id IS NULL THEN head.seqs[1:least((cardinality(head.seqs) + 1) / 2, max_events)] ELSE head.seqs END;
            wanted := max_events - cardinality(taken);
            FOR locked IN
                SELECT l.* FROM unnest(batch) b (seq), LATERAL (
                    SELECT e.seq, e.lane, e.tracingspancontext FROM {table} e
                    WHERE e.seq = b.seq AND (e.retry_at IS NULL OR e.retry_at <= statement_timestamp()) AND e.seq <> ALL (ARRAY(
                        SELECT d.seq FROM {table_failures} d WHERE d.seq > 0 AND d.failed_at > now() - interval '5 minutes'))
                    FOR UPDATE OF e SKIP LOCKED
                ) l LIMIT wanted
            LOOP
                -- An earlier event of the key may have returned since the scan.
                RETURN QUERY DELETE FROM {table} e WHERE e.seq = locked.seq
                    AND NOT EXISTS (SELECT FROM {table} earlier WHERE earlier.lane = locked.lane AND earlier.seq < locked.seq) RETURNING e.*;
                CONTINUE WHEN NOT FOUND;
                taken := taken || locked.seq;
                contexts := contexts || locked.tracingspancontext;
            END LOOP;
            IF cardinality(taken) > 0 AND head.id IS DISTINCT FROM 0 THEN
                PERFORM set_config('pillion.retried_at', extract(epoch FROM clock_timestamp())::text, false);
                EXIT scan;
            ELSIF cardinality(taken) > 0 THEN
                SELECT NULL, NULL, NULL, NULL INTO seqs, groups, ready_times, ages;
            END IF;
            EXIT WHEN cardinality(taken) > 0 OR head.id = 0 AND NOT is_last;
        END LOOP;
    END LOOP;
    IF cardinality(taken) > 0 THEN
        -- The outbox's column default reads this. After events with different contexts, the cause of a write is unknown.
        IF current_setting('pillion.has_taken', true) = 'on' THEN
            contexts := contexts || current_setting('pillion.taken_context', true);
        END IF;
        -- The last setting outlasts the transaction only if that commits.
        unused := set_config('pillion.taken_context', CASE WHEN contexts[1] = ALL (contexts) THEN contexts[1] ELSE '' END, true)
            || set_config('pillion.has_taken', 'on', true) || set_config('pillion.taken', '{table} ' || taken::text, false);
        IF cardinality(taken) > 1 OR current_query() ILIKE ANY (ARRAY['%where%', '%offset%']) THEN
            IF current_query() ~* '_take(_types)?"?\s*\([^()]*\)\s*(as\s+)?(\w+\s+)?(where|offset)\M'
                OR cardinality(taken) > 1 AND current_query() ~* '_take(_types)?"?\s*\([^()]*\)\s*limit\M'
            THEN
                RAISE WARNING 'the events that this query filters out are deleted too' USING HINT = 'Handle every event that you take.';
            END IF;
        END IF;
    ELSIF row_security_active('{table}') THEN
        IF NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = to_regclass('{table}')) THEN
            RAISE WARNING 'row-level security hides all events from role %', current_user;
        END IF;
    END IF;
    -- An idle caller writes the time only after another worker's request.
    IF types IS NOT NULL THEN
        RETURN;
    ELSIF (cardinality(taken) > 0
        AND pg_sequence_last_value('{table_take_time}') >= date_part('epoch', clock_timestamp())) IS NOT TRUE
    THEN
        PERFORM setval('{table_take_time}', ceil(extract(epoch FROM clock_timestamp()))::bigint) FROM {table_take_time}
        WHERE to_timestamp(last_value) < CASE WHEN cardinality(taken) > 0 THEN clock_timestamp()
            ELSE (SELECT requested_at FROM {table_workers}) END;
    END IF;
END
$pillion$;

-- Deletes and returns events of every type. While a worker calls it, no event is set aside or ignored.
CREATE OR REPLACE FUNCTION {table_take}(max_events integer DEFAULT 1) RETURNS SETOF {table}
LANGUAGE plpgsql STRICT AS $pillion$
DECLARE
    revision CONSTANT integer := {revision};
BEGIN
    RETURN QUERY SELECT * FROM {table_take_types}(NULL, max_events);
END
$pillion$;

-- Records a failure after the handler's rollback, and delays the event's key. Returns false if the event is gone.
CREATE OR REPLACE FUNCTION {table_fail}(event_seq bigint, reason text) RETURNS boolean
LANGUAGE plpgsql AS $pillion$
DECLARE
    revision CONSTANT integer := {revision};
    last_take text[] := string_to_array(current_setting('pillion.taken', true), ' ');
    is_recorded boolean;
BEGIN
    UPDATE {table} e
    SET attempts = e.attempts + 1, error = left(reason, 2000),
        retry_at = clock_timestamp() + make_interval(secs => least(2 ^ least(e.attempts, 9), 300))
    WHERE e.seq = (SELECT l.seq FROM {table} l WHERE l.seq = event_seq FOR UPDATE SKIP LOCKED);
    is_recorded := FOUND;
    IF NOT is_recorded AND EXISTS (SELECT FROM {table} e WHERE e.seq = event_seq) THEN
        INSERT INTO {table_failures} (seq, error) VALUES (event_seq, left(reason, 2000)) ON CONFLICT DO NOTHING;
        RETURN true;
    END IF;
    IF NOT is_recorded AND current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event, and committing it would lose the event'
            USING HINT = 'Roll back first, and then record the failure.';
    ELSIF NOT is_recorded AND last_take[1] = '{table}' AND event_seq = ANY (last_take[2]::bigint[]) THEN
        RAISE WARNING 'event % will not be retried, because this connection has committed its take', event_seq
            USING HINT = 'Turn autocommit off, and take and handle an event in one transaction.';
    END IF;
    DELETE FROM {table_failures} d WHERE d.seq = event_seq;
    RETURN is_recorded;
END
$pillion$;

-- For pillion only: stores a batch with its positions. Returns the indexes of the events that were delivered before,
-- or null if the token has changed.
CREATE OR REPLACE FUNCTION {table_deliver}(
    old_token bigint, new_token bigint, positions jsonb, hashes uuid[], ids text[], types text[], keys text[],
    payloads text[], encodings text[], header_lists text[], contexts text[], topic_names text[], partitions integer[],
    offsets bigint[], times timestamptz[], lanes bigint[]
) RETURNS bigint[]
LANGUAGE plpgsql SET lock_timeout = '10s' SET enable_seqscan = off SET jit = off
SET plan_cache_mode = force_generic_plan AS $pillion$
DECLARE
    revision CONSTANT integer := {revision};
    moved {table_offsets};
    duplicates bigint[];
    issued bigint;
    wanted text[];
    diverted text[];
    main_events bigint;
BEGIN
    -- A crash loses the events together with their offsets, and a handler's commit flushes both.
    PERFORM set_config('synchronous_commit', 'off', true);
    UPDATE {table_owner} SET token = new_token WHERE token = old_token;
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
    -- Duplicates are rare, and ON CONFLICT searches the index twice.
    BEGIN
        INSERT INTO {table_ids} (hash) SELECT unnest(hashes);
        duplicates := ARRAY[]::bigint[];
    EXCEPTION WHEN unique_violation THEN
        WITH remembered AS (
            INSERT INTO {table_ids} (hash) SELECT unnest(hashes)
            ON CONFLICT (hash) DO UPDATE SET stored_at = now() RETURNING hash, xmax <> 0 AS was_known
        )
        SELECT ARRAY(SELECT array_position(hashes, hash) FROM remembered WHERE was_known) INTO duplicates;
    END;
    IF cardinality(duplicates) = cardinality(hashes) THEN
        RETURN duplicates;
    END IF;

    PERFORM {lock};
    -- Logical replication copies the rows without the sequence, and new events must follow the waiting ones.
    issued := coalesce(pg_sequence_last_value({sequence}), 0);
    PERFORM setval({sequence}, last_seq)
    FROM greatest((SELECT max(seq) FROM {table} WHERE seq > issued), (SELECT max(seq) FROM {table_aside} WHERE seq > issued)) last_seq
    WHERE last_seq IS NOT NULL;
    -- An event is set aside if its type is unwanted, or if it must follow such an event of its type and key.
    wanted := {table_wanted}();
    diverted := ARRAY(
        SELECT n FROM (SELECT DISTINCT {type_name} FROM (SELECT unnest(types), unnest(topic_names)) e (type, topic)) names (n)
        WHERE n <> ALL (wanted) OR (SELECT t.set_aside > 0 FROM {table_types} t WHERE t.name = n));
    IF cardinality(diverted) = 0 THEN
        INSERT INTO {table} ({event_columns})
        SELECT {event_columns} FROM {batch} WHERE n <> ALL (duplicates);
        PERFORM pg_notify({channel}, '');
        RETURN duplicates;
    END IF;

    PERFORM {table_track}(diverted);
    WITH events AS MATERIALIZED (
        SELECT nextval({sequence}) AS seq, e.*,
            CASE WHEN {type_name} <> ALL (wanted) THEN coalesce((SELECT t.name FROM {table_types} t WHERE t.name = {type_name}), '')
                ELSE (SELECT a.name FROM {table_aside} a WHERE a.name = {type_name} AND a.lane = e.lane LIMIT 1) END AS name,
            wanted IS NOT NULL AND {type_name} = ANY (ARRAY(
                SELECT t.name FROM {table_types} t WHERE t.name = ANY (diverted) AND t.ignored_by IS NOT NULL)) AS is_ignored
        FROM {batch} WHERE n <> ALL (duplicates)
    ), waiting AS (
        INSERT INTO {table} (seq, {event_columns}) OVERRIDING SYSTEM VALUE
        SELECT seq, {event_columns} FROM events WHERE name IS NULL RETURNING 1
    ), aside AS (
        INSERT INTO {table_aside} (name, seq, {event_columns})
        SELECT name, seq, {event_columns} FROM events WHERE name IS NOT NULL AND NOT is_ignored RETURNING name, 1 AS set_aside, 0 AS ignored
    ), skipped AS (
        INSERT INTO {table_skipped} (fingerprint, lane, name)
        SELECT {table_fingerprint}(topic, partition, record_offset, id, type), coalesce(lane, 0), name FROM events WHERE is_ignored
        ON CONFLICT DO NOTHING RETURNING name, 0, 1
    ), counted AS (
        UPDATE {table_types} t SET set_aside = t.set_aside + c.set_aside, ignored = t.ignored + c.ignored,
            set_aside_since = CASE WHEN t.set_aside + c.set_aside > 0 THEN coalesce(t.set_aside_since, now()) END
        FROM (SELECT name, sum(set_aside) AS set_aside, sum(ignored) AS ignored FROM (TABLE aside UNION ALL TABLE skipped) u GROUP BY name) c
        WHERE t.name = c.name
    )
    SELECT count(*) INTO main_events FROM waiting;
    PERFORM pg_notify({channel}, '') WHERE main_events > 0;
    RETURN duplicates;
END
$pillion$;

{workers.sql}
{adoption.sql}