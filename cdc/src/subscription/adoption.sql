-- When the objects of a later revision are added to older tables, they get the same owner and the same users.
DO $pillion$
DECLARE
    events CONSTANT regclass := '{table}';
    has_types CONSTANT boolean := obj_description('{table_workers}'::regclass, 'pg_class') IS NOT NULL;
    target text;
    role_name text;
BEGIN
    IF has_types AND obj_description('{table_worker_version}'::regclass, 'pg_class') IS NOT NULL THEN
        RETURN;
    END IF;
    IF NOT has_types AND EXISTS (SELECT FROM {table_owner}) THEN
        PERFORM setval('{table_take_time}', extract(epoch FROM now())::bigint);
    END IF;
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
        EXECUTE format('GRANT SELECT, UPDATE ON SEQUENCE {table_take_time}, {table_worker_version} TO %s', role_name);
        EXECUTE format('GRANT EXECUTE ON FUNCTION {added_functions} TO %s', role_name);
        EXECUTE format('GRANT INSERT ON {table} TO %s', role_name);
        EXECUTE format('GRANT SELECT (name) ON {table_owner} TO %s', role_name);
    END LOOP;
END $pillion$;

COMMENT ON TABLE {table_types} IS {comment};
COMMENT ON TABLE {table_workers} IS {comment};
COMMENT ON TABLE {table_aside} IS {comment};
COMMENT ON TABLE {table_skipped} IS {comment};
COMMENT ON SEQUENCE {table_worker_version} IS 'The version of the oldest running worker.';
