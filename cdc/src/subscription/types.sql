-- Identifies an event by its id, which it keeps in a rebuilt topic, or else by its position.
CREATE OR REPLACE FUNCTION {table_fingerprint}(topic text, partition_index integer, record_offset bigint, id text, type text)
RETURNS uuid LANGUAGE sql STABLE AS $pillion$
    SELECT encode(substr(sha256(convert_to(topic || coalesce(' ' || length(id) || ' ' || id, '/' || partition_index || '/' || record_offset)
        || ' ' || coalesce(type, ''), 'UTF8')), 1, 16), 'hex')::uuid
$pillion$;

-- Returns the types that stay in the table of events. Null means all types, because the workers that request types have
-- stopped, or because another worker takes every type.
CREATE OR REPLACE FUNCTION {table_wanted}() RETURNS text[]
LANGUAGE plpgsql AS $pillion$
BEGIN
    RETURN (
        SELECT ARRAY(SELECT t.name FROM {table_types} t
            WHERE t.ignored_by IS NULL AND t.requested_at IS NOT NULL
                AND greatest(t.requested_at, w.running_since) > w.requested_at - interval '1 minute')
        FROM {table_workers} w
        WHERE w.requested_at > clock_timestamp() - interval '30 seconds'
            AND (SELECT to_timestamp(last_value) FROM {table_take_time}) < w.requested_at - interval '15 seconds');
END
$pillion$;

-- For pillion only: adds rows for new types while there is room.
CREATE OR REPLACE FUNCTION {table_track}(names text[]) RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    IF EXISTS (SELECT FROM unnest(names) n WHERE NOT EXISTS (SELECT FROM {table_types} t WHERE t.name = n)) THEN
        INSERT INTO {table_types} (name)
        SELECT DISTINCT n FROM unnest(names) n
        WHERE octet_length(n) <= 255 AND NOT EXISTS (SELECT FROM {table_types} t WHERE t.name = n)
        LIMIT greatest(1000 - (SELECT count(*) FROM {table_types}), 0);
        INSERT INTO {table_types} (name) VALUES ('') ON CONFLICT DO NOTHING;
    END IF;
END
$pillion$;

-- For pillion only: counts the events of these types that are set aside. It also corrects a count that is wrongly zero or not.
CREATE OR REPLACE FUNCTION {table_recount}(names text[]) RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    UPDATE {table_types} t
    SET (set_aside, set_aside_since) = (
        SELECT count(*), CASE WHEN count(*) > 0 THEN coalesce(t.set_aside_since, now()) END FROM {table_aside} a WHERE a.name = t.name)
    WHERE t.name = ANY (names) OR (t.set_aside > 0) <> coalesce((SELECT true FROM {table_aside} a WHERE a.name = t.name LIMIT 1), false);
END
$pillion$;

-- For pillion only: moves the oldest events of these types back, with their old numbers. Returns the types that it has moved.
CREATE OR REPLACE FUNCTION {table_return}(names text[]) RETURNS text[]
LANGUAGE plpgsql AS $pillion$
DECLARE
    chunk bigint[];
    busy_lanes bigint[] := ARRAY[]::bigint[];
    newly_busy bigint[];
BEGIN
    -- An event must not return before one of its key that is being handled, because both could then be handled at once.
    -- So the event that it overtakes is locked and rewritten, which also stops a worker that has just chosen that event.
    LOOP
        chunk := ARRAY(SELECT a.seq FROM {table_aside} a
            WHERE a.name = ANY (names) AND (a.lane = ANY (busy_lanes)) IS NOT TRUE ORDER BY a.seq LIMIT 10000);
        WITH overtaken AS (
            SELECT e.seq, r.lane
            FROM (SELECT a.lane, min(a.seq) AS seq FROM {table_aside} a WHERE a.seq = ANY (chunk) GROUP BY a.lane) r,
                LATERAL (SELECT e.seq FROM {table} e WHERE e.lane = r.lane AND e.seq > r.seq ORDER BY e.seq LIMIT 1) e
        ), rewritten AS (
            UPDATE {table} e SET retry_at = NULL
            WHERE e.seq = ANY (ARRAY(SELECT l.seq FROM {table} l WHERE l.seq = ANY (ARRAY(SELECT seq FROM overtaken)) FOR UPDATE SKIP LOCKED))
            RETURNING e.lane
        )
        SELECT ARRAY(SELECT lane FROM overtaken EXCEPT SELECT lane FROM rewritten) INTO newly_busy;
        EXIT WHEN cardinality(newly_busy) = 0;
        busy_lanes := busy_lanes || newly_busy;
    END LOOP;
    WITH returned AS (DELETE FROM {table_aside} a WHERE a.seq = ANY (chunk) RETURNING a.*), inserted AS (
        INSERT INTO {table} (seq, {event_columns}, attempts, error) OVERRIDING SYSTEM VALUE
        SELECT seq, {event_columns}, attempts, error FROM returned
    )
    SELECT ARRAY(SELECT DISTINCT name FROM returned) INTO names;
    RETURN names;
