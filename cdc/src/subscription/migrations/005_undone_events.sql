-- The state of events that their sender has lost. A 'held' event was waiting when the broker was restored to an earlier
-- time, and needs a person's decision. A 'handled' event took effect before the loss was known. An 'applied' row has the id
-- of a finding that these tables reflect.
DO $pillion$
DECLARE
    role_name text;
BEGIN
    IF to_regclass('{table_undone}') IS NOT NULL THEN
        RETURN;
    END IF;
    CREATE TABLE {table_undone} (
        hash      uuid PRIMARY KEY,
        state     text NOT NULL CHECK (state IN ('held', 'handled', 'applied')),
        event     jsonb,
        stored_at timestamptz NOT NULL DEFAULT now()
    );
    COMMENT ON TABLE {table_undone} IS {comment};
    -- It gets the owner and the users of the remembered ids.
    FOR role_name IN
        SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = '{table_ids}'::regclass AND privilege_type = 'DELETE'
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON {table_undone} TO %s', role_name);
    END LOOP;
    BEGIN
        EXECUTE format('ALTER TABLE {table_undone} OWNER TO %s', (SELECT relowner::regrole FROM pg_class WHERE oid = '{table_ids}'::regclass));
    EXCEPTION WHEN insufficient_privilege THEN NULL;
    END;
END $pillion$;
