-- The functions with which a service sends events. They run in the caller's transaction, with the caller's privileges.
-- Without a trace context, that of the handler or the column's default applies.
DO $pillion$
DECLARE
    it record;
    function_name text;
    is_new boolean;
    role_name text;
BEGIN
    FOR it IN SELECT * FROM (VALUES
        ('emit', 'aggregate text, key text, event_type text, payload jsonb, trace_context text DEFAULT NULL', 'uuid', $function$
        #variable_conflict use_variable
        DECLARE
            event_id CONSTANT uuid := gen_random_uuid();
        BEGIN
            trace_context := coalesce(trace_context, nullif(current_setting('pillion.taken_context', true), ''));
            IF trace_context IS NULL THEN
                INSERT INTO {schema}.outbox (id, aggregatetype, aggregateid, type, payload)
                VALUES (event_id, aggregate, key, event_type, payload);
            ELSE
                INSERT INTO {schema}.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
                VALUES (event_id, aggregate, key, event_type, payload, trace_context);
            END IF;
            RETURN event_id;
        END $function$),
        ('schedule', 'aggregate text, key text, event_type text, payload jsonb, deliver_at timestamp with time zone, '
            'trace_context text DEFAULT NULL', 'uuid', $function$
        #variable_conflict use_variable
        DECLARE
            event_id CONSTANT uuid := gen_random_uuid();
        BEGIN
            trace_context := coalesce(trace_context, nullif(current_setting('pillion.taken_context', true), ''));
            IF trace_context IS NULL THEN
                INSERT INTO {schema}.scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at)
                VALUES (event_id, aggregate, key, event_type, payload, deliver_at);
            ELSE
                INSERT INTO {schema}.scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at, tracingspancontext)
                VALUES (event_id, aggregate, key, event_type, payload, deliver_at, trace_context);
            END IF;
            RETURN event_id;
        END $function$),
        ('cancel', 'aggregate text, key text, event_type text', 'boolean', $function$
        #variable_conflict use_variable
        BEGIN
            DELETE FROM {schema}.scheduled_events e WHERE e.aggregateid = key AND e.aggregatetype = aggregate AND e.type = event_type;
            RETURN FOUND;
        END $function$)
    ) functions (name, parameters, result, body)
    LOOP
        -- A function is kept if it is current, or if its parameters show that it is your own.
        CONTINUE WHEN EXISTS (SELECT FROM pg_proc WHERE pronamespace = '{schema}'::regnamespace AND proname = it.name
            AND (prosrc = it.body OR pg_get_function_identity_arguments(oid) <> replace(it.parameters, ' DEFAULT NULL', '')));
        function_name := '{schema}.' || it.name;
        is_new := to_regproc(function_name) IS NULL;
        EXECUTE format('CREATE OR REPLACE FUNCTION %s(%s) RETURNS %s LANGUAGE plpgsql AS %L', function_name, it.parameters, it.result, it.body);
        -- The roles that can send already keep that ability, even if the database denies new functions to PUBLIC.
        FOR role_name IN
            SELECT DISTINCT grantee::regrole::text FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
            WHERE oid = to_regclass('{schema}.outbox') AND privilege_type = 'INSERT' AND grantee <> 0 AND is_new
        LOOP
            EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', function_name, role_name);
        END LOOP;
    END LOOP;
END $pillion$;
