-- The queue. Its invariant: the first event of each key has `ready_at`. A later event has it only together with
-- `earlier_from`, which makes a take look for earlier events. A take reads only events with `ready_at`, so its cost does
-- not depend on the backlog. Each type has three queues, which are ranges of one index: new events, first retries and
-- later retries.

-- Returns the number of the key's last event in a range of numbers.
CREATE OR REPLACE FUNCTION {table_previous}(of_lane bigint, from_seq bigint, before_seq bigint) RETURNS bigint
LANGUAGE plpgsql STABLE STRICT AS $pillion$
BEGIN
    RETURN {previous};
END
$pillion$;

-- Returns the status of the last transaction that has deleted or locked a row, or null if that is unknown. A setting tells
-- a take that its scan has met a rollback.
CREATE OR REPLACE FUNCTION {table_fate}(locker xid) RETURNS text
LANGUAGE plpgsql STRICT AS $pillion$
DECLARE
    -- The transaction's id lacks its epoch.
    newest CONSTANT bigint := pg_snapshot_xmax(pg_current_snapshot())::text::bigint - 1;
    status CONSTANT text := pg_xact_status(greatest(newest - ((newest - locker::text::bigint) & 4294967295), 0)::text::xid8);
BEGIN
    RETURN CASE status WHEN 'aborted' THEN set_config('pillion.seen_fate', status, true) ELSE status END;
END
$pillion$;

-- Locks events, so that a new successor needs no `ready_at`: whoever deletes such an event comes later, and sees the
-- successor. Returns the numbers of those that it has locked, which excludes the events in use. The update makes a take
-- with an older snapshot fail instead of missing the successor. It must not erase the trace of a rollback.
CREATE OR REPLACE FUNCTION {table_attach}(seqs bigint[]) RETURNS SETOF bigint
LANGUAGE plpgsql STRICT AS $pillion$
BEGIN
    RETURN QUERY WITH locked AS (
        SELECT ctid FROM {table} WHERE seq = ANY (seqs) AND (ready_at IS NULL OR {table_fate}(xmax) IS DISTINCT FROM 'aborted')
        FOR UPDATE SKIP LOCKED
    )
    UPDATE {table} SET attempts = attempts WHERE ctid = ANY (ARRAY(TABLE locked)) RETURNING seq;
END
$pillion$;

-- Passes `ready_at` from a deleted event to its successor, whoever has deleted it.
CREATE OR REPLACE FUNCTION {table_promote}() RETURNS trigger
LANGUAGE plpgsql AS $pillion$
DECLARE
    successor record;
BEGIN
    IF OLD.ready_at IS NULL THEN
        RETURN NULL;
    END IF;
    -- If another transaction changes the successor first, it may have put an event before it.
    FOR attempt IN 1..100 LOOP
        SELECT seq, xmin INTO successor FROM {table} WHERE lane = OLD.lane AND +seq > OLD.seq ORDER BY +seq LIMIT 1;
        IF FOUND THEN
            UPDATE {table} SET ready_at = clock_timestamp(),
                earlier_from = CASE WHEN {table_previous}(OLD.lane, OLD.earlier_from, OLD.seq) IS NOT NULL THEN OLD.earlier_from END
            WHERE seq = successor.seq AND xmin = successor.xmin;
            CONTINUE WHEN NOT FOUND;
        END IF;
        RETURN NULL;
    END LOOP;
    RAISE 'event % cannot be updated, so it would never follow the deleted one', successor.seq;
END
$pillion$;

-- Replacing the trigger would wait for the running handlers. While it was missing, keys may have lost their `ready_at`.
DO $pillion$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = '{table}'::regclass AND tgname = '{trigger}' AND tgenabled <> 'D') THEN
        CREATE OR REPLACE TRIGGER {trigger} AFTER DELETE ON {table} FOR EACH ROW EXECUTE FUNCTION {table_promote}();
        UPDATE {table} SET ready_at = received_at
        WHERE ready_at IS NULL AND seq IN (SELECT min(seq) FROM {table} GROUP BY lane, CASE WHEN lane IS NULL THEN seq END);
    END IF;
