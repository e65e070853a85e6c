-- Pillion's setup of the database of app.

-- The publication. It replicates only inserts, so rows can be deleted at any time, even in the same transaction.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = 'pillion_outbox_app') THEN
    CREATE PUBLICATION "pillion_outbox_app" WITH (publish = 'insert', publish_via_partition_root = true);
  END IF;
END $$;

-- The database's owner can restore a dump only if it owns each publication.
DO $$ DECLARE
  database_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it text;
BEGIN
  FOR it IN SELECT name FROM (SELECT '"pillion_outbox_app"', pubowner FROM pg_publication p WHERE pubname = 'pillion_outbox_app' AND NOT puballtables
      AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = p.tableoid AND refobjid = p.oid)
      AND has_database_privilege((SELECT datdba FROM pg_database WHERE datname = current_database()), current_database(), 'CREATE')) objects (name, holder)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, database_owner, 'USAGE')
      AND NOT pg_has_role(database_owner, holder, 'MEMBER')
  LOOP
    BEGIN
      EXECUTE format('ALTER PUBLICATION %s OWNER TO %s', it, database_owner::regrole);
    EXCEPTION WHEN insufficient_privilege OR lock_not_available THEN NULL;
    END;
  END LOOP;
END $$;

-- The schema.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pillion') THEN
    CREATE SCHEMA "pillion";
  END IF;
END $$;

-- The outbox table. A service inserts each event in the same transaction as the change that it describes.
DO $$ BEGIN
  IF to_regclass('"pillion"."outbox"') IS NULL THEN
    CREATE TABLE "pillion"."outbox" (
      id                 uuid         PRIMARY KEY DEFAULT gen_random_uuid(),
      aggregatetype      varchar(255) NOT NULL,  -- selects the topic: outbox.event.<aggregatetype>
      aggregateid        varchar(255) NOT NULL,  -- the record key: events with the same key stay in order
      type               varchar(255) NOT NULL,  -- sent as the header `type`
      payload            jsonb,                  -- the record value; NULL is a tombstone
      tracingspancontext text,                   -- `traceparent` and `tracestate`, to continue the trace in consumers
      created_at         timestamptz  NOT NULL DEFAULT clock_timestamp(),  -- for pruning and recovery; not part of the event
      seq                bigint       GENERATED ALWAYS AS IDENTITY  -- the order in which a recovery publishes the rows
    );
BEGIN
DECLARE
  tables CONSTANT text[] := ARRAY['"pillion"."outbox"'];
  names CONSTANT name[] := ARRAY['tracingspancontext', 'traceparent'];
  -- The default calls only built-in functions, so an insert needs no further privilege.
  taken CONSTANT text := $x$nullif(current_setting('pillion.taken_context', true), '')$x$;
  -- Only a comment that ends the statement counts, and no string can. It is parsed once for all rows of the statement.
  -- Another comment, white space, semicolons or JDBC's RETURNING clause may follow. Groups would be much slower.
  ambient CONSTANT text := $x$nullif(split_part(CASE
      WHEN starts_with(current_setting('pillion.statement_context', true), statement_timestamp()::text)
      THEN current_setting('pillion.statement_context', true)
      ELSE set_config('pillion.statement_context', concat(statement_timestamp(), '|', left(substring(
        split_part(right(current_query(), 2000), $k$traceparent='$k$, -1),
        '^00-[0-9a-f-]{52}''[^$*]*[*]/[^!-:<-~]*$|^00-[0-9a-f-]{52}''[^$*]*[*]/ */[*][^$*]*[*]/[^!-:<-~]*$'
        '|^00-[0-9a-f-]{52}''[^$*]*[*]/.RETURNING [^$'']*$'
      ), 55)), true) END, '|', 2), ''),
    substring(current_setting('application_name'), '^00-[0-9a-f-]{52}$')$x$;
  target regclass;
  col record;
  expression text;
BEGIN
  IF EXISTS (SELECT FROM pg_proc WHERE proname IN ('current_query', 'current_setting', 'set_config')
             AND pronamespace = 'pg_catalog'::regnamespace AND NOT has_function_privilege('public', oid, 'EXECUTE')) THEN
    RAISE 'the trace context gets no default, because not every role may call current_query, current_setting and set_config';
  END IF;
  FOREACH target IN ARRAY tables LOOP
    IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = target AND attname = ANY (names)) THEN
      EXECUTE format('ALTER TABLE %s ADD %I text', target, names[1]);
    END IF;
    -- The connector prefers the first name, so a default there would hide an explicit value in the second.
    SELECT attname, attnum, atttypid::regtype::text AS type, pg_get_expr(adbin, adrelid) AS old,
      coalesce(nullif(atttypmod, -1) - 4, CASE attname WHEN 'traceparent' THEN 55 END) AS width INTO col
    FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid = target AND attname = ANY (names) ORDER BY attname = names[1] LIMIT 1;
    CONTINUE WHEN strpos(col.old, 'pillion.taken_context') > 0;
    IF col.old !~ '^NULL' OR col.width < 55 OR col.type NOT IN ('text', 'character varying', 'character', 'json', 'jsonb')
      OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = target AND col.attnum = ANY (conkey) AND contype <> 'n')
      OR EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND (refobjid, refobjsubid) = (target, col.attnum))
    THEN
      RAISE 'column % of % cannot get the default. Give it the type text, without a default, constraint or index', col.attname, target;
    END IF;
    expression := format('coalesce(%s, %s)', CASE WHEN col.width IS NULL THEN taken
      ELSE format($x$CASE WHEN length(%1$s) <= %2$s THEN %1$s ELSE substring(%1$s, '^traceparent=(.{55})') END$x$,
        taken, CASE col.attname WHEN 'traceparent' THEN 0 ELSE col.width END) END, ambient);
    EXECUTE format('ALTER TABLE %s ALTER %I SET DEFAULT %s(%s)', target, col.attname,
      CASE WHEN col.type IN ('json', 'jsonb') THEN 'to_' || col.type END, expression);
  END LOOP;
END;
EXCEPTION WHEN raise_exception THEN
  RAISE WARNING '%', SQLERRM;
END;
  END IF;
END $$;

-- The functions with which a service sends events. They run in the caller's transaction, with the caller's privileges.
-- Without a trace context, that of the handler or the column's default applies. A function of your own with one of these names is kept.
DO $pillion$
DECLARE
    created text[];
    role_name text;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = 'pillion'::regnamespace AND proname = 'emit') THEN
        created := created || 'pillion.emit'::text;
        CREATE FUNCTION pillion.emit(aggregate text, key text, event_type text, payload jsonb, trace_context text DEFAULT NULL)
        RETURNS uuid LANGUAGE plpgsql AS $function$
        #variable_conflict use_variable
        DECLARE
            event_id CONSTANT uuid := gen_random_uuid();
        BEGIN
            trace_context := coalesce(trace_context, nullif(current_setting('pillion.taken_context', true), ''));
            IF trace_context IS NULL THEN
                INSERT INTO pillion.outbox (id, aggregatetype, aggregateid, type, payload)
                VALUES (event_id, aggregate, key, event_type, payload);
            ELSE
                INSERT INTO pillion.outbox (id, aggregatetype, aggregateid, type, payload, tracingspancontext)
                VALUES (event_id, aggregate, key, event_type, payload, trace_context);
            END IF;
            RETURN event_id;
        END $function$;
    END IF;
    IF NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = 'pillion'::regnamespace AND proname = 'schedule') THEN
        created := created || 'pillion.schedule'::text;
        CREATE FUNCTION pillion.schedule(
            aggregate text, key text, event_type text, payload jsonb, deliver_at timestamptz, trace_context text DEFAULT NULL
        ) RETURNS uuid LANGUAGE plpgsql AS $function$
        #variable_conflict use_variable
        DECLARE
            event_id CONSTANT uuid := gen_random_uuid();
        BEGIN
            trace_context := coalesce(trace_context, nullif(current_setting('pillion.taken_context', true), ''));
            IF trace_context IS NULL THEN
                INSERT INTO pillion.scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at)
                VALUES (event_id, aggregate, key, event_type, payload, deliver_at);
            ELSE
                INSERT INTO pillion.scheduled_events (id, aggregatetype, aggregateid, type, payload, deliver_at, tracingspancontext)
                VALUES (event_id, aggregate, key, event_type, payload, deliver_at, trace_context);
            END IF;
            RETURN event_id;
        END $function$;
    END IF;
    IF NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = 'pillion'::regnamespace AND proname = 'cancel') THEN
        created := created || 'pillion.cancel'::text;
        CREATE FUNCTION pillion.cancel(aggregate text, key text, event_type text) RETURNS boolean LANGUAGE plpgsql AS $function$
        #variable_conflict use_variable
        BEGIN
            DELETE FROM pillion.scheduled_events e WHERE e.aggregateid = key AND e.aggregatetype = aggregate AND e.type = event_type;
            RETURN FOUND;
        END $function$;
    END IF;
    -- The roles that can send already keep that ability, even if the database denies new functions to PUBLIC.
    FOR role_name IN
        SELECT DISTINCT grantee::regrole::text FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = to_regclass('pillion.outbox') AND privilege_type = 'INSERT' AND grantee <> 0 AND created IS NOT NULL
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', array_to_string(created, ', '), role_name);
    END LOOP;
EXCEPTION WHEN insufficient_privilege THEN
    RAISE WARNING 'role % may not create the functions emit, schedule and cancel in schema pillion', current_user;
END $pillion$;

DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_publication p WHERE pubname = 'pillion_outbox_app' AND (puballtables
                 OR EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = to_regclass('"pillion"."outbox"')))) THEN
    ALTER PUBLICATION "pillion_outbox_app" ADD TABLE "pillion"."outbox";
  END IF;
END $$;

