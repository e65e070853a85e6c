-- Event types. An event of an unwanted type is skipped, and leaves only its fingerprint. It counts as set aside while its
-- type's first handler would still get it from the topics, and otherwise as ignored.

-- Identifies an event by its id, which it keeps in a rebuilt topic, or else by its position.
CREATE OR REPLACE FUNCTION {table_fingerprint}(topic text, partition_index integer, record_offset bigint, id text, type text)
RETURNS uuid LANGUAGE sql STABLE AS $pillion$
    SELECT encode(substr(sha256(convert_to(topic || coalesce(' ' || length(id) || ' ' || id, '/' || partition_index || '/' || record_offset)
        || ' ' || coalesce(type, ''), 'UTF8')), 1, 16), 'hex')::uuid
$pillion$;

-- Tells events with one fingerprint apart, because producers reuse ids. A captured change's payload has the time of its
-- publication, so its commit time takes the payload's place.
CREATE OR REPLACE FUNCTION {table_variant}(lane bigint, id text, payload text, record_time timestamptz)
RETURNS bigint LANGUAGE sql STABLE AS $pillion$
    SELECT hashtextextended(coalesce(CASE WHEN translate(id, '0123456789abcdefABCDEF', '') = '/::'
        THEN extract(epoch FROM record_time)::text ELSE payload END, ''), coalesce(lane, 0))
$pillion$;

-- Returns the types whose events are stored. Null means every type, because no worker has named its types.
CREATE OR REPLACE FUNCTION {table_wanted}() RETURNS text[]
LANGUAGE sql STABLE AS $pillion$
    SELECT ARRAY(SELECT name FROM {table_types} WHERE requested_at IS NOT NULL AND NOT is_given_up) FROM {table_workers}
$pillion$;

-- Records skipped events, and counts them in their types' rows. The empty name counts the types for which there is no room.
CREATE OR REPLACE FUNCTION {table_skip}(seqs bigint[], names text[], fingerprints uuid[], variants bigint[], topic_names text[], times timestamptz[])
RETURNS void LANGUAGE plpgsql STRICT AS $pillion$
BEGIN
    INSERT INTO {table_types} (name) SELECT n FROM unnest(names) n WHERE octet_length(n) <= 255 EXCEPT SELECT name FROM {table_types}
    LIMIT greatest(1000 - (SELECT count(*) FROM {table_types}), 0);
    WITH events AS (
        SELECT e.*, coalesce((SELECT t.name FROM {table_types} t WHERE t.name = e.type), '') AS name
        FROM unnest(seqs, names, fingerprints, variants, topic_names, times) e (seq, type, fingerprint, variant, topic, time)
    ), inserted AS (
        INSERT INTO {table_skipped} (fingerprint, variant, name, seq) SELECT fingerprint, variant, name, seq FROM events
        ON CONFLICT DO NOTHING RETURNING seq
    )
    UPDATE {table_types} t SET skipped = t.skipped + n.events, first_skipped_at = coalesce(t.first_skipped_at, now()),
        topics = ARRAY(SELECT DISTINCT unnest(t.topics || n.topics)), oldest_record_time = least(t.oldest_record_time, n.time)
    FROM (
        SELECT name, count(*) AS events, array_agg(DISTINCT topic) AS topics, min(coalesce(time, 'epoch')) AS time
        FROM events WHERE seq IN (SELECT seq FROM inserted) GROUP BY name
    ) n WHERE t.name = n.name;
END
$pillion$;

-- Skips up to `max_events` waiting events whose types are unwanted or among `giving_up`, and returns their number. The
-- newest go first, so that a type's remaining events precede its skipped ones. Very old events may have left their topics,
-- so they stay until the service's other programs have had a minute to name their types.
CREATE OR REPLACE FUNCTION {table_sort}(max_events integer, giving_up text[]) RETURNS integer
LANGUAGE plpgsql {index_plans} AS $pillion$
DECLARE
    locked CONSTANT text := {lock};
    wanted CONSTANT text[] := {table_wanted}();
    is_starting CONSTANT boolean := (SELECT running_since > now() - interval '1 minute' FROM {table_workers});
    leaving CONSTANT bigint[] := ARRAY(SELECT e.seq FROM {table} e
        WHERE {type_name} = ANY (giving_up) OR {type_name} <> ALL (wanted)
            AND NOT (is_starting AND least(e.record_time, e.received_at) < now() - {catch_up_time})
        ORDER BY e.seq DESC LIMIT max_events FOR UPDATE SKIP LOCKED);
BEGIN
    PERFORM {skip} FROM {table} e WHERE e.seq = ANY (leaving);
    DELETE FROM {table} WHERE seq = ANY (leaving);
    UPDATE {table_workers} SET is_sorted = NOT EXISTS (SELECT FROM {table} e WHERE {type_name} <> ALL (wanted));
    PERFORM pg_notify({channel}, '') WHERE cardinality(leaving) > 0;
    RETURN cardinality(leaving);
END
$pillion$;