END $pillion$;

-- Returns the types that have an event with `ready_at`. It reads one index entry for each.
CREATE OR REPLACE FUNCTION {table_ready_types}() RETURNS text[]
LANGUAGE plpgsql STABLE {index_plans} AS $pillion$
BEGIN
    RETURN ARRAY(
        WITH RECURSIVE types (name) AS (
            SELECT max({indexed_type}) FROM {table} e WHERE e.ready_at IS NOT NULL
            UNION ALL
            SELECT (SELECT max({indexed_type}) FROM {table} e WHERE e.ready_at IS NOT NULL AND {indexed_type} < name)
            FROM types WHERE name IS NOT NULL)
        SELECT name FROM types WHERE name IS NOT NULL);
END
$pillion$;

-- Returns the first events of these types that a transaction has taken, whether it is still open or has rolled back.
CREATE OR REPLACE FUNCTION {table_touched}(types text[], bookmarks timestamptz[] DEFAULT NULL) RETURNS SETOF bigint
LANGUAGE sql STABLE {index_plans} AS $pillion$
    SELECT e.seq FROM {queues}, LATERAL (
        SELECT e.seq, e.lane, e.earlier_from, NOT {is_free} AS is_touched FROM {table} e
        WHERE {is_due} ORDER BY {due_time} LIMIT 1000
    ) e WHERE is_touched AND {table_previous}(e.lane, e.earlier_from, e.seq) IS NULL
$pillion$;

-- Adds to the failures in the history of these events, which outlasts their rows. The caller has locked the events.
-- A new history begins with the event's attempts, which the caller raises before this call or lowers after it.
CREATE OR REPLACE FUNCTION {table_count_failures}(seqs bigint[], added integer) RETURNS void
LANGUAGE plpgsql STRICT {index_plans} AS $pillion$
BEGIN
    INSERT INTO {table_history} AS h ({history_columns}, failures, was_handled)
    SELECT DISTINCT ON (1, 2, 3, 4) {history_values}, greatest(e.attempts + least(added, 0), 0), {was_handled}
    FROM {table} e WHERE e.seq = ANY (seqs)
    ON CONFLICT ({history_key}) DO UPDATE SET failures = greatest(h.failures + added, 0), record_time = excluded.record_time, stored_at = now();
END
$pillion$;

-- Records a failure after the handler's rollback, and delays the event's key. Returns false if the event is gone.
-- If the rollback has already counted as a failure, this only adds the reason. The jitter spreads the retries after an outage.
CREATE OR REPLACE FUNCTION {table_fail}(event_seq bigint, reason text) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '500ms' AS $pillion$
DECLARE
    revision CONSTANT integer := {revision};
BEGIN
    UPDATE {table} SET error = left(coalesce(reason, ''), 2000) WHERE seq = event_seq AND {has_unreported_failure};
    IF NOT FOUND THEN
        UPDATE {table} SET attempts = attempts + 1, error = left(coalesce(reason, ''), 2000),
            retry_at = clock_timestamp() + make_interval(secs => least(2 ^ least(attempts, 8), 240) * (0.75 + random() / 2))
        WHERE seq = event_seq;
        IF FOUND THEN
            PERFORM {table_count_failures}(ARRAY[event_seq], 1);
        END IF;
    END IF;
    IF NOT FOUND AND current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event, and committing it would lose the event'
            USING HINT = 'Roll back first, and then record the failure.';
    END IF;
    RETURN FOUND;
EXCEPTION WHEN lock_not_available THEN
    -- The rollback counts as a failure even without this report.
    RETURN true;
END
$pillion$;

-- Records a failure of each event of these types that was rolled back without a report, as when its worker has died.
CREATE OR REPLACE FUNCTION {table_fail_rollbacks}(types text[], bookmarks timestamptz[] DEFAULT NULL) RETURNS bigint
LANGUAGE sql {index_plans} AS $pillion$
    SELECT count({table_fail}(seq, {unreported})) FROM unnest(ARRAY(
        SELECT seq FROM {table} WHERE seq = ANY (ARRAY(SELECT {table_touched}(types, bookmarks))) AND {table_fate}(xmax) = 'aborted'
        FOR UPDATE SKIP LOCKED)) seq