END
$pillion$;

-- For pillion only: replaces the events of a type that are set aside, up to a number, with their fingerprints.
CREATE OR REPLACE FUNCTION {table_drop}(type_name text, last_seq bigint) RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    WITH dropped AS (
        DELETE FROM {table_aside} a WHERE a.name = type_name AND (a.seq <= last_seq OR last_seq IS NULL)
        RETURNING {table_fingerprint}(topic, partition, record_offset, id, type) AS fingerprint, coalesce(lane, 0) AS lane
    ), noted AS (
        INSERT INTO {table_skipped} (fingerprint, lane, name) SELECT fingerprint, lane, type_name FROM dropped
        ON CONFLICT DO NOTHING RETURNING 1
    )
    UPDATE {table_types} SET ignored = ignored + (SELECT count(*) FROM noted) WHERE name = type_name;
    PERFORM {table_recount}(ARRAY[type_name]);
END
$pillion$;

-- For pillion only: sets events aside, returns them, and ignores them. The types in `ignoring` are ignored even if no
-- worker runs. Returns whether more events must be set aside. Every change of these tables holds the same advisory lock.
CREATE OR REPLACE FUNCTION {table_sort}(ignoring text[] DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '10s' SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $pillion$
DECLARE
    workers {table_workers};
    wanted text[];
    leaving bigint[] := ARRAY[]::bigint[];
    moved text[];
    coming_back text[];
    is_settled boolean;
    overflow_end bigint;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'event types can be requested and ignored only at the isolation level READ COMMITTED';
    END IF;
    PERFORM {lock};
    SELECT * INTO workers FROM {table_workers};
    wanted := {table_wanted}();

    -- The newest events leave first, so that those which stay precede them.
    IF wanted IS NOT NULL OR ignoring IS NOT NULL THEN
        leaving := ARRAY(SELECT e.seq FROM {table} e WHERE {type_name} <> ALL (wanted) OR {type_name} = ANY (ignoring)
            ORDER BY e.seq DESC LIMIT 10000 FOR UPDATE SKIP LOCKED);
    END IF;
    IF cardinality(leaving) > 0 THEN
        PERFORM {table_track}(ARRAY(SELECT DISTINCT {type_name} FROM {table} e WHERE e.seq = ANY (leaving)));
        WITH gone AS (DELETE FROM {table} e WHERE e.seq = ANY (leaving) RETURNING e.*), inserted AS (
            INSERT INTO {table_aside} (name, seq, {event_columns}, attempts, error)
            SELECT coalesce((SELECT t.name FROM {table_types} t WHERE t.name = {type_name}), ''), seq, {event_columns}, attempts, error
            FROM gone e RETURNING name
        )
        SELECT ARRAY(SELECT DISTINCT name FROM inserted) INTO moved;
    END IF;
    PERFORM {table_recount}(moved);

    -- A worker that takes every type counts as a request for all of them.
    coming_back := ARRAY(SELECT t.name FROM {table_types} t
        WHERE t.set_aside > 0 AND (t.name = ANY (ignoring)) IS NOT TRUE
            AND (t.ignored_by IS NULL AND t.requested_at > clock_timestamp() - interval '30 seconds'
                OR (SELECT to_timestamp(last_value) FROM {table_take_time}) >= workers.requested_at - interval '15 seconds'));
    IF cardinality(coming_back) > 0 THEN
        PERFORM {table_recount}({table_return}(coming_back));
    END IF;
    IF moved IS NOT NULL OR cardinality(coming_back) > 0 THEN
        PERFORM pg_notify({channel}, '');
    END IF;

    -- The limits apply only after all programs of the service have had time to start.
    IF wanted IS NOT NULL THEN
        is_settled := workers.running_since <= workers.requested_at - interval '1 minute';
        UPDATE {table_types} SET ignored_by = 'limit'
        WHERE requested_at IS NULL AND ignored_by IS NULL AND name <> ''
            AND (set_aside >= {set_aside_max} AND set_aside_since <= now() - interval '1 minute'
                OR is_settled AND set_aside_since < now() - interval '4 days');
        -- The types without a row may include one whose handler is coming, so only their oldest events are ignored.
        SELECT max(a.seq) FILTER (WHERE is_settled AND a.received_at < now() - interval '4 days' OR a.newer >= {set_aside_max} * 0.9)
        INTO overflow_end FROM (SELECT seq, received_at, row_number() OVER (ORDER BY seq DESC) AS newer FROM {table_aside} WHERE name = '') a;
        PERFORM {table_drop}('', overflow_end) WHERE overflow_end IS NOT NULL;
    END IF;
    PERFORM {table_drop}(name, NULL) FROM {table_types}
    WHERE set_aside > 0 AND ignored_by IS NOT NULL AND (wanted IS NOT NULL OR name = ANY (ignoring));
    DELETE FROM {table_types}
    WHERE requested_at IS NULL AND ignored_by IS DISTINCT FROM 'command' AND set_aside = 0 AND ignored <= 0 AND name <> '';
    RETURN cardinality(leaving) = 10000;
END
$pillion$;

-- For pillion only: checks the types that a caller has named, takes the lock, and adds their rows.
CREATE OR REPLACE FUNCTION {table_declare}(types text[]) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '10s' AS $pillion$
DECLARE
    adopted text[];
BEGIN
    IF types IS NULL OR EXISTS (SELECT FROM unnest(types) n WHERE (octet_length(n) BETWEEN 1 AND 255) IS NOT TRUE) THEN
        RAISE 'expected an array of event types, each with 1 to 255 bytes';
    ELSIF current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event' USING HINT = 'Request or ignore event types in a transaction of their own.';
    END IF;
    -- Deliveries wait for this transaction, so its client must not keep it open.
    PERFORM set_config('idle_in_transaction_session_timeout', '10s', true), {lock};
    INSERT INTO {table_types} (name) SELECT unnest(types) ON CONFLICT DO NOTHING;
    IF FOUND AND (SELECT count(*) FROM {table_types}) > 3000 THEN
        RAISE 'a subscription can have at most 3000 event types';
    END IF;
    -- Events of these types may have been set aside while there was no room for their rows.
    WITH renamed AS (UPDATE {table_aside} e SET name = {type_name} WHERE e.name = '' AND {type_name} = ANY (types) RETURNING e.name)
    SELECT array_agg(DISTINCT name) INTO adopted FROM renamed;
    PERFORM {table_recount}(adopted || ''::text) WHERE adopted IS NOT NULL;
END
$pillion$;

-- Records that a worker handles these types, and returns the events of those types that were set aside. A worker calls
-- it every five seconds, in a transaction of its own. The result has messages for the worker's log.
CREATE OR REPLACE FUNCTION {table_request}(types text[]) RETURNS SETOF text
LANGUAGE plpgsql SET jit = off AS $pillion$
DECLARE
    subscription text := 'NAME';
BEGIN
    -- A service with many workers needs only one of their requests every few seconds.
    IF types IS NULL OR NOT EXISTS (SELECT FROM {table_workers} WHERE requested_at > clock_timestamp() - interval '3 seconds')
        OR EXISTS (SELECT FROM unnest(types) n WHERE NOT EXISTS (SELECT FROM {table_types} t
            WHERE t.name = n AND t.requested_at > clock_timestamp() - interval '3 seconds' AND t.ignored_by IS NULL AND t.set_aside = 0))
    THEN
        -- A crash may lose this transaction, because it is repeated.
        PERFORM set_config('synchronous_commit', 'off', true), set_config('pillion.has_requested', 'on', true);
        PERFORM {table_declare}(types);
        UPDATE {table_types} SET requested_at = clock_timestamp(), ignored_by = NULL WHERE name = ANY (types);
        INSERT INTO {table_workers} AS w (running_since, requested_at) VALUES (clock_timestamp(), clock_timestamp())
        ON CONFLICT (only_row) DO UPDATE SET requested_at = excluded.requested_at, running_since =
            CASE WHEN w.requested_at > excluded.requested_at - interval '30 seconds' THEN w.running_since ELSE excluded.running_since END;
        PERFORM {table_sort}();
    END IF;
    IF EXISTS (SELECT FROM {table_types} WHERE name = ANY (types) AND ignored > 0) THEN
        subscription := coalesce((SELECT name FROM {table_owner}), subscription);
        RETURN QUERY
            SELECT format('this service has ignored earlier events of the type %s: %s. To handle them, run '
                '`pillion subscription redeliver %s --ignored --type %s`', to_json(name), ignored, subscription,
                CASE WHEN name ~ '^\w[\w.:/-]*$' THEN name WHEN name ~ '^\w[\w .:/$-]*$' THEN quote_literal(name) ELSE 'TYPE' END)
            FROM {table_types} WHERE name = ANY (types) AND ignored > 0 ORDER BY name;
    END IF;
END
$pillion$;

-- Deletes the waiting events of these types, and only counts later ones, until a worker requests the type. Returns the
-- number of deleted events.
CREATE OR REPLACE FUNCTION {table_ignore}(types text[]) RETURNS bigint
LANGUAGE plpgsql SET jit = off AS $pillion$
DECLARE
    requested text;
    ignored_before bigint;
BEGIN
    PERFORM {table_declare}(types);
    SELECT min(name) FILTER (WHERE requested_at > clock_timestamp() - interval '15 seconds'), sum(ignored)
    INTO requested, ignored_before FROM {table_types} WHERE name = ANY (types);
    IF requested IS NOT NULL THEN
        RAISE 'a worker has requested the type % in the last 15 seconds. Remove its handler first', to_json(requested);
    END IF;
    UPDATE {table_types} SET ignored_by = 'command' WHERE name = ANY (types);
    WHILE {table_sort}(types) LOOP
    END LOOP;
    RETURN (SELECT coalesce(sum(ignored) - ignored_before, 0) FROM {table_types} WHERE name = ANY (types));
END
$pillion$;