-- Checks the types that a caller has named, takes the lock, and adds their rows.
CREATE OR REPLACE FUNCTION {table_declare}(types text[]) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '10s' AS $pillion$
BEGIN
    IF types IS NULL OR EXISTS (SELECT FROM unnest(types) n WHERE (octet_length(n) BETWEEN 1 AND 255) IS NOT TRUE) THEN
        RAISE 'expected an array of event types, each with 1 to 255 bytes';
    ELSIF current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event' USING HINT = 'Request or ignore event types in a transaction of their own.';
    ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'event types can be requested and ignored only at the isolation level READ COMMITTED';
    END IF;
    -- Deliveries wait for this transaction, so its client must not keep it open.
    PERFORM set_config('idle_in_transaction_session_timeout', '10s', true), {lock};
    INSERT INTO {table_types} (name) SELECT unnest(types || ''::text) ON CONFLICT DO NOTHING;
    IF FOUND AND (SELECT count(*) FROM {table_types} WHERE name <> '') > 3000 THEN
        RAISE 'a subscription can have at most 3000 event types';
    END IF;
    -- Events of a new type may have been counted under the empty name, while there was no room for its row.
    UPDATE {table_types} t SET first_skipped_at = coalesce(t.first_skipped_at, now()), topics = t.topics || other.topics,
        oldest_record_time = least(t.oldest_record_time, greatest(other.oldest_record_time, now() - {catch_up_time}))
    FROM {table_types} other WHERE other.name = '' AND other.skipped > 0 AND t.name = ANY (types) AND t.requested_at IS NULL;
END
$pillion$;

-- Records that a worker handles these types. A worker calls it every five seconds, in a transaction of its own. The result
-- has messages for the worker's log, which do not mention the types that it has `given_up`.
CREATE OR REPLACE FUNCTION {table_request}(types text[], given_up text[] DEFAULT NULL) RETURNS SETOF text
LANGUAGE plpgsql SET jit = off AS $pillion$
DECLARE
    request_time CONSTANT timestamptz := clock_timestamp();
    -- A type that was last requested together with one of these belonged to this worker's predecessor.
    former_types CONSTANT text[] := ARRAY(SELECT name FROM {table_types}
        WHERE name <> ALL (types || given_up) AND NOT is_given_up AND (requested_at < request_time - {running_time}
            OR requested_at IN (SELECT requested_at FROM {table_types} WHERE name = ANY (types))));
BEGIN
    -- A service with many workers needs only one of their requests every few seconds.
    IF types IS NULL OR NOT EXISTS (SELECT FROM {table_workers} WHERE requested_at > request_time - interval '3 seconds')
        OR EXISTS (SELECT unnest(types) EXCEPT SELECT name FROM {table_types} WHERE requested_at > request_time - interval '3 seconds')
    THEN
        -- A crash may lose this transaction, because it is repeated.
        PERFORM set_config('synchronous_commit', 'off', true), set_config('pillion.has_requested', 'on', true);
        PERFORM {table_declare}(types);
        UPDATE {table_types} SET requested_at = request_time, is_given_up = false,
            catching_up_since = CASE WHEN {is_set_aside} THEN coalesce(catching_up_since, request_time) END
        WHERE name = ANY (types);
        INSERT INTO {table_workers} (running_since, requested_at) VALUES (request_time, request_time)
        ON CONFLICT (only_row) DO UPDATE SET requested_at = request_time;
        PERFORM {table_sort}(10000, NULL) FROM {table_workers} WHERE NOT is_sorted;
        PERFORM {table_fail_rollbacks}(types);
    END IF;
    RETURN QUERY
        SELECT format(CASE WHEN name = ANY (types)
                THEN 'this service has ignored earlier events of the type %1$s: %2$s. To handle them, run '
                    '`pillion subscription redeliver %3$s --ignored --type %4$s`'
                ELSE 'the service has handled the type %1$s, but this worker does not. Its events hold up their keys until a worker '
                    'takes them. If no other program handles it, give it up: name it in the worker''s option for given-up types, '
                    'or run `pillion subscription ignore %3$s --type %4$s`' END,
            to_json(name), skipped, coalesce((SELECT o.name FROM {table_owner} o), 'NAME'),
            CASE WHEN name ~ '^\w[\w.:/-]*$' THEN name WHEN name ~ '^\w[\w .:/$-]*$' THEN quote_literal(name) ELSE 'TYPE' END)
        FROM {table_types} WHERE name = ANY (former_types) OR name = ANY (types) AND skipped > 0 AND catching_up_since IS NULL
        ORDER BY name;
END
$pillion$;

-- Gives these types up: it deletes their waiting events, and only counts later ones, until a worker requests the type.
-- Returns the number of deleted events.
CREATE OR REPLACE FUNCTION {table_ignore}(types text[]) RETURNS bigint
LANGUAGE plpgsql SET jit = off AS $pillion$
DECLARE
    requested text;
    skipped_before bigint;
BEGIN
    PERFORM {table_declare}(types);
    SELECT min(name) FILTER (WHERE requested_at > clock_timestamp() - {running_time}), sum(skipped)
    INTO requested, skipped_before FROM {table_types} WHERE name = ANY (types);
    IF requested IS NOT NULL THEN
        RAISE 'a worker has requested the type % in the last 15 seconds. Remove its handler first', to_json(requested);
    END IF;
    UPDATE {table_types} SET is_given_up = true, catching_up_since = NULL WHERE name = ANY (types);
    PERFORM {table_sort}(NULL, types);
    RETURN (SELECT coalesce(sum(skipped) - skipped_before, 0) FROM {table_types} WHERE name = ANY (types));
END
$pillion$;

-- As `_ignore`, for the types that a service's code names. It leaves out those that a worker still requests, as during a
-- deployment. Requests and pillion's maintenance then delete the waiting events, in bounded parts.
CREATE OR REPLACE FUNCTION {table_give_up}(types text[]) RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    IF EXISTS (SELECT unnest(types) EXCEPT SELECT name FROM {table_types} WHERE is_given_up OR requested_at > clock_timestamp() - {running_time}) THEN
        PERFORM {table_declare}(types);
        UPDATE {table_types} SET is_given_up = true, catching_up_since = NULL
        WHERE name = ANY (types) AND (requested_at > clock_timestamp() - {running_time}) IS NOT TRUE;
        UPDATE {table_workers} SET is_sorted = false;
    END IF;
END
$pillion$;