$pillion$;

-- Locks up to `max_events` due events that are first in their keys, and visits the queues in a random order. With a
-- `companion`, it adds only new events to that one. A rolled-back event is skipped until its failure has been recorded.
CREATE OR REPLACE FUNCTION {table_claim}(types text[], bookmarks timestamptz[], max_events integer, companion bigint) RETURNS bigint[]
LANGUAGE plpgsql AS $pillion$
BEGIN
    RETURN ARRAY(SELECT e.seq FROM (SELECT * FROM {queues} WHERE companion IS NULL OR queue % 3 = 0 ORDER BY random()) shuffled, LATERAL (
            SELECT e.seq FROM {table} e
            WHERE {is_due} AND e.seq IS DISTINCT FROM companion AND {table_previous}(e.lane, e.earlier_from, e.seq) IS NULL
                AND {table_fate}(nullif(e.xmax, '0')) IS DISTINCT FROM 'aborted'
            ORDER BY {due_time} FOR UPDATE SKIP LOCKED
        ) e LIMIT max_events);
END
$pillion$;

-- Returns up to `max_events` events that directly follow a locked one in its key, and can share its batch. Nobody else can take them.
CREATE OR REPLACE FUNCTION {table_followers}(of_lane bigint, head_seq bigint, types text[], max_events integer) RETURNS bigint[]
LANGUAGE plpgsql AS $pillion$
BEGIN
    RETURN ARRAY(SELECT seq FROM (
        SELECT e.seq, bool_and((e.retry_at IS NULL AND {indexed_type} = ANY (types)) IS TRUE) OVER (ORDER BY +e.seq) AS is_reachable
        FROM {table} e WHERE e.lane = of_lane AND +e.seq > head_seq ORDER BY +e.seq LIMIT max_events) successors WHERE is_reachable);
END
$pillion$;

-- Deletes and returns up to `max_events` events of these types, in order, with at most `max_per_key` of each key. Null
-- means every type. A rollback returns them. The queues take turns at random, and a retry comes alone. With `batch_sizes`,
-- the events have one type, whose size replaces both limits.
CREATE OR REPLACE FUNCTION {table_take_types}(types text[], max_events integer DEFAULT 1, max_per_key integer DEFAULT 1,
    batch_sizes integer[] DEFAULT NULL)
RETURNS SETOF {table} LANGUAGE plpgsql {index_plans} AS $pillion$
DECLARE
    -- Deleted rows collect at the front of each queue until vacuum removes them. A session skips them with bookmarks.
    -- The setting has their expiry, the types, and a time for each queue.
    setting CONSTANT text := {bookmarks_setting};
    saved text[] := nullif(current_setting(setting, true), '');
    bookmarks timestamptz[];
    pages bigint := {pages_read};
    -- The types that may be taken. The others are null, so that each keeps the place of its bookmarks.
    open_types text[];
    type_name text;
    taken bigint[];
    followers bigint[] := ARRAY[]::bigint[];
    keys_left integer;
    head record;
    event {table};
    contexts text[];
