-- The logic that all workers share. A worker gets its statements from libraries.sql or sessions.sql. It calls `_report` of
-- outcomes.sql after each rollback, and `_heartbeat` on a connection of its own.

-- A worker calls this every five seconds, in a transaction of its own. It requests the types unless they are null, gives up
-- those of `given_up` that no other worker requests, and records the version of a generated worker. The result has messages
-- for the worker's log.
CREATE OR REPLACE FUNCTION {table_heartbeat}(types text[], worker_version integer DEFAULT NULL, given_up text[] DEFAULT NULL)
RETURNS SETOF text LANGUAGE plpgsql SET lock_timeout = '10s' AS $pillion$
DECLARE
    now_seconds CONSTANT bigint := extract(epoch FROM clock_timestamp());
BEGIN
    PERFORM {table_require_primary}();
    PERFORM setval('{table_worker_version}', now_seconds * 1000 + worker_version) FROM {table_worker_version}
    WHERE worker_version BETWEEN 1 AND 999 AND abs(now_seconds - last_value / 1000)
        >= CASE WHEN worker_version < last_value % 1000 THEN 0 WHEN worker_version = last_value % 1000 THEN 10 ELSE 30 END;
    IF cardinality(given_up) > 0 THEN
        PERFORM {table_give_up}(given_up);
    END IF;
    IF types IS NOT NULL THEN
        RETURN QUERY SELECT {table_request}(types, given_up);
    END IF;
END
$pillion$;

-- Fails on a server that has become read-only. ALTER DATABASE does not change an open session, so its setting is read too.
-- A setting of the role or of the connection takes precedence over that one.
CREATE OR REPLACE FUNCTION {table_require_primary}() RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    IF EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) entry
        WHERE setrole = 0 AND datname = current_database() AND entry ~* '^default_transaction_read_only=(on|t|y|1)')
    THEN
        PERFORM set_config('transaction_read_only', 'on', true) FROM pg_settings
        WHERE name = 'default_transaction_read_only' AND source NOT IN ('user', 'database user', 'client', 'session');
    END IF;
    {refuse_read_only}
END
$pillion$;

CREATE OR REPLACE FUNCTION {table_require_isolation}(isolation text, concurrency integer) RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    IF isolation = 'serializable' AND concurrency > 1 THEN
        RAISE feature_not_supported USING MESSAGE = 'the connection uses the isolation level SERIALIZABLE, at which concurrent '
            'handlers would keep aborting each other. Set the concurrency to 1, or give the worker a connection with a lower level';
    END IF;
END
$pillion$;

-- Returns the statements that undo a handler's change of the role, which RESET ALL does not. The rest of the transaction gets
-- the current role, because it may be the only one that can use this schema.
CREATE OR REPLACE FUNCTION {table_reset_role_sql}() RETURNS text
LANGUAGE sql STABLE AS $pillion$
    SELECT CASE current_setting('role') WHEN 'none' THEN 'RESET ROLE' ELSE format(
        'SELECT set_config(''role'', CASE current_setting(''pillion.session_role'', true) WHEN %1$L THEN %1$L END, false) '
        'WHERE current_setting(''role'') <> %1$L; SELECT set_config(''role'', %1$L, true)',
        current_setting('role')) END
$pillion$;

-- Takes the next event or batch, and begins its attempt. From now on, the transaction cannot commit before `_finish`, because
-- a commit runs the query of each cursor that is declared WITH HOLD.
CREATE OR REPLACE FUNCTION {table_next}(types text[], batch_sizes integer[], limit_seconds double precision)
RETURNS TABLE (seq bigint, id text, type text, key text, payload text, encoding text, headers jsonb, tracingspancontext text, topic text,
    partition integer, record_offset bigint, attempts integer, error text, sent_at double precision, attempt bigint)
LANGUAGE plpgsql AS $pillion$
BEGIN
    RETURN QUERY SELECT e.seq, e.id, e.type, e.key, e.payload, e.encoding, e.headers, e.tracingspancontext, e.topic,
        e.partition, e.record_offset, e.attempts, e.error, date_part('epoch', coalesce(e.record_time, e.received_at)), txid_current()
    FROM {table_take_types}(types, batch_sizes => batch_sizes) e;
    IF FOUND THEN
        attempt := {table_attempt}(limit_seconds);
        EXECUTE 'DECLARE pillion_attempt NO SCROLL CURSOR WITH HOLD FOR SELECT {table_refuse_commit}()';
    END IF;
END
$pillion$;

CREATE OR REPLACE FUNCTION {table_refuse_commit}() RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    RAISE invalid_transaction_termination USING MESSAGE = 'a handler must not commit the transaction of its event';
END
$pillion$;

-- Resets the session, except for those of the `settings` that `_apply_settings` has not found missing from it. With
-- `is_committing`, it lets the attempt commit, and fails if the transaction is not the one that took the events.
CREATE OR REPLACE FUNCTION {table_finish}(settings jsonb, bookmarks_setting text, is_committing boolean) RETURNS void
LANGUAGE plpgsql AS $pillion$
DECLARE
    guard refcursor := 'pillion_attempt';
    bookmarks CONSTANT text := current_setting(bookmarks_setting, true);
    durability CONSTANT text := current_setting('synchronous_commit');
    local_names CONSTANT text := nullif(current_setting('pillion.local_settings', true), '');
    assigned text;
BEGIN
    IF is_committing AND txid_current_if_assigned() IS NULL THEN
        RAISE invalid_transaction_termination USING MESSAGE = 'the handler has ended the transaction of its event';
    ELSIF is_committing THEN
        CLOSE guard;
    END IF;
    RESET ALL;
    IF settings IS NOT NULL THEN
        PERFORM set_config(key, value, false) FROM jsonb_each_text(settings - coalesce(local_names::text[], '{}'));
    END IF;
    IF bookmarks <> '' THEN
        assigned := set_config(bookmarks_setting, bookmarks, false);
    END IF;
    IF durability <> current_setting('synchronous_commit') THEN
        assigned := set_config('synchronous_commit', durability, true);
    END IF;
END
$pillion$;

-- Starts an attempt at the event that this transaction has taken, and returns the attempt's id. The worker enforces the
-- time limit. If the worker itself freezes, PostgreSQL ends the transaction a little later. A lower timeout stays in effect.
CREATE OR REPLACE FUNCTION {table_attempt}(limit_seconds double precision) RETURNS bigint
LANGUAGE plpgsql AS $pillion$
DECLARE
    timeout_ms CONSTANT integer := least(limit_seconds + 5, 2000000) * 1000;
    setting text;
BEGIN
    FOREACH setting IN ARRAY ARRAY['statement_timeout', 'idle_in_transaction_session_timeout'] LOOP
        IF current_setting(setting)::interval NOT BETWEEN interval '1 ms' AND timeout_ms * interval '1 ms' THEN
            setting := set_config(setting, timeout_ms::text, true);
        END IF;
    END LOOP;
    RETURN txid_current();
END
$pillion$;