-- The connector's role. The connector streams with the replication privilege.
-- Set its password with \password or ALTER ROLE.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'relay') THEN
    BEGIN
      IF to_regrole('rds_replication') IS NULL THEN
        CREATE ROLE "relay" LOGIN REPLICATION;
      ELSE
        CREATE ROLE "relay" LOGIN IN ROLE rds_replication;
      END IF;
    EXCEPTION WHEN insufficient_privilege THEN
      CREATE ROLE "relay" LOGIN;
      RAISE WARNING 'role % cannot replicate yet. As a superuser, run ALTER ROLE ... REPLICATION. On RDS and Aurora, run GRANT rds_replication TO ... If your provider allows neither, set source.mode = "polling"', 'relay';
    END;
  END IF;
END $$;

-- Schema access, which the following grants require.
GRANT USAGE ON SCHEMA "pillion" TO "relay";

-- SELECT is for snapshot=initial, `outbox status` and `outbox republish`. DELETE is for `outbox prune`; to drop
-- partitions, run it as the table's owner. `dead-letter replay` needs all three. Omit those that you do not need.
GRANT SELECT, INSERT, DELETE ON "pillion"."outbox" TO "relay";

-- The schema.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pillion') THEN
    CREATE SCHEMA "pillion";
  END IF;
END $$;

-- Scheduled events. The connector moves each row into the outbox at its deliver_at.
DO $$ DECLARE
  assigned name;
  taken name;
BEGIN
  IF to_regclass('"pillion"."scheduled_events"') IS NULL THEN
    CREATE TABLE "pillion"."scheduled_events" (LIKE "pillion"."outbox" INCLUDING DEFAULTS)
      WITH (autovacuum_vacuum_scale_factor = 0.05, vacuum_index_cleanup = on);
    -- The outbox assigns times and serial numbers when the event is released.
    FOR assigned IN SELECT attname FROM pg_attribute a
      WHERE attrelid = '"pillion"."outbox"'::regclass AND NOT attisdropped AND (
        (atthasdef AND atttypid = ANY ('{timestamptz,timestamp,date,xid8}'::regtype[]))
        OR a.attidentity <> '' OR a.attgenerated <> '' OR (a.atthasdef AND a.attname IN ('created_at'))
        OR EXISTS (SELECT FROM pg_attrdef WHERE adrelid = a.attrelid AND adnum = a.attnum
                   AND starts_with(pg_get_expr(adbin, adrelid), 'nextval('))
        OR (SELECT CASE coalesce(nullif(typbasetype, 0), oid)::regtype
            WHEN 'timestamptz'::regtype THEN 'now()' WHEN 'timestamp'::regtype THEN 'timezone(''UTC'', now())'
            WHEN 'date'::regtype THEN 'current_date' WHEN 'xid8'::regtype THEN 'pg_current_xact_id()'
            WHEN 'bigint'::regtype THEN CASE a.attname WHEN '' THEN 'extract(epoch FROM now()) * 1000' END
          END FROM pg_type WHERE oid = a.atttypid AND a.attname IN ('created_at')) IS NOT NULL)
    LOOP
      EXECUTE 'ALTER TABLE ' || '"pillion"."scheduled_events"' || ' DROP COLUMN ' || quote_ident(assigned);
    END LOOP;
    FOR taken IN SELECT attname FROM pg_attribute WHERE attrelid = to_regclass('"pillion"."scheduled_events"') AND attname IN ('deliver_at', 'scheduled_at', 'seq', 'error')
    LOOP
      EXECUTE 'ALTER TABLE ' || '"pillion"."scheduled_events"' || ' RENAME ' || taken || ' TO outbox_' || taken;
    END LOOP;
    ALTER TABLE "pillion"."scheduled_events"
      ADD deliver_at   timestamptz NOT NULL CHECK (isfinite(deliver_at)),
      ADD scheduled_at timestamptz NOT NULL DEFAULT now(),
      ADD seq          bigint      GENERATED ALWAYS AS IDENTITY,  -- orders events with the same deliver_at
      ADD error        text;                                      -- the outbox's rejection; clear it to retry
    IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('"pillion"."scheduled_events"') AND attname = 'id') THEN
      ALTER TABLE "pillion"."scheduled_events" ADD PRIMARY KEY ("id");
    ELSE
      ALTER TABLE "pillion"."scheduled_events" ADD PRIMARY KEY (seq);
    END IF;
    IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('"pillion"."scheduled_events"') AND attname = 'aggregateid') THEN
      CREATE INDEX ON "pillion"."scheduled_events" ("aggregateid");
    END IF;
    CREATE INDEX ON "pillion"."scheduled_events" (deliver_at, seq) WHERE (error IS NULL);
    CREATE INDEX ON "pillion"."scheduled_events" (seq) WHERE (error IS NOT NULL);
    -- Pillion reads these two comments.
    COMMENT ON TABLE "pillion"."scheduled_events" IS 'pillion: scheduled events, format 1';
    COMMENT ON COLUMN "pillion"."scheduled_events".deliver_at IS 'pillion: released into pillion.outbox';
  END IF;
  IF obj_description(to_regclass('"pillion"."scheduled_events"'), 'pg_class') IS DISTINCT FROM 'pillion: scheduled events, format 1' THEN
    RAISE 'table % is not marked as a table of scheduled events', '"pillion"."scheduled_events"'
      USING HINT = 'Choose another name with --scheduled=TABLE.';
  END IF;
END $$;

-- Schema access, which the following grants require.
GRANT USAGE ON SCHEMA "pillion" TO "relay";

-- The privileges to move scheduled events into the outbox.
DO $$ DECLARE
  used regclass;
BEGIN
  IF obj_description(to_regclass('"pillion"."scheduled_events"'), 'pg_class') IS DISTINCT FROM 'pillion: scheduled events, format 1' THEN
    RAISE 'table % is not marked as a table of scheduled events', '"pillion"."scheduled_events"'
      USING HINT = 'Choose another name with --scheduled=TABLE.';
  END IF;
  GRANT SELECT, UPDATE, DELETE ON "pillion"."scheduled_events" TO "relay";
  GRANT INSERT ON "pillion"."outbox" TO "relay";
  FOR used IN SELECT seqrelid::regclass FROM pg_attrdef a JOIN pg_depend ON classid = a.tableoid AND objid = a.oid
      JOIN pg_sequence ON seqrelid = refobjid WHERE adrelid = '"pillion"."outbox"'::regclass
  LOOP
    EXECUTE 'GRANT USAGE ON SEQUENCE ' || used || ' TO ' || quote_ident('relay');
  END LOOP;
END $$;

-- The connector's role. The connector needs only to read the tables.
-- Set its password with \password or ALTER ROLE.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'relay') THEN
    CREATE ROLE "relay" LOGIN;
  END IF;
END $$;

DO $$ BEGIN
  EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), 'relay');
END $$;

GRANT USAGE ON SCHEMA "pillion" TO "worker";
GRANT SELECT, INSERT ON "pillion"."outbox" TO "worker";

GRANT USAGE ON SCHEMA "pillion" TO "worker";
GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."scheduled_events" TO "worker";

DO $$ BEGIN
  IF to_regprocedure('"pillion".emit(text, text, text, jsonb, text)') IS NOT NULL THEN
    GRANT EXECUTE ON FUNCTION "pillion".emit(text, text, text, jsonb, text) TO "worker";
  END IF;
  IF to_regprocedure('"pillion".schedule(text, text, text, jsonb, timestamptz, text)') IS NOT NULL THEN
    GRANT EXECUTE ON FUNCTION "pillion".schedule(text, text, text, jsonb, timestamptz, text) TO "worker";
  END IF;
  IF to_regprocedure('"pillion".cancel(text, text, text)') IS NOT NULL THEN
    GRANT EXECUTE ON FUNCTION "pillion".cancel(text, text, text) TO "worker";
  END IF;
END $$;

-- The notes that recoveries, restores and replays leave for later ones.
DO $$ DECLARE
  it record;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pillion') THEN
    CREATE SCHEMA pillion;
  END IF;
  IF to_regclass('pillion.notes') IS NULL THEN
    CREATE TABLE pillion.notes (
      name    text   PRIMARY KEY,
      time_ms bigint NOT NULL DEFAULT 1000 * extract(epoch FROM now())
    );
    COMMENT ON TABLE pillion.notes IS 'pillion: notes, format 1';
  END IF;
  -- A role that may delete outbox rows can replay dead letters, so it writes notes too.
  FOR it IN SELECT rolname FROM pg_roles WHERE rolname = 'relay' OR oid IN (
      SELECT grantee FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
      WHERE oid IN (SELECT to_regclass(unnest(ARRAY['"pillion"."outbox"']::text[]))) AND privilege_type = 'DELETE')
  LOOP
    CONTINUE WHEN has_schema_privilege(it.rolname, 'pillion', 'USAGE') AND has_table_privilege(it.rolname, 'pillion.notes', 'UPDATE');
    EXECUTE format('GRANT USAGE ON SCHEMA pillion TO %I', it.rolname);
    EXECUTE format('GRANT SELECT, INSERT, UPDATE ON pillion.notes TO %I', it.rolname);
  END LOOP;
  -- Earlier releases stored each note as the comment of a large object.
  FOR it IN SELECT objoid, lomowner, description FROM pg_description JOIN pg_largeobject_metadata m ON m.oid = objoid WHERE classoid = 'pg_largeobject'::regclass
      AND description ~ '^(pillion: (claim v1 to|events without rows v1 in) slot [a-z0-9_]+ at [0-9]{1,18}$|pillion replayed dead letter )'
  LOOP
    INSERT INTO pillion.notes AS note (name, time_ms)
    VALUES (regexp_replace(it.description, ' at [0-9]+$', ''), coalesce(substring(it.description, ' at ([0-9]+)$')::bigint, 0))
    ON CONFLICT (name) DO UPDATE SET time_ms = greatest(note.time_ms, excluded.time_ms);
    BEGIN
      IF pg_has_role(it.lomowner, 'USAGE') THEN
        PERFORM lo_unlink(it.objoid);
      ELSIF NOT EXISTS (SELECT FROM pg_auth_members JOIN pg_roles me ON me.oid = member AND me.rolname = current_user
          WHERE roleid = it.lomowner AND (grantor = member OR current_setting('server_version_num')::int < 160000)) THEN
        EXECUTE format('GRANT %s TO CURRENT_USER', it.lomowner::regrole);
        PERFORM lo_unlink(it.objoid);
        EXECUTE format('REVOKE %s FROM CURRENT_USER', it.lomowner::regrole);
      END IF;
    EXCEPTION WHEN insufficient_privilege OR invalid_grant_operation THEN NULL;
    END;
  END LOOP;