BEGIN
    {refuse_read_only}
    IF current_setting('pillion.has_requested', true) = 'on' THEN
        RAISE 'this transaction has requested event types' USING HINT = 'Commit the request before you take an event.';
    ELSIF (max_events > 0 AND max_per_key > 0) IS NOT TRUE THEN
        RETURN;
    ELSIF types IS NULL THEN
        IF EXISTS (SELECT FROM {table_workers}) THEN
            RAISE 'a worker has named its event types, so taking every type could lose its events. Call % with your types, and then %',
                '{table_heartbeat}'::regproc, '{table_take_types}'::regproc;
        END IF;
    END IF;
    IF saved[1]::timestamptz - clock_timestamp() BETWEEN '0' AND '5 s' THEN
        types := saved[2];
        bookmarks := saved[3];
    ELSIF types IS NULL THEN
        types := {table_ready_types}();
    END IF;

    open_types := types;
    FOR type_name IN SELECT name FROM {table_types} WHERE paused_until > statement_timestamp() LOOP
        open_types := array_replace(open_types, type_name, NULL);
    END LOOP;
    taken := {table_claim}(open_types, bookmarks, 1, NULL);

    IF max_events > 1 OR batch_sizes IS NOT NULL THEN
        SELECT e.seq, e.lane, {indexed_type} AS type INTO head FROM {table} e WHERE e.seq = taken[1] AND e.retry_at IS NULL;
        IF batch_sizes IS NOT NULL THEN
            max_events := batch_sizes[array_position(types, head.type)];
            max_per_key := max_events;
            open_types := ARRAY(SELECT CASE WHEN name = head.type THEN name END FROM unnest(types) name);
        END IF;
        -- Each key of a batch costs an update of its next event, so keys with a backlog are taken only as far as needed.
        IF head.seq IS NOT NULL AND max_events > 1 THEN
            IF max_per_key > 1 THEN
                followers := {table_followers}(head.lane, head.seq, open_types, least(max_events, max_per_key) - 1);
            END IF;
            keys_left := ceil(max_events / (cardinality(followers) + 1.0)) - 1;
            taken := taken || {table_claim}(open_types, bookmarks, keys_left, head.seq);
        END IF;
    END IF;

    -- After a long scan, the bookmarks move to the first free events. An event can commit before its bookmark, so they
    -- expire after a millisecond for each page that they save. JSON's times do not depend on the session's DateStyle.
    pages := {pages_read} - pages;
    IF pages > 40 + 12 * cardinality(types) + 4 * cardinality(taken) THEN
        PERFORM set_config(setting, ARRAY[
            CASE WHEN bookmarks IS NULL THEN to_json(clock_timestamp() + least(pages, 5000) * interval '1 ms') #>> '{}' ELSE saved[1] END,
            types::text,
            array_agg(to_json(least(clock_timestamp() - interval '200 ms', (
                SELECT {due_time} FROM {table} e WHERE {is_due} AND {is_free} ORDER BY 1 LIMIT 1))) #>> '{}' ORDER BY queue)::text]::text, false)
        FROM {queues};
    END IF;

    -- The other keys share the remaining room.
    keys_left := cardinality(taken) - 1;
    IF max_per_key > 1 AND keys_left > 0 THEN
        FOR head IN SELECT seq, lane FROM {table} WHERE seq = ANY (taken[2:]) LOOP
            EXIT WHEN cardinality(taken) + cardinality(followers) >= max_events;
            followers := followers || {table_followers}(head.lane, head.seq, open_types,
                least(max_per_key - 1, (max_events - cardinality(taken) - cardinality(followers)) / keys_left));
            keys_left := keys_left - 1;
        END LOOP;
    END IF;
    taken := taken || followers;

    IF cardinality(taken) > 0 THEN
        -- The scan of the primary key returns the rows in order.
        FOR event IN DELETE FROM {table} WHERE seq = ANY (taken) RETURNING * LOOP
            contexts := contexts || event.tracingspancontext;
            RETURN NEXT event;
        END LOOP;
        -- The outbox's column default reads the context. After events with different contexts, the cause of a write is unknown.
        IF current_setting('pillion.has_taken', true) = 'on' THEN
            contexts := contexts || current_setting('pillion.taken_context', true);
        END IF;
        -- An assignment costs less than PERFORM.
        contexts[1] := set_config('pillion.taken_context', CASE WHEN contexts[1] = ALL (contexts) THEN contexts[1] ELSE '' END, true)
            || set_config('pillion.has_taken', 'on', true);
    ELSIF current_setting('pillion.seen_fate', true) = 'aborted' THEN
        -- A transaction with a handler would keep these rows locked, and could lose the record of their failure.
        PERFORM {table_fail_rollbacks}(types, bookmarks);
    ELSIF row_security_active('{table}') THEN
        IF NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = to_regclass('{table}')) THEN
            RAISE WARNING 'row-level security hides all events from role %', current_user;
        END IF;
    END IF;
END
$pillion$;
