-- The guard of pillion's own libraries, which check each of a handler's statements and so need no copy of the settings.
-- A library calls `_open` on each new connection. It then begins each transaction in its ORM's way, and sends the
-- statements that `_open` has returned.

-- Returns the statements with which a library handles events on this connection. Call it outside the ORM's transactions,
-- whose hooks may make local settings, and pass their `isolation` level unless it is the session's default.
--
--   server                 Identifies the server's current run.
--   backend                Identifies the session. Through a pooler in transaction mode, later transactions have others.
--   take_sql               Takes the next event or batch.
--   finish_sql             Precedes the commit, which fails without it.
--   finish_with_reset_sql  Replaces `finish_sql` if the session has no settings of a pool's hooks, or other clients may get it.
--   sending_check_sql      Fails in any other transaction of this database than the attempt's. A library replaces
--                          ATTEMPT_ID, and runs it before a handler sends on anything but its own connection.
CREATE OR REPLACE FUNCTION {table_open}(types text[], batch_sizes integer[], limit_seconds double precision, concurrency integer,
    isolation text DEFAULT NULL, OUT server text, OUT backend integer, OUT subscription text, OUT take_sql text,
    OUT finish_sql text, OUT finish_with_reset_sql text, OUT sending_check_sql text)
LANGUAGE plpgsql AS $pillion$
DECLARE
    -- PgBouncer keeps these settings for each client, and would take a reset for that client's choice.
    client_names CONSTANT text[] := '{application_name,client_encoding,DateStyle,standard_conforming_strings,TimeZone}';
    spared_sql text;
BEGIN
    PERFORM {table_require_primary}();
    PERFORM {table_require_isolation}(coalesce(isolation, current_setting('default_transaction_isolation')), concurrency);
    server := extract(epoch FROM pg_postmaster_start_time());
    backend := pg_backend_pid();
    SELECT name INTO subscription FROM {table_owner};

    take_sql := format('SELECT * FROM %s(%L, %L, %s)', '{table_start}', types,
        CASE WHEN 1 < ANY (batch_sizes) THEN batch_sizes END, least(limit_seconds, 2000000));
    -- Deferred triggers run first, because the statement's timeout does not apply to a commit.
    finish_sql := 'SET CONSTRAINTS ALL IMMEDIATE; CLOSE pillion_attempt';

    -- The reset spares what the pooler itself has set, as with its `connect_query`, unless a handler has changed that.
    -- The statement is planned for each event, so it has no subquery.
    SELECT coalesce(string_agg(format('CASE WHEN %s THEN %L::jsonb ELSE ''{}'' END',
        CASE WHEN name = ANY (client_names) THEN 'true' ELSE format('current_setting(%L) = %L', name, current_setting(name)) END,
        jsonb_build_object(name, current_setting(name))), ' || '), 'NULL')
    INTO spared_sql FROM pg_settings WHERE source = 'session' AND name !~ '^transaction_|\.';
    finish_with_reset_sql := format('SET CONSTRAINTS ALL IMMEDIATE; %s; SELECT %s(%s, %L, true)',
        {table_reset_role_sql}(), '{table_finish}', spared_sql, {bookmarks_setting});

    sending_check_sql := format($check$DO $$ BEGIN
        IF extract(epoch FROM pg_postmaster_start_time()) = %s AND hashtext(current_database()) = %s
            AND txid_current_if_assigned() IS DISTINCT FROM ATTEMPT_ID
        THEN
            RAISE invalid_transaction_state USING MESSAGE = 'in a handler, emit, schedule and cancel need the transaction of its '
                'event, because each retry would repeat them in any other. Pass the connection or session that the handler has got';
        END IF;
    END $$$check$, server, hashtext(current_database()));
END
$pillion$;

-- Takes the next event or batch, and begins its attempt. A commit runs the query of each cursor that is declared WITH HOLD,
-- so a commit before `finish_sql` fails. It also ends the session, so a handler cannot catch that error and write on.
CREATE OR REPLACE FUNCTION {table_start}(types text[], batch_sizes integer[], limit_seconds double precision)
RETURNS TABLE (seq bigint, id text, type text, key text, payload text, encoding text, headers text, tracingspancontext text, topic text,
    partition integer, record_offset bigint, attempts integer, error text, sent_at double precision, is_redelivery boolean, attempt bigint)
LANGUAGE plpgsql {index_plans} AS $pillion$
BEGIN
    RETURN QUERY SELECT e.seq, e.id, e.type, e.key, e.payload, e.encoding, e.headers::text, e.tracingspancontext, e.topic,
        e.partition, e.record_offset, e.attempts, e.error, date_part('epoch', coalesce(e.record_time, e.received_at)),
        -- The first test spares most events the hash of their payload.
        EXISTS (SELECT FROM {table_history} h WHERE h.fingerprint = {fingerprint} AND {has_past}
            AND CASE WHEN h.redeliveries > 0 OR h.forgotten_hash IS NOT NULL THEN h.variant = {variant} END OFFSET 0),
        txid_current()
    FROM {table_take_types}(types, batch_sizes => batch_sizes) e;
    IF FOUND THEN
        attempt := {table_attempt}(limit_seconds);
        EXECUTE 'DECLARE pillion_attempt NO SCROLL CURSOR WITH HOLD FOR SELECT {table_end_session}()';
    END IF;
END
$pillion$;

CREATE OR REPLACE FUNCTION {table_end_session}() RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    SET LOCAL exit_on_error = on;
    PERFORM {table_refuse_commit}();
END
$pillion$;
