-- The functions with which a service sends events. They run in the caller's transaction, with the caller's privileges.
-- Without a trace context, that of the handler or the column's default applies. A function of your own with one of these names is kept.
DO $pillion$
DECLARE
    created text[];
    role_name text;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = '{schema}'::regnamespace AND proname = 'emit') THEN
        created := created || '{schema}.emit'::text;
        CREATE FUNCTION {schema}.emit(aggregate text, key text, event_type text, payload jsonb, trace_context text DEFAULT NULL)
        RETURNS uuid LANGUAGE plpgsql AS $function$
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
        END $function$;
    END IF;
    IF NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = '{schema}'::regnamespace AND proname = 'schedule') THEN
        created := created || '{schema}.schedule'::text;
        CREATE FUNCTION {schema}.schedule(
            aggregate text, key text, event_type text, payload jsonb, deliver_at timestamptz, trace_context text DEFAULT NULL
        ) RETURNS uuid LANGUAGE plpgsql AS $function$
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
        END $function$;
    END IF;
    IF NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = '{schema}'::regnamespace AND proname = 'cancel') THEN
        created := created || '{schema}.cancel'::text;
        CREATE FUNCTION {schema}.cancel(aggregate text, key text, event_type text) RETURNS boolean LANGUAGE plpgsql AS $function$
        #variable_conflict use_variable
        BEGIN
            DELETE FROM {schema}.scheduled_events e WHERE e.aggregateid = key AND e.aggregatetype = aggregate AND e.type = event_type;
            RETURN FOUND;
        END $function$;
    END IF;
    -- The roles that can send already keep that ability, even if the database denies new functions to PUBLIC.
    FOR role_name IN
        SELECT DISTINCT grantee::regrole::text FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = to_regclass('{schema}.outbox') AND privilege_type = 'INSERT' AND grantee <> 0 AND created IS NOT NULL
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', array_to_string(created, ', '), role_name);
    END LOOP;
END $pillion$;
