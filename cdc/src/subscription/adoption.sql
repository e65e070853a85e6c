-- When the objects for event types are added to older tables, they get the same owner and the same users.
DO $pillion$
DECLARE
    events CONSTANT regclass := '{table}';
    target text;
    role_name text;
BEGIN
    IF obj_description('{table_workers}'::regclass, 'pg_class') IS NOT NULL THEN
        RETURN;
    END IF;
    IF EXISTS (SELECT FROM {table_owner}) THEN
        PERFORM setval('{table_take_time}', extract(epoch FROM now())::bigint);
    END IF;
    FOREACH target IN ARRAY ARRAY[{type_objects}] LOOP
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
        EXECUTE format('GRANT SELECT, UPDATE ON SEQUENCE {table_take_time} TO %s', role_name);
        EXECUTE format('GRANT EXECUTE ON FUNCTION {type_functions} TO %s', role_name);
        EXECUTE format('GRANT INSERT ON {table} TO %s', role_name);
        EXECUTE format('GRANT SELECT (name) ON {table_owner} TO %s', role_name);
    END LOOP;
END $pillion$;

COMMENT ON TABLE {table_types} IS {comment};
COMMENT ON TABLE {table_workers} IS {comment};
COMMENT ON TABLE {table_aside} IS {comment};
COMMENT ON TABLE {table_skipped} IS {comment};
