-- The guard of a worker that does not check its handlers' statements, such as a hand-written one. It calls `_session` on each
-- new connection, and then sends the statements that it returns.
--
-- Each attempt ends with a reset of the session, which would also remove the settings of the pool's hooks. Each take
-- therefore applies a copy of them. Invariant: a session never gains a setting from that copy, because a pooler gives the
-- session to other clients afterwards.

-- Returns the statements with which a worker handles events on this connection, and a text that identifies the server's
-- current run. Call it in a transaction that the service's own library has begun, so that it sees the service's isolation
-- level and settings. `batch_sizes` has the most events that the handler of each type takes at once.
--
-- `take_sql` begins a transaction and takes events, and `commit_sql` or `rollback_sql` ends their attempt. A commit and the
-- next take can share one round trip. For drivers that return rows only from a single statement, `take_sql` has exactly one
-- semicolon that a space follows, and the statement after it returns the events.
CREATE OR REPLACE FUNCTION {table_session}(types text[], batch_sizes integer[], limit_seconds double precision, concurrency integer,
    OUT server text, OUT take_sql text, OUT commit_sql text, OUT rollback_sql text)
LANGUAGE plpgsql AS $pillion$
DECLARE
    isolation CONSTANT text := current_setting('transaction_isolation');
    role_name CONSTANT text := current_setting('role');
    settings CONSTANT text := replace({table_own_settings}()::text, '; ', E';\\u0020');
    apply_role_sql text;
    apply_settings_sql text;
BEGIN
    PERFORM {table_require_primary}();
    PERFORM {table_require_isolation}(isolation, concurrency);
    IF role_name <> 'none' THEN
        apply_role_sql := format('SELECT set_config(''pillion.session_role'', current_setting(''role''), true), '
            'set_config(''role'', %L, true)', role_name);
    END IF;
    IF settings IS NOT NULL THEN
        apply_settings_sql := format('SELECT %s(%L)', '{table_apply_settings}', settings);
    END IF;

    server := extract(epoch FROM pg_postmaster_start_time());
    take_sql := concat_ws(E';\n', 'BEGIN ISOLATION LEVEL ' || isolation, apply_role_sql, apply_settings_sql)
        || format('; SELECT * FROM %s(%L, %L, %s)', '{table_next}', types,
            CASE WHEN 1 < ANY (batch_sizes) THEN batch_sizes END, least(limit_seconds, 2000000));
    -- Deferred triggers run first, because they may need the handler's settings.
    commit_sql := concat_ws('; ', 'SET CONSTRAINTS ALL IMMEDIATE', {table_reset_role_sql}(),
        format('SELECT %s(%L, %L, true)', '{table_finish}', settings, {bookmarks_setting}), 'COMMIT');
    -- A handler cannot release a session's advisory lock once its transaction has failed.
    rollback_sql := concat_ws('; ', 'ROLLBACK', {table_reset_role_sql}(), apply_settings_sql,
        format('SELECT %s(%L, %L, false), pg_advisory_unlock_all()', '{table_finish}', settings, {bookmarks_setting}));
END
$pillion$;

-- Returns the settings that RESET ALL would change, which are those that this session's own statements have made. A setting
-- of the role, the database or the URL may be a secret. It survives a reset, and so is never part of the result.
CREATE OR REPLACE FUNCTION {table_own_settings}() RETURNS jsonb
LANGUAGE plpgsql AS $pillion$
DECLARE
    -- A stored expression that matches this calls `current_setting`.
    reader CONSTANT text := format(':funcid (%s|%s) ', 'current_setting(text)'::regprocedure::oid, 'current_setting(text, boolean)'::regprocedure::oid);
    settings jsonb;
    setting_name text;
    own_value text;
BEGIN
    SELECT jsonb_object_agg(name, current_setting(name)) INTO settings FROM pg_settings
    WHERE source = 'session' AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable');

    -- pg_settings omits custom settings, such as `app.tenant`, so their names come from the code that reads them.
    FOR setting_name IN
        SELECT DISTINCT parts[1] FROM (
            SELECT CASE WHEN prosrc = '' THEN pg_get_functiondef(oid) ELSE prosrc END FROM pg_proc WHERE oid >= 16384
            UNION ALL SELECT concat(qual, with_check) FROM pg_policies
            UNION ALL SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adbin::text ~ reader
            UNION ALL SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ reader
        ) readers (code), regexp_matches(code, 'current_setting\(\s*''((?!pillion\.)\w+\.[\w.]+)''', 'gi') parts
        WHERE parts[1] NOT IN (SELECT name FROM pg_settings)
    LOOP
        BEGIN
            own_value := current_setting(setting_name, true);
            CONTINUE WHEN own_value IS NULL;
            -- With a null value, set_config resets the setting and returns the result.
            IF own_value <> set_config(setting_name, NULL, true) THEN
                PERFORM set_config(setting_name, own_value, true);
                settings := coalesce(settings, '{}') || jsonb_build_object(setting_name, own_value);
            END IF;
        EXCEPTION WHEN insufficient_privilege THEN
            -- An extension's setting can be hidden from this role, which then cannot have changed it either.
            NULL;
        END;
    END LOOP;
    RETURN settings;
END
$pillion$;

-- Gives this transaction those of the `settings` that its session lacks, and notes their names for `_finish`.
CREATE OR REPLACE FUNCTION {table_apply_settings}(settings jsonb) RETURNS void
LANGUAGE plpgsql AS $pillion$
DECLARE
    lacking CONSTANT text[] := ARRAY(SELECT key FROM jsonb_each_text(settings) WHERE current_setting(key, true) IS DISTINCT FROM value);
BEGIN
    PERFORM set_config(key, settings ->> key, true) FROM unnest(lacking) key;
    PERFORM set_config('pillion.local_settings', lacking::text, true);
END
$pillion$;