EXCEPTION WHEN insufficient_privilege THEN
  RAISE WARNING 'pillion.notes was not set up, so notes remain large objects: %', SQLERRM;
END $$;

DO $$ BEGIN IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pillion') THEN CREATE SCHEMA "pillion"; END IF; END $$;

DO $pillion$ BEGIN
    IF (SELECT coalesce(substring(prosrc FROM 'revision CONSTANT integer := ([0-9]+)')::int, 1) FROM pg_proc WHERE oid = to_regproc('"pillion"."received_events_take"')) > 5 THEN
        RAISE 'a newer version of pillion has installed these functions; use that version';
    END IF;
    -- The remaining tables must not vouch for one that was dropped.
    IF to_regclass('"pillion"."received_events_offsets"') IS NULL AND to_regclass('"pillion"."received_events_owner"') IS NOT NULL THEN
        UPDATE "pillion"."received_events_owner" SET topics = NULL, token = ~token;
    END IF;
    IF to_regclass('"pillion"."received_events_ids"') IS NULL AND to_regclass('"pillion"."received_events_checkpoints"') IS NOT NULL THEN
        DELETE FROM "pillion"."received_events_checkpoints";
    END IF;
END $pillion$;

-- The events that are waiting for a handler.
CREATE TABLE IF NOT EXISTS "pillion"."received_events" (
    seq                bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    id                 text,
    type               text,
    key                text,
    payload            text,
    encoding           text NOT NULL DEFAULT 'utf8',
    headers            jsonb NOT NULL DEFAULT '[]',
    tracingspancontext text,
    topic              text NOT NULL,
    partition          integer NOT NULL,
    record_offset      bigint NOT NULL,
    record_time        timestamptz,
    received_at        timestamptz NOT NULL DEFAULT now(),
    lane               bigint,
    attempts           integer NOT NULL DEFAULT 0,
    retry_at           timestamptz,
    error              text
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, vacuum_truncate = false);

-- Failures of events that another worker had already taken again. Nobody else takes such an event until that worker or
-- pillion has recorded the failure, or the longest backoff has passed.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_failures" (
    seq       bigint PRIMARY KEY,
    error     text,
    failed_at timestamptz NOT NULL DEFAULT now()
);

-- The subscription that owns these tables. Each of its writes replaces the token, which fences a second process.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_owner" (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    name     text NOT NULL,
    topics   text,
    token    bigint NOT NULL,
    error    text,
    seen_at  timestamptz
);

-- Each partition's position, with a hash of the last delivered record, which reveals a log that was rewritten.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_offsets" (
    topic        text,
    partition    integer,
    topic_id     uuid NOT NULL,
    leader_epoch integer NOT NULL,
    next_offset  bigint NOT NULL,
    last_offset  bigint NOT NULL,
    last_hash    uuid,
    diverged     boolean NOT NULL DEFAULT false,
    PRIMARY KEY (topic, partition)
) WITH (fillfactor = 50);

-- Earlier positions, one per hour, from which a rewritten log is read again.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_checkpoints" (
    topic       text,
    partition   integer,
    hour        timestamptz,
    next_offset bigint NOT NULL,
    last_offset bigint NOT NULL,
    last_hash   uuid,
    stored_at   timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (topic, partition, hour)
);

-- The hashes of the events that have been delivered.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_ids" (
    hash      uuid PRIMARY KEY,
    stored_at timestamptz NOT NULL DEFAULT now()
);

-- CREATE INDEX IF NOT EXISTS would wait for the running handlers, and block the others meanwhile.
DO $pillion$ BEGIN
    IF to_regclass('"pillion"."received_events_lane"') IS NULL THEN
        CREATE INDEX IF NOT EXISTS "received_events_lane" ON "pillion"."received_events" (lane, seq) WHERE lane IS NOT NULL;
    END IF;
    IF to_regclass('"pillion"."received_events_retry"') IS NULL THEN
        CREATE INDEX IF NOT EXISTS "received_events_retry" ON "pillion"."received_events" (retry_at) WHERE retry_at IS NOT NULL;
    END IF;
    IF to_regclass('"pillion"."received_events_checkpoints_age"') IS NULL THEN
        CREATE INDEX IF NOT EXISTS "received_events_checkpoints_age" ON "pillion"."received_events_checkpoints" (stored_at);
    END IF;
    IF to_regclass('"pillion"."received_events_ids_age"') IS NULL THEN
        CREATE INDEX IF NOT EXISTS "received_events_ids_age" ON "pillion"."received_events_ids" (stored_at);
    END IF;
END $pillion$;

COMMENT ON TABLE "pillion"."received_events" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_failures" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_owner" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_offsets" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_checkpoints" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_ids" IS 'pillion: subscription, format 1';

-- The event types that workers have requested or that have arrived. An event without a type has its topic's name.
-- The empty name counts the types that are too long or too many for rows of their own.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_types" (
    name            text PRIMARY KEY,
    requested_at    timestamptz,
    ignored_by      text CHECK (ignored_by IN ('command', 'limit')),
    set_aside       bigint NOT NULL DEFAULT 0,
    set_aside_since timestamptz,
    ignored         bigint NOT NULL DEFAULT 0
) WITH (fillfactor = 50);

-- The latest period in which workers have requested types without a pause.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_workers" (
    only_row      boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    running_since timestamptz NOT NULL,
    requested_at  timestamptz NOT NULL
);

-- The Unix time at which a worker last took events of any type. A sequence needs no lock, and survives a rollback.
CREATE SEQUENCE IF NOT EXISTS "pillion"."received_events_take_time" MINVALUE 0 OWNED BY "pillion"."received_events_workers".requested_at;

-- The events that wait until their type is requested. They follow the waiting events of the same type and key.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_aside" (name text NOT NULL, LIKE "pillion"."received_events" INCLUDING DEFAULTS, PRIMARY KEY (seq));

-- The fingerprints of the events that were ignored or discarded. They expire with the remembered ids.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_skipped" (
    fingerprint  uuid,
    lane         bigint,
    name         text NOT NULL,
    is_discarded boolean NOT NULL DEFAULT false,
    stored_at    timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (fingerprint, lane)
);

DO $pillion$ BEGIN
    IF to_regclass('"pillion"."received_events_aside_name"') IS NULL THEN
        CREATE INDEX IF NOT EXISTS "received_events_aside_name" ON "pillion"."received_events_aside" (name, lane);
    END IF;
    IF to_regclass('"pillion"."received_events_skipped_age"') IS NULL THEN
        CREATE INDEX IF NOT EXISTS "received_events_skipped_age" ON "pillion"."received_events_skipped" (stored_at);
    END IF;
END $pillion$;

-- Identifies an event by its id, which it keeps in a rebuilt topic, or else by its position.
CREATE OR REPLACE FUNCTION "pillion"."received_events_fingerprint"(topic text, partition_index integer, record_offset bigint, id text, type text)
RETURNS uuid LANGUAGE sql STABLE AS $pillion$
    SELECT encode(substr(sha256(convert_to(topic || coalesce(' ' || length(id) || ' ' || id, '/' || partition_index || '/' || record_offset)
        || ' ' || coalesce(type, ''), 'UTF8')), 1, 16), 'hex')::uuid
$pillion$;

-- Returns the types that stay in the table of events. Null means all types, because the workers that request types have
-- stopped, or because another worker takes every type.
CREATE OR REPLACE FUNCTION "pillion"."received_events_wanted"() RETURNS text[]
LANGUAGE plpgsql AS $pillion$
BEGIN
    RETURN (
        SELECT ARRAY(SELECT t.name FROM "pillion"."received_events_types" t
            WHERE t.ignored_by IS NULL AND t.requested_at IS NOT NULL
                AND greatest(t.requested_at, w.running_since) > w.requested_at - interval '1 minute')
        FROM "pillion"."received_events_workers" w
        WHERE w.requested_at > clock_timestamp() - interval '30 seconds'
            AND (SELECT to_timestamp(last_value) FROM "pillion"."received_events_take_time") < w.requested_at - interval '15 seconds');
END
$pillion$;

-- For pillion only: adds rows for new types while there is room.
CREATE OR REPLACE FUNCTION "pillion"."received_events_track"(names text[]) RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    IF EXISTS (SELECT FROM unnest(names) n WHERE NOT EXISTS (SELECT FROM "pillion"."received_events_types" t WHERE t.name = n)) THEN
        INSERT INTO "pillion"."received_events_types" (name)
        SELECT DISTINCT n FROM unnest(names) n
        WHERE octet_length(n) <= 255 AND NOT EXISTS (SELECT FROM "pillion"."received_events_types" t WHERE t.name = n)
        LIMIT greatest(1000 - (SELECT count(*) FROM "pillion"."received_events_types"), 0);
        INSERT INTO "pillion"."received_events_types" (name) VALUES ('') ON CONFLICT DO NOTHING;
    END IF;
END
$pillion$;

-- For pillion only: counts the events of these types that are set aside. It also corrects a count that is wrongly zero or not.
CREATE OR REPLACE FUNCTION "pillion"."received_events_recount"(names text[]) RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    UPDATE "pillion"."received_events_types" t
    SET (set_aside, set_aside_since) = (
        SELECT count(*), CASE WHEN count(*) > 0 THEN coalesce(t.set_aside_since, now()) END FROM "pillion"."received_events_aside" a WHERE a.name = t.name)
    WHERE t.name = ANY (names) OR (t.set_aside > 0) <> coalesce((SELECT true FROM "pillion"."received_events_aside" a WHERE a.name = t.name LIMIT 1), false);
