-- The function that declares the revision is replaced last, so that this still sees the earlier one.
DO $pillion$
DECLARE
    events CONSTANT regclass := '{table}';
    target text;
    role_name text;
BEGIN
    IF {installed_revision} NOT BETWEEN 1 AND {revision} - 1 THEN
        RETURN;
    END IF;
    -- A process that still delivers with an older revision loses its token, and then refuses this one.
    UPDATE {table_owner} SET token = ~token;
    -- A success writes no history, so earlier failures are copied now. The limit bounds the time for which the table is
    -- locked. The other events get their history when they fail again or are discarded.
    INSERT INTO {table_history} ({history_columns}, failures, was_handled)
    SELECT {history_values}, e.attempts, {was_handled}
    FROM {table} e WHERE e.predates_history AND e.retry_at IS NOT NULL AND e.attempts > 0 LIMIT 50000
    ON CONFLICT DO NOTHING;
    -- The objects of later revisions get the same owner and the same users as the table of events.
    FOREACH target IN ARRAY ARRAY[{added_objects}] LOOP
        BEGIN
            EXECUTE format('ALTER %s OWNER TO %s', target, (SELECT relowner::regrole FROM pg_class WHERE oid = events));
        EXCEPTION WHEN insufficient_privilege THEN NULL;
        END;
    END LOOP;
    FOR role_name IN
        SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner))) WHERE oid = events AND privilege_type = 'DELETE'
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON {type_tables} TO %s', role_name);
        EXECUTE format('GRANT SELECT, UPDATE ON SEQUENCE {table_worker_version} TO %s', role_name);
        EXECUTE format('GRANT EXECUTE ON FUNCTION {added_functions} TO %s', role_name);
        EXECUTE format('GRANT SELECT (name) ON {table_owner} TO %s', role_name);
    END LOOP;
END $pillion$;

-- Deletes and returns events of every type. It fails once a worker has named its types.
CREATE OR REPLACE FUNCTION {table_take}(max_events integer DEFAULT 1) RETURNS SETOF {table}
LANGUAGE plpgsql STRICT AS $pillion$
DECLARE
    revision CONSTANT integer := {revision};
BEGIN
    RETURN QUERY SELECT * FROM {table_take_types}(NULL, max_events);
END
$pillion$;