END
$pillion$;

-- For pillion only: moves the oldest events of these types back, with their old numbers. Returns the types that it has moved.
CREATE OR REPLACE FUNCTION "pillion"."received_events_return"(names text[]) RETURNS text[]
LANGUAGE plpgsql AS $pillion$
DECLARE
    chunk bigint[];
    busy_lanes bigint[] := ARRAY[]::bigint[];
    newly_busy bigint[];
BEGIN
    -- An event must not return before one of its key that is being handled, because both could then be handled at once.
    -- So the event that it overtakes is locked and rewritten, which also stops a worker that has just chosen that event.
    LOOP
        chunk := ARRAY(SELECT a.seq FROM "pillion"."received_events_aside" a
            WHERE a.name = ANY (names) AND (a.lane = ANY (busy_lanes)) IS NOT TRUE ORDER BY a.seq LIMIT 10000);
        WITH overtaken AS (
            SELECT e.seq, r.lane
            FROM (SELECT a.lane, min(a.seq) AS seq FROM "pillion"."received_events_aside" a WHERE a.seq = ANY (chunk) GROUP BY a.lane) r,
                LATERAL (SELECT e.seq FROM "pillion"."received_events" e WHERE e.lane = r.lane AND e.seq > r.seq ORDER BY e.seq LIMIT 1) e
        ), rewritten AS (
            UPDATE "pillion"."received_events" e SET retry_at = NULL
            WHERE e.seq = ANY (ARRAY(SELECT l.seq FROM "pillion"."received_events" l WHERE l.seq = ANY (ARRAY(SELECT seq FROM overtaken)) FOR UPDATE SKIP LOCKED))
            RETURNING e.lane
        )
        SELECT ARRAY(SELECT lane FROM overtaken EXCEPT SELECT lane FROM rewritten) INTO newly_busy;
        EXIT WHEN cardinality(newly_busy) = 0;
        busy_lanes := busy_lanes || newly_busy;
    END LOOP;
    WITH returned AS (DELETE FROM "pillion"."received_events_aside" a WHERE a.seq = ANY (chunk) RETURNING a.*), inserted AS (
        INSERT INTO "pillion"."received_events" (seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, attempts, error) OVERRIDING SYSTEM VALUE
        SELECT seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, attempts, error FROM returned
    )
    SELECT ARRAY(SELECT DISTINCT name FROM returned) INTO names;
    RETURN names;
END
$pillion$;

-- For pillion only: replaces the events of a type that are set aside, up to a number, with their fingerprints.
CREATE OR REPLACE FUNCTION "pillion"."received_events_drop"(type_name text, last_seq bigint) RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    WITH dropped AS (
        DELETE FROM "pillion"."received_events_aside" a WHERE a.name = type_name AND (a.seq <= last_seq OR last_seq IS NULL)
        RETURNING "pillion"."received_events_fingerprint"(topic, partition, record_offset, id, type) AS fingerprint, coalesce(lane, 0) AS lane
    ), noted AS (
        INSERT INTO "pillion"."received_events_skipped" (fingerprint, lane, name) SELECT fingerprint, lane, type_name FROM dropped
        ON CONFLICT DO NOTHING RETURNING 1
    )
    UPDATE "pillion"."received_events_types" SET ignored = ignored + (SELECT count(*) FROM noted) WHERE name = type_name;
    PERFORM "pillion"."received_events_recount"(ARRAY[type_name]);
END
$pillion$;

-- For pillion only: sets events aside, returns them, and ignores them. The types in `ignoring` are ignored even if no
-- worker runs. Returns whether more events must be set aside. Every change of these tables holds the same advisory lock.
CREATE OR REPLACE FUNCTION "pillion"."received_events_sort"(ignoring text[] DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '10s' SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan
AS $pillion$
DECLARE
    workers "pillion"."received_events_workers";
    wanted text[];
    leaving bigint[] := ARRAY[]::bigint[];
    moved text[];
    coming_back text[];
    is_settled boolean;
    overflow_end bigint;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'event types can be requested and ignored only at the isolation level READ COMMITTED';
    END IF;
    PERFORM pg_advisory_xact_lock(1885957228, '"pillion"."received_events"'::regclass::oid::integer);
    SELECT * INTO workers FROM "pillion"."received_events_workers";
    wanted := "pillion"."received_events_wanted"();

    -- The newest events leave first, so that those which stay precede them.
    IF wanted IS NOT NULL OR ignoring IS NOT NULL THEN
        leaving := ARRAY(SELECT e.seq FROM "pillion"."received_events" e WHERE coalesce(nullif(e.type, ''), e.topic) <> ALL (wanted) OR coalesce(nullif(e.type, ''), e.topic) = ANY (ignoring)
            ORDER BY e.seq DESC LIMIT 10000 FOR UPDATE SKIP LOCKED);
    END IF;
    IF cardinality(leaving) > 0 THEN
        PERFORM "pillion"."received_events_track"(ARRAY(SELECT DISTINCT coalesce(nullif(e.type, ''), e.topic) FROM "pillion"."received_events" e WHERE e.seq = ANY (leaving)));
        WITH gone AS (DELETE FROM "pillion"."received_events" e WHERE e.seq = ANY (leaving) RETURNING e.*), inserted AS (
            INSERT INTO "pillion"."received_events_aside" (name, seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, attempts, error)
            SELECT coalesce((SELECT t.name FROM "pillion"."received_events_types" t WHERE t.name = coalesce(nullif(e.type, ''), e.topic)), ''), seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, attempts, error
            FROM gone e RETURNING name
        )
        SELECT ARRAY(SELECT DISTINCT name FROM inserted) INTO moved;
    END IF;
    PERFORM "pillion"."received_events_recount"(moved);

    -- A worker that takes every type counts as a request for all of them.
    coming_back := ARRAY(SELECT t.name FROM "pillion"."received_events_types" t
        WHERE t.set_aside > 0 AND (t.name = ANY (ignoring)) IS NOT TRUE
            AND (t.ignored_by IS NULL AND t.requested_at > clock_timestamp() - interval '30 seconds'
                OR (SELECT to_timestamp(last_value) FROM "pillion"."received_events_take_time") >= workers.requested_at - interval '15 seconds'));
    IF cardinality(coming_back) > 0 THEN
        PERFORM "pillion"."received_events_recount"("pillion"."received_events_return"(coming_back));
    END IF;
    IF moved IS NOT NULL OR cardinality(coming_back) > 0 THEN
        PERFORM pg_notify('received_events', '');
    END IF;

    -- The limits apply only after all programs of the service have had time to start.
    IF wanted IS NOT NULL THEN
        is_settled := workers.running_since <= workers.requested_at - interval '1 minute';
        UPDATE "pillion"."received_events_types" SET ignored_by = 'limit'
        WHERE requested_at IS NULL AND ignored_by IS NULL AND name <> ''
            AND (set_aside >= 100000 AND set_aside_since <= now() - interval '1 minute'
                OR is_settled AND set_aside_since < now() - interval '4 days');
        -- The types without a row may include one whose handler is coming, so only their oldest events are ignored.
        SELECT max(a.seq) FILTER (WHERE is_settled AND a.received_at < now() - interval '4 days' OR a.newer >= 100000 * 0.9)
        INTO overflow_end FROM (SELECT seq, received_at, row_number() OVER (ORDER BY seq DESC) AS newer FROM "pillion"."received_events_aside" WHERE name = '') a;
        PERFORM "pillion"."received_events_drop"('', overflow_end) WHERE overflow_end IS NOT NULL;
    END IF;
    PERFORM "pillion"."received_events_drop"(name, NULL) FROM "pillion"."received_events_types"
    WHERE set_aside > 0 AND ignored_by IS NOT NULL AND (wanted IS NOT NULL OR name = ANY (ignoring));
    DELETE FROM "pillion"."received_events_types"
    WHERE requested_at IS NULL AND ignored_by IS DISTINCT FROM 'command' AND set_aside = 0 AND ignored <= 0 AND name <> '';
    RETURN cardinality(leaving) = 10000;
END
$pillion$;

-- For pillion only: checks the types that a caller has named, takes the lock, and adds their rows.
CREATE OR REPLACE FUNCTION "pillion"."received_events_declare"(types text[]) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '10s' AS $pillion$
DECLARE
    adopted text[];
BEGIN
    IF types IS NULL OR EXISTS (SELECT FROM unnest(types) n WHERE (octet_length(n) BETWEEN 1 AND 255) IS NOT TRUE) THEN
        RAISE 'expected an array of event types, each with 1 to 255 bytes';
    ELSIF current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event' USING HINT = 'Request or ignore event types in a transaction of their own.';
    END IF;
    -- Deliveries wait for this transaction, so its client must not keep it open.
    PERFORM set_config('idle_in_transaction_session_timeout', '10s', true), pg_advisory_xact_lock(1885957228, '"pillion"."received_events"'::regclass::oid::integer);
    INSERT INTO "pillion"."received_events_types" (name) SELECT unnest(types) ON CONFLICT DO NOTHING;
    IF FOUND AND (SELECT count(*) FROM "pillion"."received_events_types") > 3000 THEN
        RAISE 'a subscription can have at most 3000 event types';
    END IF;
    -- Events of these types may have been set aside while there was no room for their rows.
    WITH renamed AS (UPDATE "pillion"."received_events_aside" e SET name = coalesce(nullif(e.type, ''), e.topic) WHERE e.name = '' AND coalesce(nullif(e.type, ''), e.topic) = ANY (types) RETURNING e.name)
    SELECT array_agg(DISTINCT name) INTO adopted FROM renamed;
    PERFORM "pillion"."received_events_recount"(adopted || ''::text) WHERE adopted IS NOT NULL;
END
$pillion$;

-- Records that a worker handles these types, and returns the events of those types that were set aside. A worker calls
-- it every five seconds, in a transaction of its own. The result has messages for the worker's log.
CREATE OR REPLACE FUNCTION "pillion"."received_events_request"(types text[]) RETURNS SETOF text
LANGUAGE plpgsql SET jit = off AS $pillion$
DECLARE
    subscription text := 'NAME';
BEGIN
    -- A service with many workers needs only one of their requests every few seconds.
    IF types IS NULL OR NOT EXISTS (SELECT FROM "pillion"."received_events_workers" WHERE requested_at > clock_timestamp() - interval '3 seconds')
        OR EXISTS (SELECT FROM unnest(types) n WHERE NOT EXISTS (SELECT FROM "pillion"."received_events_types" t
            WHERE t.name = n AND t.requested_at > clock_timestamp() - interval '3 seconds' AND t.ignored_by IS NULL AND t.set_aside = 0))
    THEN
        -- A crash may lose this transaction, because it is repeated.
        PERFORM set_config('synchronous_commit', 'off', true), set_config('pillion.has_requested', 'on', true);
        PERFORM "pillion"."received_events_declare"(types);
        UPDATE "pillion"."received_events_types" SET requested_at = clock_timestamp(), ignored_by = NULL WHERE name = ANY (types);
        INSERT INTO "pillion"."received_events_workers" AS w (running_since, requested_at) VALUES (clock_timestamp(), clock_timestamp())
        ON CONFLICT (only_row) DO UPDATE SET requested_at = excluded.requested_at, running_since =
            CASE WHEN w.requested_at > excluded.requested_at - interval '30 seconds' THEN w.running_since ELSE excluded.running_since END;
        PERFORM "pillion"."received_events_sort"();
    END IF;
    IF EXISTS (SELECT FROM "pillion"."received_events_types" WHERE name = ANY (types) AND ignored > 0) THEN
        IF has_column_privilege('"pillion"."received_events_owner"', 'name', 'SELECT') THEN
            subscription := coalesce((SELECT name FROM "pillion"."received_events_owner"), subscription);
        END IF;
        RETURN QUERY
            SELECT format('this service has ignored earlier events of the type %s: %s. To handle them, run '
                '`pillion subscription redeliver %s --ignored --type %s`', to_json(name), ignored, subscription,
                CASE WHEN name ~ '^\w[\w.:/-]*$' THEN name WHEN name ~ '^\w[\w .:/$-]*$' THEN quote_literal(name) ELSE 'TYPE' END)
            FROM "pillion"."received_events_types" WHERE name = ANY (types) AND ignored > 0 ORDER BY name;
    END IF;
END
$pillion$;

-- Deletes the waiting events of these types, and only counts later ones, until a worker requests the type. Returns the
-- number of deleted events.
CREATE OR REPLACE FUNCTION "pillion"."received_events_ignore"(types text[]) RETURNS bigint
LANGUAGE plpgsql SET jit = off AS $pillion$
DECLARE
    requested text;
    ignored_before bigint;
BEGIN
    PERFORM "pillion"."received_events_declare"(types);
    SELECT min(name) FILTER (WHERE requested_at > clock_timestamp() - interval '15 seconds'), sum(ignored)
    INTO requested, ignored_before FROM "pillion"."received_events_types" WHERE name = ANY (types);
    IF requested IS NOT NULL THEN
        RAISE 'a worker has requested the type % in the last 15 seconds. Remove its handler first', to_json(requested);
    END IF;
    UPDATE "pillion"."received_events_types" SET ignored_by = 'command' WHERE name = ANY (types);
    WHILE "pillion"."received_events_sort"(types) LOOP
    END LOOP;
    RETURN (SELECT coalesce(sum(ignored) - ignored_before, 0) FROM "pillion"."received_events_types" WHERE name = ANY (types));
END
$pillion$;

-- Deletes and returns events of these types that are first in their key's order. Null means every type. A rollback
-- returns the events to the queue, and leaves only one trace: the transaction's id in xmax. Another worker's event looks
-- the same, but is locked.
-- A queue's statistics are always stale, so the settings keep the plan on the indexes.
CREATE OR REPLACE FUNCTION "pillion"."received_events_take_types"(types text[], max_events integer DEFAULT 1) RETURNS SETOF "pillion"."received_events"
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $pillion$
DECLARE
    -- The scan reads each row once, in chunks that double, and skips the keys that it has seen.
    chunk bigint := least(max_events, 200) + 30;
    first_seq bigint;
    first_time timestamptz;
    next_seq bigint;
    seen bigint[];
    is_last boolean := true;
    -- The keys' first events. Those in one group may share a batch: 0 if new, 1 after one failure, null if taken before.
    seqs bigint[];
    groups bigint[];
    ready_times timestamptz[];
    ages integer[];
    head record;
    batch bigint[];
    wanted integer;
    locked record;
    contexts text[];
    taken bigint[] := ARRAY[]::bigint[];
    -- An assignment costs less than PERFORM. Each transaction also prepares an expression again when it first reaches it.
    unused text;
BEGIN
    IF current_setting('pillion.has_requested', true) = 'on' THEN
        RAISE 'this transaction has requested event types' USING HINT = 'Commit the request before you take an event.';
    ELSIF max_events IS NULL THEN
        RETURN;
    END IF;
    -- Usually, the first few events are new or being handled, and need no sorting.
    FOR head IN
        SELECT e.ctid, e.seq, e.lane, e.retry_at, e.received_at, e.xmax, e.tracingspancontext,
            types IS NULL OR coalesce(nullif(e.type, ''), e.topic) = ANY (types) AS is_wanted
        FROM "pillion"."received_events" e ORDER BY e.seq LIMIT chunk
    LOOP
        first_seq := coalesce(first_seq, head.seq);
        first_time := coalesce(first_time, head.received_at);
        is_last := false;
        EXIT WHEN max_events < 1 OR head.retry_at IS NOT NULL OR head.received_at > first_time + interval '1 minute';
        IF head.is_wanted AND head.xmax = '0' AND (head.lane = ANY (seen)) IS NOT TRUE THEN
            RETURN QUERY DELETE FROM "pillion"."received_events" e WHERE e.ctid = (
                SELECT l.ctid FROM "pillion"."received_events" l WHERE l.ctid = head.ctid AND l.retry_at IS NULL FOR UPDATE SKIP LOCKED) RETURNING e.*;
            IF FOUND THEN
                taken := taken || head.seq;
                contexts := contexts || head.tracingspancontext;
                EXIT WHEN cardinality(taken) = max_events;
            END IF;
        END IF;
        seen := seen || head.lane;
        next_seq := head.seq + 1;
        is_last := cardinality(seen) < chunk AND cardinality(taken) > 0;
    END LOOP;
    seen := array_remove(seen, NULL);
    IF cardinality(taken) = 0 THEN
        seen := NULL;
        next_seq := first_seq;
    END IF;
    <<scan>> WHILE NOT is_last AND cardinality(taken) <> max_events LOOP
        SELECT coalesce(sum(h.events), 0) < chunk, max(h.last_seq) + 1, seen || array_remove(array_agg(h.lane), NULL),
            seqs || array_agg(h.seq) FILTER (WHERE h.is_due),
            groups || array_agg(CASE WHEN h.taken_age IS NOT NULL THEN NULL WHEN h.retry_at IS NULL THEN 0
                WHEN h.attempts <= 1 THEN 1 ELSE -h.seq END) FILTER (WHERE h.is_due),
            ready_times || array_agg(coalesce(h.retry_at + CASE WHEN types IS NULL THEN interval '0' ELSE '1 minute' END, h.received_at))
                FILTER (WHERE h.is_due),
            ages || array_agg(coalesce(h.taken_age, h.written_age)) FILTER (WHERE h.is_due)
        INTO is_last, next_seq, seen, seqs, groups, ready_times, ages
        FROM (
            SELECT min(c.lane) AS lane, min(c.seq) AS seq, max(c.seq) AS last_seq, count(*) AS events,
                min(c.received_at) AS received_at, max(c.retry_at) AS retry_at, max(c.attempts) AS attempts,
                (max(c.retry_at) > statement_timestamp()) IS NOT TRUE AND (types IS NULL
                    OR NOT EXISTS (SELECT FROM "pillion"."received_events" earlier WHERE earlier.lane = c.lane AND earlier.seq < min(c.seq))) AS is_due,
                min(age(c.xmin)) AS written_age,
                min(age(c.xmax)) FILTER (WHERE c.xmax <> '0' AND c.xmax <> c.xmin) AS taken_age
            FROM (
                SELECT e.seq, e.lane, e.received_at, e.retry_at, e.attempts, e.xmin, e.xmax FROM "pillion"."received_events" e
                WHERE e.seq >= next_seq AND (types IS NULL OR coalesce(nullif(e.type, ''), e.topic) = ANY (types))
                    AND (e.lane IS NULL OR e.lane NOT IN (SELECT unnest(seen)))
                ORDER BY e.seq LIMIT chunk
            ) c GROUP BY c.lane, CASE WHEN c.lane IS NULL THEN c.seq END
        ) h;
        chunk := chunk * 2;
        -- The search for a new event is skipped if there is none, and while this session's retries succeed, as after an outage.
        CONTINUE WHEN seqs IS NULL;
        IF NOT is_last AND array_position(groups, 0) IS NULL THEN
            CONTINUE WHEN cardinality(seqs) < 30
                OR (nullif(current_setting('pillion.retried_at', true), '')::numeric > extract(epoch FROM clock_timestamp()) - 1) IS NOT TRUE
                AND EXISTS (SELECT FROM "pillion"."received_events" e WHERE e.seq >= next_seq AND e.retry_at IS NULL);
        END IF;
        -- Events run in the order in which they became ready. A rolled-back one loses a minute, and also yields to all that
        -- were waiting when it was taken. Its batch is halved, which separates a bad event from the others.
        -- If the caller names its types, a retry loses a minute too, so that slow failures do not hold up new events.
        FOR head IN
            SELECT h.id, array_agg(h.seq ORDER BY h.ready_at, h.seq) AS seqs, CASE WHEN h.id IS NOT NULL THEN min(h.ready_at)
                WHEN max(h.age) > max(max(h.age)) FILTER (WHERE h.id IS NOT NULL) OVER ()
                THEN min(h.ready_at) + interval '1 minute' END AS turn
            FROM (SELECT unnest(seqs), unnest(groups), unnest(ready_times), unnest(ages)) h (seq, id, ready_at, age)
            WHERE h.id = 0 OR cardinality(taken) = 0
            GROUP BY h.id, CASE WHEN h.id IS NULL THEN h.age END ORDER BY turn, max(h.age) DESC
        LOOP
            batch := CASE WHEN head.id IS NULL THEN head.seqs[1:least((cardinality(head.seqs) + 1) / 2, max_events)] ELSE head.seqs END;
            wanted := max_events - cardinality(taken);
            FOR locked IN
                SELECT l.* FROM unnest(batch) b (seq), LATERAL (
                    SELECT e.seq, e.lane, e.tracingspancontext FROM "pillion"."received_events" e
                    WHERE e.seq = b.seq AND (e.retry_at IS NULL OR e.retry_at <= statement_timestamp()) AND e.seq <> ALL (ARRAY(
                        SELECT d.seq FROM "pillion"."received_events_failures" d WHERE d.seq > 0 AND d.failed_at > now() - interval '5 minutes'))
                    FOR UPDATE OF e SKIP LOCKED
                ) l LIMIT wanted
            LOOP
                -- An earlier event of the key may have returned since the scan.
                RETURN QUERY DELETE FROM "pillion"."received_events" e WHERE e.seq = locked.seq
                    AND NOT EXISTS (SELECT FROM "pillion"."received_events" earlier WHERE earlier.lane = locked.lane AND earlier.seq < locked.seq) RETURNING e.*;
                CONTINUE WHEN NOT FOUND;
                taken := taken || locked.seq;
                contexts := contexts || locked.tracingspancontext;
            END LOOP;
            IF cardinality(taken) > 0 AND head.id IS DISTINCT FROM 0 THEN
                PERFORM set_config('pillion.retried_at', extract(epoch FROM clock_timestamp())::text, false);
                EXIT scan;
            ELSIF cardinality(taken) > 0 THEN
                SELECT NULL, NULL, NULL, NULL INTO seqs, groups, ready_times, ages;
            END IF;
            EXIT WHEN cardinality(taken) > 0 OR head.id = 0 AND NOT is_last;
        END LOOP;
    END LOOP;
    IF cardinality(taken) > 0 THEN
        -- The outbox's column default reads this. After events with different contexts, the cause of a write is unknown.
        IF current_setting('pillion.has_taken', true) = 'on' THEN
            contexts := contexts || current_setting('pillion.taken_context', true);
        END IF;
        -- The last setting outlasts the transaction only if that commits.
        unused := set_config('pillion.taken_context', CASE WHEN contexts[1] = ALL (contexts) THEN contexts[1] ELSE '' END, true)
            || set_config('pillion.has_taken', 'on', true) || set_config('pillion.taken', '"pillion"."received_events" ' || taken::text, false);
        IF cardinality(taken) > 1 OR current_query() ILIKE ANY (ARRAY['%where%', '%offset%']) THEN
            IF current_query() ~* '_take(_types)?"?\s*\([^()]*\)\s*(as\s+)?(\w+\s+)?(where|offset)\M'
                OR cardinality(taken) > 1 AND current_query() ~* '_take(_types)?"?\s*\([^()]*\)\s*limit\M'
            THEN
                RAISE WARNING 'the events that this query filters out are deleted too' USING HINT = 'Handle every event that you take.';
            END IF;
        END IF;
    ELSIF row_security_active('"pillion"."received_events"') THEN
        IF NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = to_regclass('"pillion"."received_events"')) THEN
            RAISE WARNING 'row-level security hides all events from role %', current_user;
        END IF;
    END IF;
    -- An idle caller writes the time only after another worker's request. A role may have only the older privileges.
    IF types IS NOT NULL THEN
        RETURN;
    ELSIF has_sequence_privilege('"pillion"."received_events_take_time"', 'UPDATE') AND (cardinality(taken) > 0
        AND pg_sequence_last_value('"pillion"."received_events_take_time"') >= date_part('epoch', clock_timestamp())) IS NOT TRUE
    THEN
        PERFORM setval('"pillion"."received_events_take_time"', ceil(extract(epoch FROM clock_timestamp()))::bigint) FROM "pillion"."received_events_take_time"
        WHERE to_timestamp(last_value) < CASE WHEN cardinality(taken) > 0 THEN clock_timestamp()
            ELSE (SELECT requested_at FROM "pillion"."received_events_workers") END;
    END IF;
END
$pillion$;

-- Deletes and returns events of every type. While a worker calls it, no event is set aside or ignored.
CREATE OR REPLACE FUNCTION "pillion"."received_events_take"(max_events integer DEFAULT 1) RETURNS SETOF "pillion"."received_events"
LANGUAGE plpgsql STRICT AS $pillion$
DECLARE
    revision CONSTANT integer := 5;
    period CONSTANT bigint := floor(date_part('epoch', clock_timestamp()) / 10);
BEGIN
    -- The workers of release 0.4.0 call this function, and count as version 1. A role may have only the older privileges.
    IF current_setting('pillion.version_noted', true) IS DISTINCT FROM '"pillion"."received_events" ' || period THEN
        PERFORM set_config('pillion.version_noted', '"pillion"."received_events" ' || period, false);
        IF has_sequence_privilege('"pillion"."received_events_worker_version"', 'UPDATE') THEN
            PERFORM setval('"pillion"."received_events_worker_version"', period * 10000 + 1) FROM "pillion"."received_events_worker_version" WHERE last_value <> period * 10000 + 1;
        END IF;
    END IF;
    RETURN QUERY SELECT * FROM "pillion"."received_events_take_types"(NULL, max_events);
END
$pillion$;

-- Records a failure after the handler's rollback, and delays the event's key. Returns false if the event is gone.
CREATE OR REPLACE FUNCTION "pillion"."received_events_fail"(event_seq bigint, reason text) RETURNS boolean
LANGUAGE plpgsql AS $pillion$
DECLARE
    revision CONSTANT integer := 5;
    last_take text[] := string_to_array(current_setting('pillion.taken', true), ' ');
    is_recorded boolean;
BEGIN
    UPDATE "pillion"."received_events" e
    SET attempts = e.attempts + 1, error = left(reason, 2000),
        retry_at = clock_timestamp() + make_interval(secs => least(2 ^ least(e.attempts, 9), 300))
    WHERE e.seq = (SELECT l.seq FROM "pillion"."received_events" l WHERE l.seq = event_seq FOR UPDATE SKIP LOCKED);
    is_recorded := FOUND;
    IF NOT is_recorded AND EXISTS (SELECT FROM "pillion"."received_events" e WHERE e.seq = event_seq) THEN
        INSERT INTO "pillion"."received_events_failures" (seq, error) VALUES (event_seq, left(reason, 2000)) ON CONFLICT DO NOTHING;
        RETURN true;
    END IF;
    IF NOT is_recorded AND current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event, and committing it would lose the event'
            USING HINT = 'Roll back first, and then record the failure.';
    ELSIF NOT is_recorded AND last_take[1] = '"pillion"."received_events"' AND event_seq = ANY (last_take[2]::bigint[]) THEN
        RAISE WARNING 'event % will not be retried, because this connection has committed its take', event_seq
            USING HINT = 'Turn autocommit off, and take and handle an event in one transaction.';
    END IF;
    DELETE FROM "pillion"."received_events_failures" d WHERE d.seq = event_seq;
    RETURN is_recorded;
END
$pillion$;

-- For pillion only: stores a batch with its positions. Returns the indexes of the events that were delivered before,
-- or null if the token has changed.
CREATE OR REPLACE FUNCTION "pillion"."received_events_deliver"(
    old_token bigint, new_token bigint, positions jsonb, hashes uuid[], ids text[], types text[], keys text[],
    payloads text[], encodings text[], header_lists text[], contexts text[], topic_names text[], partitions integer[],
    offsets bigint[], times timestamptz[], lanes bigint[]
) RETURNS bigint[]
LANGUAGE plpgsql SET lock_timeout = '10s' SET enable_seqscan = off SET jit = off
SET plan_cache_mode = force_generic_plan AS $pillion$
DECLARE
    revision CONSTANT integer := 5;
    moved "pillion"."received_events_offsets";
    duplicates bigint[];
    issued bigint;
    wanted text[];
    diverted text[];
    main_events bigint;
BEGIN
    -- A crash loses the events together with their offsets, and a handler's commit flushes both.
    PERFORM set_config('synchronous_commit', 'off', true);
    UPDATE "pillion"."received_events_owner" SET token = new_token WHERE token = old_token;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    FOR moved IN SELECT * FROM jsonb_populate_recordset(NULL::"pillion"."received_events_offsets", positions) LOOP
        INSERT INTO "pillion"."received_events_checkpoints" (topic, partition, hour, next_offset, last_offset, last_hash)
        SELECT topic, partition, CASE WHEN last_hash IS NULL THEN '-infinity' ELSE date_trunc('hour', now()) END,
            next_offset, last_offset, last_hash
        FROM "pillion"."received_events_offsets" WHERE topic = moved.topic AND partition = moved.partition AND last_offset < moved.last_offset
        ON CONFLICT DO NOTHING;
        UPDATE "pillion"."received_events_offsets"
        SET next_offset = moved.next_offset, last_offset = moved.last_offset, last_hash = moved.last_hash
        WHERE topic = moved.topic AND partition = moved.partition;
    END LOOP;
    -- Duplicates are rare, and ON CONFLICT searches the index twice.
    BEGIN
        INSERT INTO "pillion"."received_events_ids" (hash) SELECT unnest(hashes);
        duplicates := ARRAY[]::bigint[];
    EXCEPTION WHEN unique_violation THEN
        WITH remembered AS (
            INSERT INTO "pillion"."received_events_ids" (hash) SELECT unnest(hashes)
            ON CONFLICT (hash) DO UPDATE SET stored_at = now() RETURNING hash, xmax <> 0 AS was_known
        )
        SELECT ARRAY(SELECT array_position(hashes, hash) FROM remembered WHERE was_known) INTO duplicates;
    END;
    IF cardinality(duplicates) = cardinality(hashes) THEN
        RETURN duplicates;
    END IF;

    PERFORM pg_advisory_xact_lock(1885957228, '"pillion"."received_events"'::regclass::oid::integer);
    -- Logical replication copies the rows without the sequence, and new events must follow the waiting ones.
    issued := coalesce(pg_sequence_last_value('"pillion"."received_events_seq_seq"'), 0);
    PERFORM setval('"pillion"."received_events_seq_seq"', last_seq)
    FROM greatest((SELECT max(seq) FROM "pillion"."received_events" WHERE seq > issued), (SELECT max(seq) FROM "pillion"."received_events_aside" WHERE seq > issued)) last_seq
    WHERE last_seq IS NOT NULL;
    -- An event is set aside if its type is unwanted, or if it must follow such an event of its type and key.
    wanted := "pillion"."received_events_wanted"();
    diverted := ARRAY(
        SELECT n FROM (SELECT DISTINCT coalesce(nullif(e.type, ''), e.topic) FROM (SELECT unnest(types), unnest(topic_names)) e (type, topic)) names (n)
        WHERE n <> ALL (wanted) OR (SELECT t.set_aside > 0 FROM "pillion"."received_events_types" t WHERE t.name = n));
    IF cardinality(diverted) = 0 THEN
        INSERT INTO "pillion"."received_events" (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane)
        SELECT id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists)::jsonb,
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, n) WHERE n <> ALL (duplicates);
        PERFORM pg_notify('received_events', '');
        RETURN duplicates;
    END IF;

    PERFORM "pillion"."received_events_track"(diverted);
    WITH events AS MATERIALIZED (
        SELECT nextval('"pillion"."received_events_seq_seq"') AS seq, e.*,
            CASE WHEN coalesce(nullif(e.type, ''), e.topic) <> ALL (wanted) THEN coalesce((SELECT t.name FROM "pillion"."received_events_types" t WHERE t.name = coalesce(nullif(e.type, ''), e.topic)), '')
                ELSE (SELECT a.name FROM "pillion"."received_events_aside" a WHERE a.name = coalesce(nullif(e.type, ''), e.topic) AND a.lane = e.lane LIMIT 1) END AS name,
            wanted IS NOT NULL AND coalesce(nullif(e.type, ''), e.topic) = ANY (ARRAY(
                SELECT t.name FROM "pillion"."received_events_types" t WHERE t.name = ANY (diverted) AND t.ignored_by IS NOT NULL)) AS is_ignored
        FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists)::jsonb,
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, n) WHERE n <> ALL (duplicates)
    ), waiting AS (
        INSERT INTO "pillion"."received_events" (seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane) OVERRIDING SYSTEM VALUE
        SELECT seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane FROM events WHERE name IS NULL RETURNING 1
    ), aside AS (
        INSERT INTO "pillion"."received_events_aside" (name, seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane)
        SELECT name, seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane FROM events WHERE name IS NOT NULL AND NOT is_ignored RETURNING name, 1 AS set_aside, 0 AS ignored
    ), skipped AS (
        INSERT INTO "pillion"."received_events_skipped" (fingerprint, lane, name)
        SELECT "pillion"."received_events_fingerprint"(topic, partition, record_offset, id, type), coalesce(lane, 0), name FROM events WHERE is_ignored
        ON CONFLICT DO NOTHING RETURNING name, 0, 1
    ), counted AS (
        UPDATE "pillion"."received_events_types" t SET set_aside = t.set_aside + c.set_aside, ignored = t.ignored + c.ignored,
            set_aside_since = CASE WHEN t.set_aside + c.set_aside > 0 THEN coalesce(t.set_aside_since, now()) END
        FROM (SELECT name, sum(set_aside) AS set_aside, sum(ignored) AS ignored FROM (TABLE aside UNION ALL TABLE skipped) u GROUP BY name) c
        WHERE t.name = c.name
    )
    SELECT count(*) INTO main_events FROM waiting;
    PERFORM pg_notify('received_events', '') WHERE main_events > 0;
    RETURN duplicates;
END
$pillion$;

-- The oldest version of a worker that is running, plus 1000 times the Unix time at which it was last seen.
CREATE SEQUENCE IF NOT EXISTS "pillion"."received_events_worker_version" MINVALUE 0 START 0 OWNED BY "pillion"."received_events_workers".running_since;

-- A worker calls this every five seconds, in a transaction of its own. It requests the types unless they are null, and
-- records the version of a generated worker. The result has messages for the worker's log.
CREATE OR REPLACE FUNCTION "pillion"."received_events_heartbeat"(types text[], worker_version integer DEFAULT NULL) RETURNS SETOF text
LANGUAGE plpgsql AS $pillion$
DECLARE
    now_seconds CONSTANT bigint := extract(epoch FROM clock_timestamp());
BEGIN
    PERFORM setval('"pillion"."received_events_worker_version"', now_seconds * 1000 + worker_version) FROM "pillion"."received_events_worker_version"
    WHERE worker_version BETWEEN 1 AND 999 AND abs(now_seconds - last_value / 1000)
        >= CASE WHEN worker_version < last_value % 1000 THEN 0 WHEN worker_version = last_value % 1000 THEN 10 ELSE 30 END;
    IF types IS NOT NULL THEN
        RETURN QUERY SELECT "pillion"."received_events_request"(types);
    END IF;
END
$pillion$;

-- Starts an attempt at the event that this transaction has taken, and returns the attempt's id. The worker enforces the
-- time limit. If the worker itself freezes, PostgreSQL ends the transaction a little later. A lower timeout stays in effect.
CREATE OR REPLACE FUNCTION "pillion"."received_events_attempt"(limit_seconds double precision) RETURNS bigint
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

-- Ends an attempt's transaction if it is still open, and records the failure. Returns false if the event is gone.
CREATE OR REPLACE FUNCTION "pillion"."received_events_abort"(event_seq bigint, reason text, attempt bigint) RETURNS boolean
LANGUAGE plpgsql AS $pillion$
DECLARE
    transaction_id CONSTANT xid := (attempt % 4294967296)::text::xid;
BEGIN
    IF EXISTS (SELECT FROM "pillion"."received_events" e WHERE e.seq = event_seq AND e.xmax = transaction_id) THEN
        -- A session that runs a statement does not notice that its client has disconnected.
        BEGIN
            PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_xid = transaction_id AND pid <> pg_backend_pid();
            FOR wait IN 1..CASE WHEN FOUND THEN 100 ELSE 0 END LOOP
                EXIT WHEN NOT EXISTS (SELECT FROM pg_locks WHERE transactionid = transaction_id);
                PERFORM pg_sleep(0.01);
            END LOOP;
        EXCEPTION WHEN insufficient_privilege THEN NULL;
        END;
    END IF;
    RETURN "pillion"."received_events_fail"(event_seq, reason);
END
$pillion$;

-- The state of events that their sender has lost. A 'held' event was waiting when the broker was restored to an earlier
-- time, and needs a person's decision. A 'handled' event took effect before the loss was known. An 'applied' row has the id
-- of a finding that these tables reflect.
DO $pillion$
DECLARE
    role_name text;
BEGIN
    IF to_regclass('"pillion"."received_events_undone"') IS NOT NULL THEN
        RETURN;
    END IF;
    CREATE TABLE "pillion"."received_events_undone" (
        hash      uuid PRIMARY KEY,
        state     text NOT NULL CHECK (state IN ('held', 'handled', 'applied')),
        event     jsonb,
        stored_at timestamptz NOT NULL DEFAULT now()
    );
    COMMENT ON TABLE "pillion"."received_events_undone" IS 'pillion: subscription, format 1';
    -- It gets the owner and the users of the remembered ids.
    FOR role_name IN
        SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
        WHERE oid = '"pillion"."received_events_ids"'::regclass AND privilege_type = 'DELETE'
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events_undone" TO %s', role_name);
    END LOOP;
    BEGIN
        EXECUTE format('ALTER TABLE "pillion"."received_events_undone" OWNER TO %s', (SELECT relowner::regrole FROM pg_class WHERE oid = '"pillion"."received_events_ids"'::regclass));
    EXCEPTION WHEN insufficient_privilege THEN NULL;
    END;
END $pillion$;

-- When the objects of a later revision are added to older tables, they get the same owner and the same users.
DO $pillion$
DECLARE
    events CONSTANT regclass := '"pillion"."received_events"';
    has_types CONSTANT boolean := obj_description('"pillion"."received_events_workers"'::regclass, 'pg_class') IS NOT NULL;
    target text;
    role_name text;
BEGIN
    IF has_types AND obj_description('"pillion"."received_events_worker_version"'::regclass, 'pg_class') IS NOT NULL THEN
        RETURN;
    END IF;
    IF NOT has_types AND EXISTS (SELECT FROM "pillion"."received_events_owner") THEN
        PERFORM setval('"pillion"."received_events_take_time"', extract(epoch FROM now())::bigint);
    END IF;
    FOREACH target IN ARRAY ARRAY['TABLE "pillion"."received_events_types"', 'TABLE "pillion"."received_events_workers"', 'TABLE "pillion"."received_events_aside"', 'TABLE "pillion"."received_events_skipped"', 'FUNCTION "pillion"."received_events_take_types"', 'FUNCTION "pillion"."received_events_request"', 'FUNCTION "pillion"."received_events_ignore"', 'FUNCTION "pillion"."received_events_declare"', 'FUNCTION "pillion"."received_events_sort"', 'FUNCTION "pillion"."received_events_wanted"', 'FUNCTION "pillion"."received_events_track"', 'FUNCTION "pillion"."received_events_recount"', 'FUNCTION "pillion"."received_events_return"', 'FUNCTION "pillion"."received_events_drop"', 'FUNCTION "pillion"."received_events_fingerprint"', 'FUNCTION "pillion"."received_events_heartbeat"', 'FUNCTION "pillion"."received_events_attempt"', 'FUNCTION "pillion"."received_events_abort"'] LOOP
        BEGIN
            EXECUTE format('ALTER %s OWNER TO %s', target, (SELECT relowner::regrole FROM pg_class WHERE oid = events));
        EXCEPTION WHEN insufficient_privilege THEN NULL;
        END;
    END LOOP;
    FOR role_name IN
        SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner))) WHERE oid = events AND privilege_type = 'DELETE'
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events_types", "pillion"."received_events_workers", "pillion"."received_events_aside", "pillion"."received_events_skipped" TO %s', role_name);
        EXECUTE format('GRANT SELECT, UPDATE ON SEQUENCE "pillion"."received_events_take_time", "pillion"."received_events_worker_version" TO %s', role_name);
        EXECUTE format('GRANT EXECUTE ON FUNCTION "pillion"."received_events_take_types", "pillion"."received_events_request", "pillion"."received_events_ignore", "pillion"."received_events_declare", "pillion"."received_events_sort", "pillion"."received_events_wanted", "pillion"."received_events_track", "pillion"."received_events_recount", "pillion"."received_events_return", "pillion"."received_events_drop", "pillion"."received_events_fingerprint", "pillion"."received_events_heartbeat", "pillion"."received_events_attempt", "pillion"."received_events_abort" TO %s', role_name);
        EXECUTE format('GRANT INSERT ON "pillion"."received_events" TO %s', role_name);
        EXECUTE format('GRANT SELECT (name) ON "pillion"."received_events_owner" TO %s', role_name);
    END LOOP;
END $pillion$;

COMMENT ON TABLE "pillion"."received_events_types" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_workers" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_aside" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_skipped" IS 'pillion: subscription, format 1';
COMMENT ON SEQUENCE "pillion"."received_events_worker_version" IS 'The version of the oldest running worker.';

GRANT USAGE ON SCHEMA "pillion" TO "relay";
GRANT SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON "pillion"."received_events", "pillion"."received_events_failures", "pillion"."received_events_owner", "pillion"."received_events_offsets", "pillion"."received_events_checkpoints", "pillion"."received_events_ids" TO "relay";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_fail", "pillion"."received_events_deliver" TO "relay";
GRANT USAGE, UPDATE ON SEQUENCE "pillion"."received_events_seq_seq" TO "relay";
GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events_types", "pillion"."received_events_workers", "pillion"."received_events_aside", "pillion"."received_events_skipped" TO "relay";
GRANT SELECT, UPDATE ON SEQUENCE "pillion"."received_events_take_time" TO "relay";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_take_types", "pillion"."received_events_request", "pillion"."received_events_ignore", "pillion"."received_events_declare", "pillion"."received_events_sort", "pillion"."received_events_wanted", "pillion"."received_events_track", "pillion"."received_events_recount", "pillion"."received_events_return", "pillion"."received_events_drop", "pillion"."received_events_fingerprint" TO "relay";
GRANT SELECT, UPDATE ON SEQUENCE "pillion"."received_events_worker_version" TO "relay";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_heartbeat", "pillion"."received_events_attempt", "pillion"."received_events_abort" TO "relay";
GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events_undone" TO "relay";

GRANT USAGE ON SCHEMA "pillion" TO "worker";
GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events", "pillion"."received_events_failures" TO "worker";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_take", "pillion"."received_events_fail" TO "worker";
GRANT SELECT (name) ON "pillion"."received_events_owner" TO "worker";
GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events_types", "pillion"."received_events_workers", "pillion"."received_events_aside", "pillion"."received_events_skipped" TO "worker";
GRANT SELECT, UPDATE ON SEQUENCE "pillion"."received_events_take_time" TO "worker";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_take_types", "pillion"."received_events_request", "pillion"."received_events_ignore", "pillion"."received_events_declare", "pillion"."received_events_sort", "pillion"."received_events_wanted", "pillion"."received_events_track", "pillion"."received_events_recount", "pillion"."received_events_return", "pillion"."received_events_drop", "pillion"."received_events_fingerprint" TO "worker";
GRANT SELECT, UPDATE ON SEQUENCE "pillion"."received_events_worker_version" TO "worker";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_heartbeat", "pillion"."received_events_attempt", "pillion"."received_events_abort" TO "worker";


-- The database's owner can restore a dump only if it owns each schema.
DO $$ DECLARE
  database_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it text;
BEGIN
  FOR it IN SELECT name FROM (SELECT nspname, nspowner FROM pg_namespace WHERE nspname = 'pillion') objects (name, holder)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, database_owner, 'USAGE')
      AND NOT pg_has_role(database_owner, holder, 'MEMBER')
  LOOP
    BEGIN
      EXECUTE format('ALTER SCHEMA %s OWNER TO %s', it, database_owner::regrole);
    EXCEPTION WHEN insufficient_privilege OR lock_not_available THEN NULL;
    END;
  END LOOP;
END $$;

-- The database's owner can restore a dump only if it owns each table.
DO $$ DECLARE
  database_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it text;
BEGIN
  FOR it IN SELECT name FROM (SELECT oid::regclass, relowner FROM pg_class WHERE oid IN (SELECT to_regclass(unnest(ARRAY['"pillion"."outbox"', '"pillion"."scheduled_events"', '"pillion"."received_events"', '"pillion"."received_events_failures"', '"pillion"."received_events_owner"', '"pillion"."received_events_offsets"', '"pillion"."received_events_checkpoints"', '"pillion"."received_events_ids"', '"pillion"."received_events_types"', '"pillion"."received_events_workers"', '"pillion"."received_events_aside"', '"pillion"."received_events_skipped"', '"pillion"."received_events_undone"', '"pillion"."notes"']::text[])))
      AND has_schema_privilege((SELECT datdba FROM pg_database WHERE datname = current_database()), relnamespace, 'CREATE')) objects (name, holder)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, database_owner, 'USAGE')
      AND NOT pg_has_role(database_owner, holder, 'MEMBER')
  LOOP
    BEGIN
      EXECUTE format('ALTER TABLE %s OWNER TO %s', it, database_owner::regrole);
    EXCEPTION WHEN insufficient_privilege OR lock_not_available THEN NULL;
    END;
  END LOOP;
END $$;

-- The database's owner can restore a dump only if it owns each function.
DO $$ DECLARE
  database_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it text;
BEGIN
  FOR it IN SELECT name FROM (SELECT oid::regprocedure, proowner FROM pg_proc WHERE oid IN (SELECT to_regproc(unnest(ARRAY['"pillion".emit', '"pillion".schedule', '"pillion".cancel', '"pillion"."received_events_take"', '"pillion"."received_events_fail"', '"pillion"."received_events_deliver"', '"pillion"."received_events_take_types"', '"pillion"."received_events_request"', '"pillion"."received_events_ignore"', '"pillion"."received_events_declare"', '"pillion"."received_events_sort"', '"pillion"."received_events_wanted"', '"pillion"."received_events_track"', '"pillion"."received_events_recount"', '"pillion"."received_events_return"', '"pillion"."received_events_drop"', '"pillion"."received_events_fingerprint"', '"pillion"."received_events_heartbeat"', '"pillion"."received_events_attempt"', '"pillion"."received_events_abort"']::text[])))
      AND has_schema_privilege((SELECT datdba FROM pg_database WHERE datname = current_database()), pronamespace, 'CREATE')) objects (name, holder)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, database_owner, 'USAGE')
      AND NOT pg_has_role(database_owner, holder, 'MEMBER')
  LOOP
    BEGIN
      EXECUTE format('ALTER FUNCTION %s OWNER TO %s', it, database_owner::regrole);
    EXCEPTION WHEN insufficient_privilege OR lock_not_available THEN NULL;
    END;
  END LOOP;
END $$;

-- The database's owner needs these privileges for pg_dump.
DO $$ DECLARE
  database_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it record;
BEGIN
  FOR it IN SELECT c.oid::regclass AS name, relnamespace::regnamespace AS schema FROM pg_class c
    LEFT JOIN pg_depend d ON relkind = 'S' AND classid = c.tableoid AND objid = c.oid AND refclassid = c.tableoid
    WHERE relkind IN ('r', 'p', 'S') AND pg_has_role(relowner, 'USAGE')
      AND coalesce(refobjid, pg_partition_root(c.oid)::oid, c.oid) IN (SELECT to_regclass(unnest(ARRAY['"pillion"."outbox"', '"pillion"."scheduled_events"', '"pillion"."received_events"', '"pillion"."received_events_failures"', '"pillion"."received_events_owner"', '"pillion"."received_events_offsets"', '"pillion"."received_events_checkpoints"', '"pillion"."received_events_ids"', '"pillion"."received_events_types"', '"pillion"."received_events_workers"', '"pillion"."received_events_aside"', '"pillion"."received_events_skipped"', '"pillion"."received_events_undone"', '"pillion"."notes"']::text[])))
  LOOP
    IF NOT has_schema_privilege(database_owner, it.schema::oid, 'USAGE') THEN
      EXECUTE format('GRANT USAGE ON SCHEMA %s TO pg_database_owner', it.schema);
    END IF;
    IF NOT has_table_privilege(database_owner, it.name::oid, 'SELECT') THEN
      EXECUTE format('GRANT SELECT ON %s TO pg_database_owner', it.name);
    END IF;
  END LOOP;
END $$;
