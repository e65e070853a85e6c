-- Pillion's setup of the database of app.

-- Pillion's role. It streams with the replication privilege.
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

-- Pillion's role. It needs only privileges on the tables.
-- Set its password with \password or ALTER ROLE.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'relay') THEN
    CREATE ROLE "relay" LOGIN;
  END IF;
END $$;

DO $$ BEGIN
  EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), 'relay');
END $$;

-- The publication. It replicates only inserts, so rows can be deleted at any time, even in the same transaction.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = 'pillion_outbox_app') THEN
    CREATE PUBLICATION "pillion_outbox_app" WITH (publish = 'insert', publish_via_partition_root = true);
  END IF;
END $$;

-- Only the owner of an object can migrate it, and restore its dump.
DO $$ DECLARE
  new_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it record;
BEGIN
  FOR it IN SELECT name, schema FROM (SELECT 1, 'PUBLICATION "pillion_outbox_app"'::text, pubowner, NULL::oid FROM pg_publication p WHERE pubname = 'pillion_outbox_app' AND NOT puballtables
      AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = p.tableoid AND refobjid = p.oid)
      AND has_database_privilege(new_owner, current_database(), 'CREATE')) objects (place, name, holder, schema)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, new_owner, 'USAGE') AND NOT pg_has_role(new_owner, holder, 'MEMBER') ORDER BY place
  LOOP
    CONTINUE WHEN NOT has_schema_privilege(new_owner, it.schema, 'CREATE');
    BEGIN
      EXECUTE format('ALTER %s OWNER TO %s', it.name, new_owner::regrole);
    EXCEPTION WHEN insufficient_privilege THEN NULL;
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
      OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = target AND col.attnum = ANY (conkey) AND contype <> 'n'
        AND NOT starts_with(conname, 'pillion: '))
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

-- An updated row remembers the transaction that inserted it, so that a recovery keeps its place.
DO $$ BEGIN
  IF EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = 'pillion' AND relname = 'outbox' AND relkind IN ('r', 'p')
      AND pg_has_role(relowner, 'USAGE') AND has_schema_privilege(n.oid, 'CREATE')
      AND NOT EXISTS (SELECT FROM pg_trigger JOIN pg_attribute ON attrelid = tgrelid
        WHERE tgrelid = c.oid AND tgname = 'pillion_keep_original_xmin' AND tgenabled = 'A' AND attname = 'pillion_original_xmin')) THEN
    ALTER TABLE "pillion"."outbox" ADD COLUMN IF NOT EXISTS pillion_original_xmin bigint;
    IF to_regproc('"pillion".pillion_keep_original_xmin') IS NULL THEN
      CREATE FUNCTION "pillion".pillion_keep_original_xmin() RETURNS trigger LANGUAGE plpgsql AS $function$
      BEGIN
        NEW.pillion_original_xmin := (CASE WHEN (OLD.pillion_original_xmin BETWEEN 3 AND 4294967295) IS NOT TRUE THEN OLD.xmin
          WHEN age(OLD.pillion_original_xmin::text::xid) > age(OLD.xmin) THEN OLD.pillion_original_xmin::text::xid
          WHEN NOT current_setting('track_commit_timestamp')::boolean THEN OLD.xmin
          WHEN pg_xact_commit_timestamp(OLD.pillion_original_xmin::text::xid)
            < coalesce(pg_xact_commit_timestamp(OLD.xmin), CASE WHEN age(OLD.xmin) <= 0 THEN timestamptz 'infinity' END)
          THEN OLD.pillion_original_xmin::text::xid ELSE OLD.xmin END)::text::bigint;
        RETURN NEW;
      END $function$;
      -- The role that adds a partition needs this. Only a trigger can call the function.
      GRANT EXECUTE ON FUNCTION "pillion".pillion_keep_original_xmin TO PUBLIC;
    END IF;
    IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass('"pillion"."outbox"') AND tgname = 'pillion_keep_original_xmin') THEN
      DROP TRIGGER pillion_keep_original_xmin ON "pillion"."outbox";
    END IF;
    CREATE TRIGGER pillion_keep_original_xmin BEFORE UPDATE ON "pillion"."outbox" FOR EACH ROW EXECUTE FUNCTION "pillion".pillion_keep_original_xmin();
    ALTER TABLE "pillion"."outbox" ENABLE ALWAYS TRIGGER pillion_keep_original_xmin;
  END IF;
END $$;

DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_publication p WHERE pubname = 'pillion_outbox_app' AND (puballtables
                 OR EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = to_regclass('"pillion"."outbox"')))) THEN
    ALTER PUBLICATION "pillion_outbox_app" ADD TABLE "pillion"."outbox";
  END IF;
END $$;

-- Only the owner of an object can migrate it, and restore its dump.
DO $$ DECLARE
  new_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it record;
BEGIN
  FOR it IN SELECT name, schema FROM (SELECT 1, 'SCHEMA ' || oid::regnamespace, nspowner, NULL::oid FROM pg_namespace WHERE nspname = ANY (ARRAY['pillion']::text[])
    UNION ALL SELECT 2, 'TABLE ' || oid::regclass, relowner, relnamespace FROM pg_class WHERE oid IN (SELECT to_regclass(unnest(ARRAY['"pillion"."outbox"']::text[])))
    UNION ALL SELECT 3, 'FUNCTION ' || oid::regprocedure, proowner, pronamespace FROM pg_proc WHERE oid IN (SELECT to_regproc(unnest(ARRAY['"pillion".pillion_keep_original_xmin']::text[])))) objects (place, name, holder, schema)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, new_owner, 'USAGE') AND NOT pg_has_role(new_owner, holder, 'MEMBER') ORDER BY place
  LOOP
    CONTINUE WHEN NOT has_schema_privilege(new_owner, it.schema, 'CREATE');
    BEGIN
      EXECUTE format('ALTER %s OWNER TO %s', it.name, new_owner::regrole);
    EXCEPTION WHEN insufficient_privilege THEN NULL;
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
      AND coalesce(refobjid, pg_partition_root(c.oid)::oid, c.oid) IN (SELECT to_regclass(unnest(ARRAY['"pillion"."outbox"']::text[])))
  LOOP
    IF NOT has_schema_privilege(database_owner, it.schema::oid, 'USAGE') THEN
      EXECUTE format('GRANT USAGE ON SCHEMA %s TO pg_database_owner', it.schema);
    END IF;
    IF NOT has_table_privilege(database_owner, it.name::oid, 'SELECT') THEN
      EXECUTE format('GRANT SELECT ON %s TO pg_database_owner', it.name);
    END IF;
  END LOOP;
END $$;

-- Schema access, which the following grants require.
GRANT USAGE ON SCHEMA "pillion" TO "relay";

-- SELECT is for snapshot=initial, `outbox status` and `outbox republish`. DELETE is for `outbox prune`; to drop
-- partitions, run it as the table's owner. `dead-letter replay` needs all three. Omit those that you do not need.
GRANT SELECT, INSERT, DELETE ON "pillion"."outbox" TO "relay";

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
        OR a.attname = 'pillion_original_xmin'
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

-- The privileges to schedule recurring events, and to move scheduled events into the outbox.
DO $$ DECLARE
  used regclass;
BEGIN
  IF obj_description(to_regclass('"pillion"."scheduled_events"'), 'pg_class') IS DISTINCT FROM 'pillion: scheduled events, format 1' THEN
    RAISE 'table % is not marked as a table of scheduled events', '"pillion"."scheduled_events"'
      USING HINT = 'Choose another name with --scheduled=TABLE.';
  END IF;
  GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."scheduled_events" TO "relay";
  GRANT INSERT ON "pillion"."outbox" TO "relay";
  FOR used IN SELECT seqrelid::regclass FROM pg_attrdef a JOIN pg_depend ON classid = a.tableoid AND objid = a.oid
      JOIN pg_sequence ON seqrelid = refobjid WHERE adrelid = '"pillion"."outbox"'::regclass
  LOOP
    EXECUTE 'GRANT USAGE ON SEQUENCE ' || used || ' TO ' || quote_ident('relay');
  END LOOP;
END $$;

-- Only the owner of an object can migrate it, and restore its dump.
DO $$ DECLARE
  new_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it record;
BEGIN
  FOR it IN SELECT name, schema FROM (SELECT 1, 'SCHEMA ' || oid::regnamespace, nspowner, NULL::oid FROM pg_namespace WHERE nspname = ANY (ARRAY['pillion']::text[])
    UNION ALL SELECT 2, 'TABLE ' || oid::regclass, relowner, relnamespace FROM pg_class WHERE oid IN (SELECT to_regclass(unnest(ARRAY['"pillion"."scheduled_events"']::text[])))
    UNION ALL SELECT 3, 'FUNCTION ' || oid::regprocedure, proowner, pronamespace FROM pg_proc WHERE oid IN (SELECT to_regproc(unnest(ARRAY[]::text[])))) objects (place, name, holder, schema)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, new_owner, 'USAGE') AND NOT pg_has_role(new_owner, holder, 'MEMBER') ORDER BY place
  LOOP
    CONTINUE WHEN NOT has_schema_privilege(new_owner, it.schema, 'CREATE');
    BEGIN
      EXECUTE format('ALTER %s OWNER TO %s', it.name, new_owner::regrole);
    EXCEPTION WHEN insufficient_privilege THEN NULL;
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
      AND coalesce(refobjid, pg_partition_root(c.oid)::oid, c.oid) IN (SELECT to_regclass(unnest(ARRAY['"pillion"."scheduled_events"']::text[])))
  LOOP
    IF NOT has_schema_privilege(database_owner, it.schema::oid, 'USAGE') THEN
      EXECUTE format('GRANT USAGE ON SCHEMA %s TO pg_database_owner', it.schema);
    END IF;
    IF NOT has_table_privilege(database_owner, it.name::oid, 'SELECT') THEN
      EXECUTE format('GRANT SELECT ON %s TO pg_database_owner', it.name);
    END IF;
  END LOOP;
END $$;

-- The limits on events. The sender's transaction fails if an event could not be published.
DO $$ DECLARE
  outdated name;
BEGIN
  FOR outdated IN SELECT conname FROM pg_constraint
    WHERE conrelid = to_regclass('"pillion"."outbox"') AND starts_with(conname, 'pillion: ')
      AND conname <> ALL (ARRAY['pillion: an event has up to 1047552 bytes (max.event.bytes)', 'pillion: a topic takes up to 236 of a-z A-Z 0-9 . _ -']::name[])
  LOOP
    EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', '"pillion"."outbox"', outdated);
  END LOOP;
  IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('"pillion"."outbox"') AND attname = 'payload')
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = to_regclass('"pillion"."outbox"') AND conname = 'pillion: an event has up to 1047552 bytes (max.event.bytes)')
  THEN
    LOCK TABLE "pillion"."outbox";
    EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I CHECK (%s) NOT VALID', '"pillion"."outbox"', 'pillion: an event has up to 1047552 bytes (max.event.bytes)',
      (SELECT string_agg(format('coalesce(octet_length(%I::%s), 0)', attname,
           CASE atttypid WHEN 'bytea'::regtype THEN 'bytea' ELSE 'text' END), ' + ' ORDER BY attnum) || ' <= 1047552'
         FROM pg_attribute WHERE attrelid = to_regclass('"pillion"."outbox"') AND attname IN ('payload', 'aggregateid', 'type', 'tracingspancontext', 'traceparent')));
  END IF;
  IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('"pillion"."outbox"') AND attname = 'aggregatetype')
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = to_regclass('"pillion"."outbox"') AND conname = 'pillion: a topic takes up to 236 of a-z A-Z 0-9 . _ -')
  THEN
    LOCK TABLE "pillion"."outbox";
    EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I CHECK (%s) NOT VALID', '"pillion"."outbox"', 'pillion: a topic takes up to 236 of a-z A-Z 0-9 . _ -',
      'length("aggregatetype"::text) <= 236 AND "aggregatetype"::text !~ ''[^a-zA-Z0-9._-]''');
  END IF;
END $$;

-- The limits on events. The sender's transaction fails if an event could not be published.
DO $$ DECLARE
  outdated name;
BEGIN
  FOR outdated IN SELECT conname FROM pg_constraint
    WHERE conrelid = to_regclass('"pillion"."scheduled_events"') AND starts_with(conname, 'pillion: ')
      AND conname <> ALL (ARRAY['pillion: an event has up to 1047552 bytes (max.event.bytes)', 'pillion: a topic takes up to 236 of a-z A-Z 0-9 . _ -']::name[])
  LOOP
    EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', '"pillion"."scheduled_events"', outdated);
  END LOOP;
  IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('"pillion"."scheduled_events"') AND attname = 'payload')
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = to_regclass('"pillion"."scheduled_events"') AND conname = 'pillion: an event has up to 1047552 bytes (max.event.bytes)')
  THEN
    LOCK TABLE "pillion"."scheduled_events";
    EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I CHECK (%s) NOT VALID', '"pillion"."scheduled_events"', 'pillion: an event has up to 1047552 bytes (max.event.bytes)',
      concat((SELECT format('scheduled_at < %L OR ', clock_timestamp()) FROM "pillion"."scheduled_events" LIMIT 1)) || (SELECT string_agg(format('coalesce(octet_length(%I::%s), 0)', attname,
           CASE atttypid WHEN 'bytea'::regtype THEN 'bytea' ELSE 'text' END), ' + ' ORDER BY attnum) || ' <= 1047552'
         FROM pg_attribute WHERE attrelid = to_regclass('"pillion"."scheduled_events"') AND attname IN ('payload', 'aggregateid', 'type', 'tracingspancontext', 'traceparent')));
  END IF;
  IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('"pillion"."scheduled_events"') AND attname = 'aggregatetype')
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = to_regclass('"pillion"."scheduled_events"') AND conname = 'pillion: a topic takes up to 236 of a-z A-Z 0-9 . _ -')
  THEN
    LOCK TABLE "pillion"."scheduled_events";
    EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I CHECK (%s) NOT VALID', '"pillion"."scheduled_events"', 'pillion: a topic takes up to 236 of a-z A-Z 0-9 . _ -',
      concat((SELECT format('scheduled_at < %L OR ', clock_timestamp()) FROM "pillion"."scheduled_events" LIMIT 1)) || 'length("aggregatetype"::text) <= 236 AND "aggregatetype"::text !~ ''[^a-zA-Z0-9._-]''');
  END IF;
END $$;

-- The schema.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'pillion') THEN
    CREATE SCHEMA "pillion";
  END IF;
END $$;

-- The notes that recoveries, restores and replays leave for later ones.
DO $$ DECLARE
    installed integer := coalesce((SELECT coalesce(substring(obj_description(t.oid, 'pg_class') FROM '^pillion: notes, format ([0-9]+)')::int, 1)
        FROM pg_class t JOIN pg_namespace s ON s.oid = t.relnamespace WHERE s.nspname = 'pillion' AND t.relname = 'notes'), 0);
BEGIN
IF installed > 1 THEN
    RAISE 'a newer version of pillion has installed these tables and functions; use that version';
END IF;

-- Migration 1.
IF installed < 1
    OR to_regclass('"pillion"."notes"') IS NULL
THEN
installed := 1;
CREATE TABLE IF NOT EXISTS "pillion"."notes" (
    name    text   PRIMARY KEY,
    time_ms bigint NOT NULL DEFAULT 1000 * extract(epoch FROM now())
);
COMMENT ON TABLE "pillion"."notes" IS 'pillion: notes, format 1';
END IF;
END $$;

DO $$ DECLARE
  it record;
BEGIN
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
    -- Another service of the database may still need the object.
    CONTINUE WHEN false;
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
END $pillion$;

-- Only the owner of an object can migrate it, and restore its dump.
DO $$ DECLARE
  new_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it record;
BEGIN
  FOR it IN SELECT name, schema FROM (SELECT 1, 'SCHEMA ' || oid::regnamespace, nspowner, NULL::oid FROM pg_namespace WHERE nspname = ANY (ARRAY['pillion']::text[])
    UNION ALL SELECT 2, 'TABLE ' || oid::regclass, relowner, relnamespace FROM pg_class WHERE oid IN (SELECT to_regclass(unnest(ARRAY['"pillion"."notes"']::text[])))
    UNION ALL SELECT 3, 'FUNCTION ' || oid::regprocedure, proowner, pronamespace FROM pg_proc WHERE oid IN (SELECT to_regproc(unnest(ARRAY['"pillion".emit', '"pillion".schedule', '"pillion".cancel']::text[])))) objects (place, name, holder, schema)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, new_owner, 'USAGE') AND NOT pg_has_role(new_owner, holder, 'MEMBER') ORDER BY place
  LOOP
    CONTINUE WHEN NOT has_schema_privilege(new_owner, it.schema, 'CREATE');
    BEGIN
      EXECUTE format('ALTER %s OWNER TO %s', it.name, new_owner::regrole);
    EXCEPTION WHEN insufficient_privilege THEN NULL;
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
      AND coalesce(refobjid, pg_partition_root(c.oid)::oid, c.oid) IN (SELECT to_regclass(unnest(ARRAY['"pillion"."notes"']::text[])))
  LOOP
    IF NOT has_schema_privilege(database_owner, it.schema::oid, 'USAGE') THEN
      EXECUTE format('GRANT USAGE ON SCHEMA %s TO pg_database_owner', it.schema);
    END IF;
    IF NOT has_table_privilege(database_owner, it.name::oid, 'SELECT') THEN
      EXECUTE format('GRANT SELECT ON %s TO pg_database_owner', it.name);
    END IF;
  END LOOP;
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

-- A table that the installed revision lacks belongs to someone else, unless it has pillion's comment. The installed
-- tables need no comment, because some schema dumps omit comments, and some also omit the functions with the revision.
DO $pillion$
DECLARE
    installed CONSTANT integer := coalesce((SELECT coalesce(substring(prosrc FROM 'revision CONSTANT integer := ([0-9]+)')::int, 1) FROM pg_proc WHERE oid = to_regproc('"pillion"."received_events_take"')), 0);
    foreign_table CONSTANT text := (
        SELECT min(name) FROM (VALUES ('"pillion"."received_events"', 1), ('"pillion"."received_events_owner"', 1), ('"pillion"."received_events_offsets"', 1), ('"pillion"."received_events_checkpoints"', 1), ('"pillion"."received_events_ids"', 1), ('"pillion"."received_events_types"', 3), ('"pillion"."received_events_workers"', 3), ('"pillion"."received_events_skipped"', 3), ('"pillion"."received_events_undone"', 5), ('"pillion"."received_events_history"', 9)) tables (name, revision)
        WHERE revision > installed AND to_regclass(name) IS NOT NULL AND obj_description(to_regclass(name), 'pg_class') IS DISTINCT FROM 'pillion: subscription, format 1');
BEGIN
    IF foreign_table IS NOT NULL AND (installed > 0 OR to_regclass('"pillion"."received_events_owner"') IS NULL) THEN
        RAISE duplicate_table USING MESSAGE = format('pillion needs the name %s, but a table that it has not created has that name. Rename that table', foreign_table);
    END IF;
END $pillion$;

DO $$ DECLARE
    installed integer := coalesce((SELECT coalesce(substring(prosrc FROM 'revision CONSTANT integer := ([0-9]+)')::int, 1) FROM pg_proc WHERE oid = to_regproc('"pillion"."received_events_take"')), 0);
BEGIN
IF installed > 9 THEN
    RAISE 'a newer version of pillion has installed these tables and functions; use that version';
END IF;

-- Migration 1.
IF installed < 1
    OR to_regclass('"pillion"."received_events"') IS NULL
    OR to_regclass('"pillion"."received_events_owner"') IS NULL
    OR to_regclass('"pillion"."received_events_offsets"') IS NULL
    OR to_regclass('"pillion"."received_events_checkpoints"') IS NULL
    OR to_regclass('"pillion"."received_events_ids"') IS NULL
    OR to_regclass('"pillion"."received_events_retry"') IS NULL
    OR to_regclass('"pillion"."received_events_checkpoints_age"') IS NULL
    OR to_regclass('"pillion"."received_events_ids_age"') IS NULL
THEN
installed := 1;
-- The remaining tables must not vouch for one that was dropped.
IF to_regclass('"pillion"."received_events_offsets"') IS NULL AND to_regclass('"pillion"."received_events_owner"') IS NOT NULL THEN
    UPDATE "pillion"."received_events_owner" SET topics = NULL, token = ~token;
END IF;
IF to_regclass('"pillion"."received_events_ids"') IS NULL AND to_regclass('"pillion"."received_events_checkpoints"') IS NOT NULL THEN
    DELETE FROM "pillion"."received_events_checkpoints";
END IF;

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
END IF;

-- Migration 3.
IF installed < 3
    OR to_regclass('"pillion"."received_events_types"') IS NULL
    OR to_regclass('"pillion"."received_events_workers"') IS NULL
    OR to_regclass('"pillion"."received_events_skipped"') IS NULL
    OR to_regclass('"pillion"."received_events_skipped_age"') IS NULL
THEN
installed := 3;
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

IF to_regclass('"pillion"."received_events_aside_name"') IS NULL THEN
    CREATE INDEX IF NOT EXISTS "received_events_aside_name" ON "pillion"."received_events_aside" (name, lane);
END IF;
IF to_regclass('"pillion"."received_events_skipped_age"') IS NULL THEN
    CREATE INDEX IF NOT EXISTS "received_events_skipped_age" ON "pillion"."received_events_skipped" (stored_at);
END IF;
END IF;

-- Migration 4.
IF installed < 4
    OR to_regclass('"pillion"."received_events_worker_version"') IS NULL
THEN
installed := 4;
-- The oldest version of a worker that is running, plus 1000 times the Unix time at which it was last seen.
CREATE SEQUENCE IF NOT EXISTS "pillion"."received_events_worker_version" MINVALUE 0 START 0 OWNED BY "pillion"."received_events_workers".running_since;
END IF;

-- Migration 5.
IF installed < 5
    OR to_regclass('"pillion"."received_events_undone"') IS NULL
THEN
installed := 5;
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
END IF;

-- Migration 7.
IF installed < 7
    OR to_regclass('"pillion"."received_events_key"') IS NULL
    OR to_regclass('"pillion"."received_events_unchecked"') IS NULL
    OR to_regclass('"pillion"."received_events_ready"') IS NULL
THEN
installed := 7;
IF to_regclass('"pillion"."received_events_ready"') IS NULL THEN
    -- Running handlers must end first, and a worker allows them a minute by default. Workers take these locks in this order.
    SET LOCAL lock_timeout = '70s';
    LOCK "pillion"."received_events_workers", "pillion"."received_events_types", "pillion"."received_events";
    ALTER TABLE "pillion"."received_events" ADD IF NOT EXISTS ready_at timestamptz, ADD IF NOT EXISTS earlier_from bigint;
END IF;

IF to_regclass('"pillion"."received_events_aside"') IS NOT NULL THEN
    INSERT INTO "pillion"."received_events" (seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, received_at, attempts, error) OVERRIDING SYSTEM VALUE
    SELECT seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, received_at, attempts, error FROM "pillion"."received_events_aside";
END IF;
IF to_regclass('"pillion"."received_events_failures"') IS NOT NULL THEN
    UPDATE "pillion"."received_events" e SET attempts = e.attempts + 1, error = f.error FROM "pillion"."received_events_failures" f WHERE f.seq = e.seq;
END IF;
DROP TABLE IF EXISTS "pillion"."received_events_aside", "pillion"."received_events_failures";
DROP SEQUENCE IF EXISTS "pillion"."received_events_take_time";
DROP INDEX IF EXISTS "pillion"."received_events_lane";

-- An event with `ready_at` can be taken, unless it has `earlier_from` and its key has an earlier event from that number on.
-- The defaults are correct for a row that is inserted by hand. The creation of the trigger makes each key's first event ready.
ALTER TABLE "pillion"."received_events" ALTER ready_at SET DEFAULT clock_timestamp(), ALTER earlier_from SET DEFAULT 0;
UPDATE "pillion"."received_events" SET retry_at = now() WHERE attempts > 0 AND retry_at IS NULL;
-- Queries by key use `+seq`, which keeps them off the primary key whatever the statistics say.
CREATE INDEX IF NOT EXISTS "received_events_key" ON "pillion"."received_events" (lane, (+seq)) WHERE lane IS NOT NULL;
CREATE INDEX IF NOT EXISTS "received_events_unchecked" ON "pillion"."received_events" (earlier_from) WHERE earlier_from IS NOT NULL;
CREATE INDEX IF NOT EXISTS "received_events_ready" ON "pillion"."received_events" (
    (left(coalesce(nullif(type, ''), topic), 256) COLLATE "C"),
    (CASE WHEN retry_at IS NULL THEN 0 WHEN attempts <= 1 THEN 1 ELSE 2 END),
    coalesce(retry_at, ready_at)
) WHERE ready_at IS NOT NULL;

-- No waiting event has a number below `lowest_seq`, and no delivery has used one above `highest_seq`.
ALTER TABLE "pillion"."received_events_owner" ADD IF NOT EXISTS lowest_seq bigint NOT NULL DEFAULT 0, ADD IF NOT EXISTS highest_seq bigint;
UPDATE "pillion"."received_events_owner" SET lowest_seq = 0, highest_seq = greatest(highest_seq, (SELECT max(seq) FROM "pillion"."received_events"));
-- The event's number is at least `lowest_seq`. `was_handled` is set when a handled event is redelivered.
ALTER TABLE "pillion"."received_events_ids" ADD IF NOT EXISTS lowest_seq bigint, ADD IF NOT EXISTS was_handled boolean;
-- `is_sorted` is false while the table may have events of unwanted types.
ALTER TABLE "pillion"."received_events_workers" ADD IF NOT EXISTS is_sorted boolean NOT NULL DEFAULT false;

IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = '"pillion"."received_events_skipped"'::regclass AND attname = 'lane') THEN
    ALTER TABLE "pillion"."received_events_skipped" RENAME lane TO variant;
    ALTER TABLE "pillion"."received_events_skipped" ADD seq bigint;
END IF;
IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = '"pillion"."received_events_types"'::regclass AND attname = 'ignored_by') THEN
    ALTER TABLE "pillion"."received_events_types" RENAME ignored TO skipped;
    ALTER TABLE "pillion"."received_events_types" RENAME set_aside_since TO first_skipped_at;
    -- A catch-up reads `topics` from `oldest_record_time` on.
    ALTER TABLE "pillion"."received_events_types" ADD is_given_up boolean NOT NULL DEFAULT false, ADD catching_up_since timestamptz,
        ADD topics text[] NOT NULL DEFAULT ARRAY[]::text[], ADD oldest_record_time timestamptz;
    UPDATE "pillion"."received_events_types" SET is_given_up = true WHERE ignored_by = 'command';
    UPDATE "pillion"."received_events_types" SET first_skipped_at = '-infinity' WHERE ignored_by = 'limit';
    ALTER TABLE "pillion"."received_events_types" DROP ignored_by, DROP set_aside;
END IF;

DROP FUNCTION IF EXISTS "pillion"."received_events_take_types"(text[], integer), "pillion"."received_events_sort"(text[]), "pillion"."received_events_track"(text[]),
    "pillion"."received_events_recount"(text[]), "pillion"."received_events_return"(text[]), "pillion"."received_events_drop"(text, bigint);
END IF;

-- Migration 8.
IF installed < 8
    OR to_regclass('"pillion"."received_events_types_paused"') IS NULL
    OR to_regclass('"pillion"."received_events_discards"') IS NULL
THEN
installed := 8;
IF to_regclass('"pillion"."received_events_types_paused"') IS NULL OR to_regclass('"pillion"."received_events_discards"') IS NULL THEN
    -- Running handlers must end first, and a worker allows them a minute by default.
    SET LOCAL lock_timeout = '70s';
    -- No event of a type is taken before `paused_until`.
    ALTER TABLE "pillion"."received_events_types" ADD IF NOT EXISTS paused_until timestamptz;
    -- `discard` describes a discarded event, and has the reason.
    ALTER TABLE "pillion"."received_events_skipped" ADD IF NOT EXISTS discard jsonb;
    CREATE INDEX IF NOT EXISTS "received_events_types_paused" ON "pillion"."received_events_types" (paused_until) WHERE paused_until IS NOT NULL;
    CREATE INDEX IF NOT EXISTS "received_events_discards" ON "pillion"."received_events_skipped" (stored_at) WHERE discard IS NOT NULL;
    -- An event without an error now counts as postponed.
    UPDATE "pillion"."received_events" SET error = '' WHERE retry_at IS NOT NULL AND attempts > 0 AND error IS NULL;
END IF;

DROP FUNCTION IF EXISTS "pillion"."received_events_take_types"(text[], integer, integer), "pillion"."received_events_heartbeat"(text[], integer), "pillion"."received_events_request"(text[]);
END IF;

-- Migration 9.
IF installed < 9
    OR to_regclass('"pillion"."received_events_history"') IS NULL
    OR to_regclass('"pillion"."received_events_history_age"') IS NULL
    OR to_regclass('"pillion"."received_events_history_own"') IS NULL
THEN
installed := 9;
-- The failures, discards, redeliveries and skipped repeats of each record. An event that is simply handled has no row.
-- Rows with one fingerprint and variant belong to one event. They have no text of it, and expire with the skipped events.
CREATE TABLE IF NOT EXISTS "pillion"."received_events_history" (
    fingerprint   uuid,
    variant       bigint,
    partition     integer,
    record_offset bigint,
    record_time   timestamptz,
    failures      integer NOT NULL DEFAULT 0,
    redeliveries  integer NOT NULL DEFAULT 0,
    -- Whether the event had been handled before a redelivery. It is null if that was not known.
    was_handled   boolean DEFAULT false,
    was_discarded boolean NOT NULL DEFAULT false,
    -- Whether a delivery has skipped the record, because another record had delivered the event.
    is_repeat     boolean NOT NULL DEFAULT false,
    -- Whether the event was repeated after the traces of its outcome had expired, while its id was still remembered.
    is_outcome_lost boolean NOT NULL DEFAULT false,
    -- The hash that a reset has removed from the ids. It counts as one more redelivery once a delivery has stored it again.
    forgotten_hash uuid,
    stored_at     timestamptz NOT NULL DEFAULT now(),
    -- A timeline knows a record's position, but not its variant.
    PRIMARY KEY (fingerprint, partition, record_offset, variant)
);

IF to_regclass('"pillion"."received_events_history_age"') IS NULL THEN
    CREATE INDEX IF NOT EXISTS "received_events_history_age" ON "pillion"."received_events_history" (stored_at);
END IF;

IF to_regclass('"pillion"."received_events_history_own"') IS NULL THEN
    CREATE INDEX IF NOT EXISTS "received_events_history_own" ON "pillion"."received_events_history" (fingerprint, variant) WHERE (NOT is_repeat OR is_outcome_lost OR was_discarded OR failures + redeliveries > 0 OR was_handled IS NOT FALSE
            OR forgotten_hash IS NOT NULL);
END IF;

-- The place of the record that has delivered the event. It is null if an earlier revision has delivered it.
ALTER TABLE "pillion"."received_events_ids" ADD IF NOT EXISTS record_place bigint;

-- A repeat renews `stored_at`, and keeps the first value in `skipped_at`. The list of discards is paged by that time.
IF EXISTS (SELECT FROM pg_index WHERE indexrelid = '"pillion"."received_events_discards"'::regclass AND indnatts = 1) THEN
    ALTER TABLE "pillion"."received_events_skipped" ADD IF NOT EXISTS skipped_at timestamptz;
    DROP INDEX "pillion"."received_events_discards";
    CREATE INDEX "received_events_discards" ON "pillion"."received_events_skipped" (coalesce(skipped_at, stored_at), variant, fingerprint) WHERE discard IS NOT NULL;
END IF;

-- An earlier revision may have redelivered any waiting event after it was handled. The default marks them without a rewrite.
IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '"pillion"."received_events"'::regclass AND attname = 'predates_history') THEN
    -- Running handlers must end first, and a worker allows them a minute by default.
    SET LOCAL lock_timeout = '70s';
    ALTER TABLE "pillion"."received_events" ADD predates_history boolean DEFAULT true;
    ALTER TABLE "pillion"."received_events" ALTER predates_history DROP DEFAULT;
END IF;

-- The cluster to whose topics the positions refer, and the database in which they were stored. They reveal a restored dump.
ALTER TABLE "pillion"."received_events_owner" ADD IF NOT EXISTS cluster_id text, ADD IF NOT EXISTS database_id text,
    ADD IF NOT EXISTS database_address text, ADD IF NOT EXISTS database_name text;
END IF;
END $$;

COMMENT ON TABLE "pillion"."received_events" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_owner" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_offsets" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_checkpoints" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_ids" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_types" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_workers" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_skipped" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "pillion"."received_events_history" IS 'pillion: subscription, format 1';

-- The queue. Its invariant: the first event of each key has `ready_at`. A later event has it only together with
-- `earlier_from`, which makes a take look for earlier events. A take reads only events with `ready_at`, so its cost does
-- not depend on the backlog. Each type has three queues, which are ranges of one index: new events, first retries and
-- later retries.

-- Returns the number of the key's last event in a range of numbers.
CREATE OR REPLACE FUNCTION "pillion"."received_events_previous"(of_lane bigint, from_seq bigint, before_seq bigint) RETURNS bigint
LANGUAGE plpgsql STABLE STRICT AS $pillion$
BEGIN
    RETURN (SELECT seq FROM "pillion"."received_events" WHERE lane = of_lane AND +seq >= from_seq AND +seq < before_seq ORDER BY +seq DESC LIMIT 1);
END
$pillion$;

-- Returns the status of the last transaction that has deleted or locked a row, or null if that is unknown. A setting tells
-- a take that its scan has met a rollback.
CREATE OR REPLACE FUNCTION "pillion"."received_events_fate"(locker xid) RETURNS text
LANGUAGE plpgsql STRICT AS $pillion$
DECLARE
    -- The transaction's id lacks its epoch.
    newest CONSTANT bigint := pg_snapshot_xmax(pg_current_snapshot())::text::bigint - 1;
    status CONSTANT text := pg_xact_status(greatest(newest - ((newest - locker::text::bigint) & 4294967295), 0)::text::xid8);
BEGIN
    RETURN CASE status WHEN 'aborted' THEN set_config('pillion.seen_fate', status, true) ELSE status END;
END
$pillion$;

-- Locks events, so that a new successor needs no `ready_at`: whoever deletes such an event comes later, and sees the
-- successor. Returns the numbers of those that it has locked, which excludes the events in use. The update makes a take
-- with an older snapshot fail instead of missing the successor. It must not erase the trace of a rollback.
CREATE OR REPLACE FUNCTION "pillion"."received_events_attach"(seqs bigint[]) RETURNS SETOF bigint
LANGUAGE plpgsql STRICT AS $pillion$
BEGIN
    RETURN QUERY WITH locked AS (
        SELECT ctid FROM "pillion"."received_events" WHERE seq = ANY (seqs) AND (ready_at IS NULL OR "pillion"."received_events_fate"(xmax) IS DISTINCT FROM 'aborted')
        FOR UPDATE SKIP LOCKED
    )
    UPDATE "pillion"."received_events" SET attempts = attempts WHERE ctid = ANY (ARRAY(TABLE locked)) RETURNING seq;
END
$pillion$;

-- Passes `ready_at` from a deleted event to its successor, whoever has deleted it.
CREATE OR REPLACE FUNCTION "pillion"."received_events_promote"() RETURNS trigger
LANGUAGE plpgsql AS $pillion$
DECLARE
    successor record;
BEGIN
    IF OLD.ready_at IS NULL THEN
        RETURN NULL;
    END IF;
    -- If another transaction changes the successor first, it may have put an event before it.
    FOR attempt IN 1..100 LOOP
        SELECT seq, xmin INTO successor FROM "pillion"."received_events" WHERE lane = OLD.lane AND +seq > OLD.seq ORDER BY +seq LIMIT 1;
        IF FOUND THEN
            UPDATE "pillion"."received_events" SET ready_at = clock_timestamp(),
                earlier_from = CASE WHEN "pillion"."received_events_previous"(OLD.lane, OLD.earlier_from, OLD.seq) IS NOT NULL THEN OLD.earlier_from END
            WHERE seq = successor.seq AND xmin = successor.xmin;
            CONTINUE WHEN NOT FOUND;
        END IF;
        RETURN NULL;
    END LOOP;
    RAISE 'event % cannot be updated, so it would never follow the deleted one', successor.seq;
END
$pillion$;

-- Replacing the trigger would wait for the running handlers. While it was missing, keys may have lost their `ready_at`.
DO $pillion$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = '"pillion"."received_events"'::regclass AND tgname = 'pillion_promote' AND tgenabled <> 'D') THEN
        CREATE OR REPLACE TRIGGER pillion_promote AFTER DELETE ON "pillion"."received_events" FOR EACH ROW EXECUTE FUNCTION "pillion"."received_events_promote"();
        UPDATE "pillion"."received_events" SET ready_at = received_at
        WHERE ready_at IS NULL AND seq IN (SELECT min(seq) FROM "pillion"."received_events" GROUP BY lane, CASE WHEN lane IS NULL THEN seq END);
    END IF;
END $pillion$;

-- Returns the types that have an event with `ready_at`. It reads one index entry for each.
CREATE OR REPLACE FUNCTION "pillion"."received_events_ready_types"() RETURNS text[]
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
BEGIN
    RETURN ARRAY(
        WITH RECURSIVE types (name) AS (
            SELECT max(left(coalesce(nullif(e.type, ''), e.topic), 256) COLLATE "C") FROM "pillion"."received_events" e WHERE e.ready_at IS NOT NULL
            UNION ALL
            SELECT (SELECT max(left(coalesce(nullif(e.type, ''), e.topic), 256) COLLATE "C") FROM "pillion"."received_events" e WHERE e.ready_at IS NOT NULL AND left(coalesce(nullif(e.type, ''), e.topic), 256) COLLATE "C" < name)
            FROM types WHERE name IS NOT NULL)
        SELECT name FROM types WHERE name IS NOT NULL);
END
$pillion$;

-- Returns the first events of these types that a transaction has taken, whether it is still open or has rolled back.
CREATE OR REPLACE FUNCTION "pillion"."received_events_touched"(types text[], bookmarks timestamptz[] DEFAULT NULL) RETURNS SETOF bigint
LANGUAGE sql STABLE SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
    SELECT e.seq FROM (SELECT generate_series(0, 3 * cardinality(types) - 1) AS queue) queues, LATERAL (
        SELECT e.seq, e.lane, e.earlier_from, NOT (e.xmax = '0' OR "pillion"."received_events_fate"(e.xmax) IS NOT DISTINCT FROM 'committed') AS is_touched FROM "pillion"."received_events" e
        WHERE e.ready_at IS NOT NULL AND left(coalesce(nullif(e.type, ''), e.topic), 256) COLLATE "C" = types[queue / 3 + 1] COLLATE "C"
                AND CASE WHEN e.retry_at IS NULL THEN 0 WHEN e.attempts <= 1 THEN 1 ELSE 2 END = queue % 3
                AND coalesce(e.retry_at, e.ready_at) BETWEEN coalesce(bookmarks[queue + 1], '-infinity')
                    AND CASE queue % 3 WHEN 0 THEN 'infinity' ELSE statement_timestamp() END ORDER BY coalesce(e.retry_at, e.ready_at) LIMIT 1000
    ) e WHERE is_touched AND "pillion"."received_events_previous"(e.lane, e.earlier_from, e.seq) IS NULL
$pillion$;

-- Adds to the failures in the history of these events, which outlasts their rows. The caller has locked the events.
-- A new history begins with the event's attempts, which the caller raises before this call or lowers after it.
CREATE OR REPLACE FUNCTION "pillion"."received_events_count_failures"(seqs bigint[], added integer) RETURNS void
LANGUAGE plpgsql STRICT SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
BEGIN
    INSERT INTO "pillion"."received_events_history" AS h (fingerprint, variant, partition, record_offset, record_time, failures, was_handled)
    SELECT DISTINCT ON (1, 2, 3, 4) "pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type), "pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time), e.partition, e.record_offset, e.record_time, greatest(e.attempts + least(added, 0), 0), CASE WHEN e.predates_history THEN NULL ELSE false END
    FROM "pillion"."received_events" e WHERE e.seq = ANY (seqs)
    ON CONFLICT (fingerprint, variant, partition, record_offset) DO UPDATE SET failures = greatest(h.failures + added, 0), record_time = excluded.record_time, stored_at = now();
END
$pillion$;

-- Records a failure after the handler's rollback, and delays the event's key. Returns false if the event is gone.
-- If the rollback has already counted as a failure, this only adds the reason. The jitter spreads the retries after an outage.
CREATE OR REPLACE FUNCTION "pillion"."received_events_fail"(event_seq bigint, reason text) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '500ms' AS $pillion$
DECLARE
    revision CONSTANT integer := 9;
BEGIN
    UPDATE "pillion"."received_events" SET error = left(coalesce(reason, ''), 2000) WHERE seq = event_seq AND (error IS NOT DISTINCT FROM 'its transaction was rolled back without a reason: the worker may have crashed, or ignored an SQL error' AND retry_at > clock_timestamp());
    IF NOT FOUND THEN
        UPDATE "pillion"."received_events" SET attempts = attempts + 1, error = left(coalesce(reason, ''), 2000),
            retry_at = clock_timestamp() + make_interval(secs => least(2 ^ least(attempts, 8), 240) * (0.75 + random() / 2))
        WHERE seq = event_seq;
        IF FOUND THEN
            PERFORM "pillion"."received_events_count_failures"(ARRAY[event_seq], 1);
        END IF;
    END IF;
    IF NOT FOUND AND current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event, and committing it would lose the event'
            USING HINT = 'Roll back first, and then record the failure.';
    END IF;
    RETURN FOUND;
EXCEPTION WHEN lock_not_available THEN
    -- The rollback counts as a failure even without this report.
    RETURN true;
END
$pillion$;

-- Records a failure of each event of these types that was rolled back without a report, as when its worker has died.
CREATE OR REPLACE FUNCTION "pillion"."received_events_fail_rollbacks"(types text[], bookmarks timestamptz[] DEFAULT NULL) RETURNS bigint
LANGUAGE sql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
    SELECT count("pillion"."received_events_fail"(seq, 'its transaction was rolled back without a reason: the worker may have crashed, or ignored an SQL error')) FROM unnest(ARRAY(
        SELECT seq FROM "pillion"."received_events" WHERE seq = ANY (ARRAY(SELECT "pillion"."received_events_touched"(types, bookmarks))) AND "pillion"."received_events_fate"(xmax) = 'aborted'
        FOR UPDATE SKIP LOCKED)) seq
$pillion$;

-- Locks up to `max_events` due events that are first in their keys, and visits the queues in a random order. With a
-- `companion`, it adds only new events to that one. A rolled-back event is skipped until its failure has been recorded.
CREATE OR REPLACE FUNCTION "pillion"."received_events_claim"(types text[], bookmarks timestamptz[], max_events integer, companion bigint) RETURNS bigint[]
LANGUAGE plpgsql AS $pillion$
BEGIN
    RETURN ARRAY(SELECT e.seq FROM (SELECT * FROM (SELECT generate_series(0, 3 * cardinality(types) - 1) AS queue) queues WHERE companion IS NULL OR queue % 3 = 0 ORDER BY random()) shuffled, LATERAL (
            SELECT e.seq FROM "pillion"."received_events" e
            WHERE e.ready_at IS NOT NULL AND left(coalesce(nullif(e.type, ''), e.topic), 256) COLLATE "C" = types[queue / 3 + 1] COLLATE "C"
                AND CASE WHEN e.retry_at IS NULL THEN 0 WHEN e.attempts <= 1 THEN 1 ELSE 2 END = queue % 3
                AND coalesce(e.retry_at, e.ready_at) BETWEEN coalesce(bookmarks[queue + 1], '-infinity')
                    AND CASE queue % 3 WHEN 0 THEN 'infinity' ELSE statement_timestamp() END AND e.seq IS DISTINCT FROM companion AND "pillion"."received_events_previous"(e.lane, e.earlier_from, e.seq) IS NULL
                AND "pillion"."received_events_fate"(nullif(e.xmax, '0')) IS DISTINCT FROM 'aborted'
            ORDER BY coalesce(e.retry_at, e.ready_at) FOR UPDATE SKIP LOCKED
        ) e LIMIT max_events);
END
$pillion$;

-- Returns up to `max_events` events that directly follow a locked one in its key, and can share its batch. Nobody else can take them.
CREATE OR REPLACE FUNCTION "pillion"."received_events_followers"(of_lane bigint, head_seq bigint, types text[], max_events integer) RETURNS bigint[]
LANGUAGE plpgsql AS $pillion$
BEGIN
    RETURN ARRAY(SELECT seq FROM (
        SELECT e.seq, bool_and((e.retry_at IS NULL AND left(coalesce(nullif(e.type, ''), e.topic), 256) COLLATE "C" = ANY (types)) IS TRUE) OVER (ORDER BY +e.seq) AS is_reachable
        FROM "pillion"."received_events" e WHERE e.lane = of_lane AND +e.seq > head_seq ORDER BY +e.seq LIMIT max_events) successors WHERE is_reachable);
END
$pillion$;

-- Deletes and returns up to `max_events` events of these types, in order, with at most `max_per_key` of each key. Null
-- means every type. A rollback returns them. The queues take turns at random, and a retry comes alone. With `batch_sizes`,
-- the events have one type, whose size replaces both limits.
CREATE OR REPLACE FUNCTION "pillion"."received_events_take_types"(types text[], max_events integer DEFAULT 1, max_per_key integer DEFAULT 1,
    batch_sizes integer[] DEFAULT NULL)
RETURNS SETOF "pillion"."received_events" LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
DECLARE
    -- Deleted rows collect at the front of each queue until vacuum removes them. A session skips them with bookmarks.
    -- The setting has their expiry, the types, and a time for each queue.
    setting CONSTANT text := 'pillion.bookmarks_' || to_hex(hashtext(concat('"pillion"."received_events"', types)));
    saved text[] := nullif(current_setting(setting, true), '');
    bookmarks timestamptz[];
    pages bigint := pg_stat_get_xact_blocks_fetched('"pillion"."received_events"'::regclass) + pg_stat_get_xact_blocks_fetched('"pillion"."received_events_ready"'::regclass);
    -- The types that may be taken. The others are null, so that each keeps the place of its bookmarks.
    open_types text[];
    type_name text;
    taken bigint[];
    followers bigint[] := ARRAY[]::bigint[];
    keys_left integer;
    head record;
    event "pillion"."received_events";
    contexts text[];
BEGIN
    IF current_setting('transaction_read_only') = 'on' THEN
        RAISE read_only_sql_transaction USING MESSAGE = 'the database is read-only, so no event can be handled on this server';
    END IF;
    IF current_setting('pillion.has_requested', true) = 'on' THEN
        RAISE 'this transaction has requested event types' USING HINT = 'Commit the request before you take an event.';
    ELSIF (max_events > 0 AND max_per_key > 0) IS NOT TRUE THEN
        RETURN;
    ELSIF types IS NULL THEN
        IF EXISTS (SELECT FROM "pillion"."received_events_workers") THEN
            RAISE 'a worker has named its event types, so taking every type could lose its events. Call % with your types, and then %',
                '"pillion"."received_events_heartbeat"'::regproc, '"pillion"."received_events_take_types"'::regproc;
        END IF;
    END IF;
    IF saved[1]::timestamptz - clock_timestamp() BETWEEN '0' AND '5 s' THEN
        types := saved[2];
        bookmarks := saved[3];
    ELSIF types IS NULL THEN
        types := "pillion"."received_events_ready_types"();
    END IF;

    open_types := types;
    FOR type_name IN SELECT name FROM "pillion"."received_events_types" WHERE paused_until > statement_timestamp() LOOP
        open_types := array_replace(open_types, type_name, NULL);
    END LOOP;
    taken := "pillion"."received_events_claim"(open_types, bookmarks, 1, NULL);

    IF max_events > 1 OR batch_sizes IS NOT NULL THEN
        SELECT e.seq, e.lane, left(coalesce(nullif(e.type, ''), e.topic), 256) COLLATE "C" AS type INTO head FROM "pillion"."received_events" e WHERE e.seq = taken[1] AND e.retry_at IS NULL;
        IF batch_sizes IS NOT NULL THEN
            max_events := batch_sizes[array_position(types, head.type)];
            max_per_key := max_events;
            open_types := ARRAY(SELECT CASE WHEN name = head.type THEN name END FROM unnest(types) name);
        END IF;
        -- Each key of a batch costs an update of its next event, so keys with a backlog are taken only as far as needed.
        IF head.seq IS NOT NULL AND max_events > 1 THEN
            IF max_per_key > 1 THEN
                followers := "pillion"."received_events_followers"(head.lane, head.seq, open_types, least(max_events, max_per_key) - 1);
            END IF;
            keys_left := ceil(max_events / (cardinality(followers) + 1.0)) - 1;
            taken := taken || "pillion"."received_events_claim"(open_types, bookmarks, keys_left, head.seq);
        END IF;
    END IF;

    -- After a long scan, the bookmarks move to the first free events. An event can commit before its bookmark, so they
    -- expire after a millisecond for each page that they save. JSON's times do not depend on the session's DateStyle.
    pages := pg_stat_get_xact_blocks_fetched('"pillion"."received_events"'::regclass) + pg_stat_get_xact_blocks_fetched('"pillion"."received_events_ready"'::regclass) - pages;
    IF pages > 40 + 12 * cardinality(types) + 4 * cardinality(taken) THEN
        PERFORM set_config(setting, ARRAY[
            CASE WHEN bookmarks IS NULL THEN to_json(clock_timestamp() + least(pages, 5000) * interval '1 ms') #>> '{}' ELSE saved[1] END,
            types::text,
            array_agg(to_json(least(clock_timestamp() - interval '200 ms', (
                SELECT coalesce(e.retry_at, e.ready_at) FROM "pillion"."received_events" e WHERE e.ready_at IS NOT NULL AND left(coalesce(nullif(e.type, ''), e.topic), 256) COLLATE "C" = types[queue / 3 + 1] COLLATE "C"
                AND CASE WHEN e.retry_at IS NULL THEN 0 WHEN e.attempts <= 1 THEN 1 ELSE 2 END = queue % 3
                AND coalesce(e.retry_at, e.ready_at) BETWEEN coalesce(bookmarks[queue + 1], '-infinity')
                    AND CASE queue % 3 WHEN 0 THEN 'infinity' ELSE statement_timestamp() END AND (e.xmax = '0' OR "pillion"."received_events_fate"(e.xmax) IS NOT DISTINCT FROM 'committed') ORDER BY 1 LIMIT 1))) #>> '{}' ORDER BY queue)::text]::text, false)
        FROM (SELECT generate_series(0, 3 * cardinality(types) - 1) AS queue) queues;
    END IF;

    -- The other keys share the remaining room.
    keys_left := cardinality(taken) - 1;
    IF max_per_key > 1 AND keys_left > 0 THEN
        FOR head IN SELECT seq, lane FROM "pillion"."received_events" WHERE seq = ANY (taken[2:]) LOOP
            EXIT WHEN cardinality(taken) + cardinality(followers) >= max_events;
            followers := followers || "pillion"."received_events_followers"(head.lane, head.seq, open_types,
                least(max_per_key - 1, (max_events - cardinality(taken) - cardinality(followers)) / keys_left));
            keys_left := keys_left - 1;
        END LOOP;
    END IF;
    taken := taken || followers;

    IF cardinality(taken) > 0 THEN
        -- The scan of the primary key returns the rows in order.
        FOR event IN DELETE FROM "pillion"."received_events" WHERE seq = ANY (taken) RETURNING * LOOP
            contexts := contexts || event.tracingspancontext;
            RETURN NEXT event;
        END LOOP;
        -- The outbox's column default reads the context. After events with different contexts, the cause of a write is unknown.
        IF current_setting('pillion.has_taken', true) = 'on' THEN
            contexts := contexts || current_setting('pillion.taken_context', true);
        END IF;
        -- An assignment costs less than PERFORM.
        contexts[1] := set_config('pillion.taken_context', CASE WHEN contexts[1] = ALL (contexts) THEN contexts[1] ELSE '' END, true)
            || set_config('pillion.has_taken', 'on', true);
    ELSIF current_setting('pillion.seen_fate', true) = 'aborted' THEN
        -- A transaction with a handler would keep these rows locked, and could lose the record of their failure.
        PERFORM "pillion"."received_events_fail_rollbacks"(types, bookmarks);
    ELSIF row_security_active('"pillion"."received_events"') THEN
        IF NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = to_regclass('"pillion"."received_events"')) THEN
            RAISE WARNING 'row-level security hides all events from role %', current_user;
        END IF;
    END IF;
END
$pillion$;

-- Event types. An event of an unwanted type is skipped, and leaves only its fingerprint. It counts as set aside while its
-- type's first handler would still get it from the topics, and otherwise as ignored.

-- Identifies an event by its id, which it keeps in a rebuilt topic, or else by its position.
CREATE OR REPLACE FUNCTION "pillion"."received_events_fingerprint"(topic text, partition_index integer, record_offset bigint, id text, type text)
RETURNS uuid LANGUAGE sql STABLE AS $pillion$
    SELECT encode(substr(sha256(convert_to(topic || coalesce(' ' || length(id) || ' ' || id, '/' || partition_index || '/' || record_offset)
        || ' ' || coalesce(type, ''), 'UTF8')), 1, 16), 'hex')::uuid
$pillion$;

-- Tells events with one fingerprint apart, because producers reuse ids. A captured change's payload has the time of its
-- publication, so its commit time takes the payload's place.
CREATE OR REPLACE FUNCTION "pillion"."received_events_variant"(lane bigint, id text, payload text, record_time timestamptz)
RETURNS bigint LANGUAGE sql STABLE AS $pillion$
    SELECT hashtextextended(coalesce(CASE WHEN translate(id, '0123456789abcdefABCDEF', '') = '/::'
        THEN extract(epoch FROM record_time)::text ELSE payload END, ''), coalesce(lane, 0))
$pillion$;

-- Returns the types whose events are stored. Null means every type, because no worker has named its types.
CREATE OR REPLACE FUNCTION "pillion"."received_events_wanted"() RETURNS text[]
LANGUAGE sql STABLE AS $pillion$
    SELECT ARRAY(SELECT name FROM "pillion"."received_events_types" WHERE requested_at IS NOT NULL AND NOT is_given_up) FROM "pillion"."received_events_workers"
$pillion$;

-- Records skipped events, and counts them in their types' rows. The empty name counts the types for which there is no room.
CREATE OR REPLACE FUNCTION "pillion"."received_events_skip"(seqs bigint[], names text[], fingerprints uuid[], variants bigint[], topic_names text[], times timestamptz[])
RETURNS void LANGUAGE plpgsql STRICT AS $pillion$
BEGIN
    INSERT INTO "pillion"."received_events_types" (name) SELECT n FROM unnest(names) n WHERE octet_length(n) <= 255 EXCEPT SELECT name FROM "pillion"."received_events_types"
    LIMIT greatest(1000 - (SELECT count(*) FROM "pillion"."received_events_types"), 0);
    WITH events AS (
        SELECT e.*, coalesce((SELECT t.name FROM "pillion"."received_events_types" t WHERE t.name = e.type), '') AS name
        FROM unnest(seqs, names, fingerprints, variants, topic_names, times) e (seq, type, fingerprint, variant, topic, time)
    ), inserted AS (
        INSERT INTO "pillion"."received_events_skipped" (fingerprint, variant, name, seq) SELECT fingerprint, variant, name, seq FROM events
        ON CONFLICT DO NOTHING RETURNING seq
    )
    UPDATE "pillion"."received_events_types" t SET skipped = t.skipped + n.events, first_skipped_at = coalesce(t.first_skipped_at, now()),
        topics = ARRAY(SELECT DISTINCT unnest(t.topics || n.topics)), oldest_record_time = least(t.oldest_record_time, n.time)
    FROM (
        SELECT name, count(*) AS events, array_agg(DISTINCT topic) AS topics, min(coalesce(time, 'epoch')) AS time
        FROM events WHERE seq IN (SELECT seq FROM inserted) GROUP BY name
    ) n WHERE t.name = n.name;
END
$pillion$;

-- Skips up to `max_events` waiting events whose types are unwanted or among `giving_up`, and returns their number. The
-- newest go first, so that a type's remaining events precede its skipped ones. Very old events may have left their topics,
-- so they stay until the service's other programs have had a minute to name their types.
CREATE OR REPLACE FUNCTION "pillion"."received_events_sort"(max_events integer, giving_up text[]) RETURNS integer
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
DECLARE
    locked CONSTANT text := pg_advisory_xact_lock(1885957228, '"pillion"."received_events"'::regclass::oid::integer);
    wanted CONSTANT text[] := "pillion"."received_events_wanted"();
    is_starting CONSTANT boolean := (SELECT running_since > now() - interval '1 minute' FROM "pillion"."received_events_workers");
    leaving CONSTANT bigint[] := ARRAY(SELECT e.seq FROM "pillion"."received_events" e
        WHERE coalesce(nullif(e.type, ''), e.topic) = ANY (giving_up) OR coalesce(nullif(e.type, ''), e.topic) <> ALL (wanted)
            AND NOT (is_starting AND least(e.record_time, e.received_at) < now() - interval '7 days')
        ORDER BY e.seq DESC LIMIT max_events FOR UPDATE SKIP LOCKED);
BEGIN
    PERFORM "pillion"."received_events_skip"(array_agg(e.seq), array_agg(coalesce(nullif(e.type, ''), e.topic)),
        array_agg("pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type)), array_agg("pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time)), array_agg(e.topic), array_agg(e.record_time)) FROM "pillion"."received_events" e WHERE e.seq = ANY (leaving);
    DELETE FROM "pillion"."received_events" WHERE seq = ANY (leaving);
    UPDATE "pillion"."received_events_workers" SET is_sorted = NOT EXISTS (SELECT FROM "pillion"."received_events" e WHERE coalesce(nullif(e.type, ''), e.topic) <> ALL (wanted));
    PERFORM pg_notify('received_events', '') WHERE cardinality(leaving) > 0;
    RETURN cardinality(leaving);
END
$pillion$;

-- Checks the types that a caller has named, takes the lock, and adds their rows.
CREATE OR REPLACE FUNCTION "pillion"."received_events_declare"(types text[]) RETURNS void
LANGUAGE plpgsql SET lock_timeout = '10s' AS $pillion$
BEGIN
    IF types IS NULL OR EXISTS (SELECT FROM unnest(types) n WHERE (octet_length(n) BETWEEN 1 AND 255) IS NOT TRUE) THEN
        RAISE 'expected an array of event types, each with 1 to 255 bytes';
    ELSIF current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event' USING HINT = 'Request or ignore event types in a transaction of their own.';
    ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE 'event types can be requested and ignored only at the isolation level READ COMMITTED';
    END IF;
    -- Deliveries wait for this transaction, so its client must not keep it open.
    PERFORM set_config('idle_in_transaction_session_timeout', '10s', true), pg_advisory_xact_lock(1885957228, '"pillion"."received_events"'::regclass::oid::integer);
    INSERT INTO "pillion"."received_events_types" (name) SELECT unnest(types || ''::text) ON CONFLICT DO NOTHING;
    IF FOUND AND (SELECT count(*) FROM "pillion"."received_events_types" WHERE name <> '') > 3000 THEN
        RAISE 'a subscription can have at most 3000 event types';
    END IF;
    -- Events of a new type may have been counted under the empty name, while there was no room for its row.
    UPDATE "pillion"."received_events_types" t SET first_skipped_at = coalesce(t.first_skipped_at, now()), topics = t.topics || other.topics,
        oldest_record_time = least(t.oldest_record_time, greatest(other.oldest_record_time, now() - interval '7 days'))
    FROM "pillion"."received_events_types" other WHERE other.name = '' AND other.skipped > 0 AND t.name = ANY (types) AND t.requested_at IS NULL;
END
$pillion$;

-- Records that a worker handles these types. A worker calls it every five seconds, in a transaction of its own. The result
-- has messages for the worker's log, which do not mention the types that it has `given_up`.
CREATE OR REPLACE FUNCTION "pillion"."received_events_request"(types text[], given_up text[] DEFAULT NULL) RETURNS SETOF text
LANGUAGE plpgsql SET jit = off AS $pillion$
DECLARE
    request_time CONSTANT timestamptz := clock_timestamp();
    -- A type that was last requested together with one of these belonged to this worker's predecessor.
    former_types CONSTANT text[] := ARRAY(SELECT name FROM "pillion"."received_events_types"
        WHERE name <> ALL (types || given_up) AND NOT is_given_up AND (requested_at < request_time - interval '15 seconds'
            OR requested_at IN (SELECT requested_at FROM "pillion"."received_events_types" WHERE name = ANY (types))));
BEGIN
    -- A service with many workers needs only one of their requests every few seconds.
    IF types IS NULL OR NOT EXISTS (SELECT FROM "pillion"."received_events_workers" WHERE requested_at > request_time - interval '3 seconds')
        OR EXISTS (SELECT unnest(types) EXCEPT SELECT name FROM "pillion"."received_events_types" WHERE requested_at > request_time - interval '3 seconds')
    THEN
        -- A crash may lose this transaction, because it is repeated.
        PERFORM set_config('synchronous_commit', 'off', true), set_config('pillion.has_requested', 'on', true);
        PERFORM "pillion"."received_events_declare"(types);
        UPDATE "pillion"."received_events_types" SET requested_at = request_time, is_given_up = false,
            catching_up_since = CASE WHEN (catching_up_since IS NOT NULL
                OR requested_at IS NULL AND NOT is_given_up AND first_skipped_at > now() - interval '7 days') THEN coalesce(catching_up_since, request_time) END
        WHERE name = ANY (types);
        INSERT INTO "pillion"."received_events_workers" (running_since, requested_at) VALUES (request_time, request_time)
        ON CONFLICT (only_row) DO UPDATE SET requested_at = request_time;
        PERFORM "pillion"."received_events_sort"(10000, NULL) FROM "pillion"."received_events_workers" WHERE NOT is_sorted;
        PERFORM "pillion"."received_events_fail_rollbacks"(types);
    END IF;
    RETURN QUERY
        SELECT format(CASE WHEN name = ANY (types)
                THEN 'this service has ignored earlier events of the type %1$s: %2$s. To handle them, run '
                    '`pillion subscription redeliver %3$s --ignored --type %4$s`'
                ELSE 'the service has handled the type %1$s, but this worker does not. Its events hold up their keys until a worker '
                    'takes them. If no other program handles it, give it up: name it in the worker''s option for given-up types, '
                    'or run `pillion subscription ignore %3$s --type %4$s`' END,
            to_json(name), skipped, coalesce((SELECT o.name FROM "pillion"."received_events_owner" o), 'NAME'),
            CASE WHEN name ~ '^\w[\w.:/-]*$' THEN name WHEN name ~ '^\w[\w .:/$-]*$' THEN quote_literal(name) ELSE 'TYPE' END)
        FROM "pillion"."received_events_types" WHERE name = ANY (former_types) OR name = ANY (types) AND skipped > 0 AND catching_up_since IS NULL
        ORDER BY name;
END
$pillion$;

-- Gives these types up: it deletes their waiting events, and only counts later ones, until a worker requests the type.
-- Returns the number of deleted events.
CREATE OR REPLACE FUNCTION "pillion"."received_events_ignore"(types text[]) RETURNS bigint
LANGUAGE plpgsql SET jit = off AS $pillion$
DECLARE
    requested text;
    skipped_before bigint;
BEGIN
    PERFORM "pillion"."received_events_declare"(types);
    SELECT min(name) FILTER (WHERE requested_at > clock_timestamp() - interval '15 seconds'), sum(skipped)
    INTO requested, skipped_before FROM "pillion"."received_events_types" WHERE name = ANY (types);
    IF requested IS NOT NULL THEN
        RAISE 'a worker has requested the type % in the last 15 seconds. Remove its handler first', to_json(requested);
    END IF;
    UPDATE "pillion"."received_events_types" SET is_given_up = true, catching_up_since = NULL WHERE name = ANY (types);
    PERFORM "pillion"."received_events_sort"(NULL, types);
    RETURN (SELECT coalesce(sum(skipped) - skipped_before, 0) FROM "pillion"."received_events_types" WHERE name = ANY (types));
END
$pillion$;

-- As `_ignore`, for the types that a service's code names. It leaves out those that a worker still requests, as during a
-- deployment. Requests and pillion's maintenance then delete the waiting events, in bounded parts.
CREATE OR REPLACE FUNCTION "pillion"."received_events_give_up"(types text[]) RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    IF EXISTS (SELECT unnest(types) EXCEPT SELECT name FROM "pillion"."received_events_types" WHERE is_given_up OR requested_at > clock_timestamp() - interval '15 seconds') THEN
        PERFORM "pillion"."received_events_declare"(types);
        UPDATE "pillion"."received_events_types" SET is_given_up = true, catching_up_since = NULL
        WHERE name = ANY (types) AND (requested_at > clock_timestamp() - interval '15 seconds') IS NOT TRUE;
        UPDATE "pillion"."received_events_workers" SET is_sorted = false;
    END IF;
END
$pillion$;

-- The functions that only pillion calls. Whoever adds events holds the owner's row and then the advisory lock.

-- Takes the advisory lock, and returns the next number. Logical replication copies the rows without their sequence, so
-- that is first moved past the numbers in use.
CREATE OR REPLACE FUNCTION "pillion"."received_events_lock"() RETURNS bigint
LANGUAGE plpgsql AS $pillion$
DECLARE
    locked CONSTANT text := pg_advisory_xact_lock(1885957228, '"pillion"."received_events"'::regclass::oid::integer);
    issued CONSTANT bigint := coalesce(pg_sequence_last_value('"pillion"."received_events_seq_seq"'), 0);
    used CONSTANT bigint := greatest((SELECT seq FROM "pillion"."received_events" WHERE seq > issued ORDER BY seq DESC LIMIT 1), (SELECT highest_seq FROM "pillion"."received_events_owner"));
BEGIN
    RETURN CASE WHEN used > issued THEN setval('"pillion"."received_events_seq_seq"', used) ELSE issued END + 1;
END
$pillion$;

-- Inserts the events of a batch that have a number in `seqs`. Those of the `withheld` types get a retry time that never
-- comes. Only the first of each key can become ready, and it does not if it can be attached to a waiting event.
CREATE OR REPLACE FUNCTION "pillion"."received_events_insert"(seqs bigint[], withheld text[], lowest bigint, hashes uuid[], ids text[], types text[], keys text[],
    payloads text[], encodings text[], header_lists text[], contexts text[], topic_names text[], partitions integer[],
    offsets bigint[], times timestamptz[], lanes bigint[])
RETURNS void LANGUAGE plpgsql AS $pillion$
BEGIN
    -- In a backlog, most keys have a waiting event. A function call for each of them would cost more than the insert.
    WITH firsts AS MATERIALIZED (
        SELECT before_seq AS seq, (SELECT seq FROM "pillion"."received_events" WHERE lane = of_lane AND +seq >= from_seq AND +seq < before_seq ORDER BY +seq DESC LIMIT 1) AS previous FROM (
            SELECT lane, lowest, min(seq) FROM (SELECT unnest(seqs), unnest(lanes)) e (seq, lane)
            WHERE seq IS NOT NULL AND lane IS NOT NULL GROUP BY lane
        ) keys (of_lane, from_seq, before_seq)
    ), ready AS MATERIALIZED (
        SELECT * FROM firsts WHERE previous IS NULL OR previous NOT IN (SELECT "pillion"."received_events_attach"(ARRAY(SELECT previous FROM firsts)))
    )
    INSERT INTO "pillion"."received_events" (seq, id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, retry_at, ready_at, earlier_from) OVERRIDING SYSTEM VALUE
    SELECT seq, id, type, key, payload, encoding, headers::jsonb, tracingspancontext, topic, partition, record_offset, record_time, lane,
        CASE WHEN coalesce(nullif(e.type, ''), e.topic) = ANY (withheld) THEN timestamptz '9999-01-01 00:00+00' END,
        CASE WHEN lane IS NULL OR seq IN (SELECT seq FROM ready) THEN clock_timestamp() END,
        CASE WHEN seq IN (SELECT seq FROM ready WHERE previous IS NOT NULL) THEN lowest END
    FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                unnest(seqs), generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, seq, n) WHERE seq IS NOT NULL;
    IF FOUND THEN
        PERFORM pg_notify('received_events', '');
    END IF;
END
$pillion$;

-- Stores a batch with its positions. Returns the indexes of the records whose events were delivered before or are earlier
-- in the batch, or null if the token has changed. The setting `pillion.history_retention` has the age at which histories expire.
CREATE OR REPLACE FUNCTION "pillion"."received_events_deliver"(old_token bigint, new_token bigint, positions jsonb, hashes uuid[], ids text[], types text[], keys text[],
    payloads text[], encodings text[], header_lists text[], contexts text[], topic_names text[], partitions integer[],
    offsets bigint[], times timestamptz[], lanes bigint[])
RETURNS bigint[] LANGUAGE plpgsql SET lock_timeout = '10s' SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
DECLARE
    revision CONSTANT integer := 9;
    moved "pillion"."received_events_offsets";
    stored_lowest bigint;
    lowest bigint;
    next_seq bigint;
    duplicates bigint[] := ARRAY[]::bigint[];
    seqs bigint[];
    wanted text[];
    withheld text[];
BEGIN
    -- A crash loses the events together with their offsets, and a handler's commit flushes both.
    PERFORM set_config('synchronous_commit', 'off', true);
    UPDATE "pillion"."received_events_owner" SET token = new_token WHERE token = old_token RETURNING lowest_seq INTO stored_lowest;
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

    next_seq := "pillion"."received_events_lock"();
    -- Duplicates are rare, and ON CONFLICT searches the index twice.
    BEGIN
        INSERT INTO "pillion"."received_events_ids" (hash, lowest_seq, record_place)
        SELECT e.hash, next_seq, ((e.partition::bigint << 44) # e.record_offset) FROM (SELECT unnest(hashes), unnest(partitions), unnest(offsets)) e (hash, partition, record_offset);
    EXCEPTION WHEN unique_violation THEN
        -- A record that is only read again is no repeat. Without a stored place, only a later record is known to be another one.
        INSERT INTO "pillion"."received_events_history" AS h (fingerprint, variant, partition, record_offset, record_time, is_repeat, is_outcome_lost)
        SELECT DISTINCT ON (1, 2, 3, 4) "pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type), "pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time), e.partition, e.record_offset, e.record_time, is_repeat, is_outcome_lost FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                unnest(seqs), generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, seq, n)
        LEFT JOIN LATERAL (SELECT record_place, stored_at FROM "pillion"."received_events_ids" WHERE hash = hashes[e.n] OFFSET 0) i ON true, LATERAL (
            SELECT coalesce(i.record_place <> ((e.partition::bigint << 44) # e.record_offset), e.record_time > i.stored_at OR e.n > array_position(hashes, hashes[e.n]), false),
                (i.stored_at < now() - nullif(current_setting('pillion.history_retention', true), '')::interval) IS TRUE
        ) facts (is_repeat, is_outcome_lost) WHERE is_repeat OR is_outcome_lost
        ON CONFLICT (fingerprint, variant, partition, record_offset) DO UPDATE SET record_time = excluded.record_time,
            is_repeat = h.is_repeat OR excluded.is_repeat, is_outcome_lost = h.is_outcome_lost OR excluded.is_outcome_lost;

        WITH remembered AS (
            INSERT INTO "pillion"."received_events_ids" (hash, lowest_seq, record_place)
            SELECT DISTINCT ON (1) hashes[e.n], next_seq, ((e.partition::bigint << 44) # e.record_offset) FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                unnest(seqs), generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, seq, n) ORDER BY 1, e.n
            ON CONFLICT (hash) DO UPDATE SET stored_at = now() RETURNING hash, xmax <> 0 AS was_known
        )
        SELECT ARRAY(SELECT generate_series(1, cardinality(hashes))
            EXCEPT SELECT array_position(hashes, hash) FROM remembered WHERE NOT was_known) INTO duplicates;

        -- A remembered event without other traces counts as handled, so they are renewed with its id. Whoever has locked
        -- one of them is renewing it too. A row that only marks a repeat is not renewed, because an event can have any number.
        WITH repeated AS MATERIALIZED (
            SELECT DISTINCT "pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type) AS fingerprint, "pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time) AS variant, coalesce(e.lane, 0) AS lane
            FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                unnest(seqs), generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, seq, n) WHERE e.n = ANY (duplicates)
        ), renewed AS (
            UPDATE "pillion"."received_events_skipped" SET skipped_at = coalesce(skipped_at, stored_at), stored_at = now() WHERE ctid = ANY (ARRAY(
                SELECT s.ctid FROM repeated r, LATERAL (SELECT ctid FROM "pillion"."received_events_skipped"
                    WHERE fingerprint = r.fingerprint AND variant IN (r.variant, r.lane) FOR UPDATE SKIP LOCKED) s))
        )
        UPDATE "pillion"."received_events_history" SET stored_at = now() WHERE ctid = ANY (ARRAY(
            SELECT h.ctid FROM repeated r, LATERAL (SELECT ctid FROM "pillion"."received_events_history"
                WHERE fingerprint = r.fingerprint AND variant = r.variant AND stored_at < now() AND (NOT is_repeat OR is_outcome_lost OR was_discarded OR failures + redeliveries > 0 OR was_handled IS NOT FALSE
            OR forgotten_hash IS NOT NULL) FOR UPDATE SKIP LOCKED) h));
    END;
    SELECT ARRAY(SELECT CASE WHEN n <> ALL (duplicates) THEN nextval('"pillion"."received_events_seq_seq"') END FROM generate_series(1, cardinality(hashes)) n),
        coalesce((SELECT seq FROM "pillion"."received_events" WHERE seq >= stored_lowest ORDER BY seq LIMIT 1), next_seq),
        array_agg(name), array_agg(name) FILTER (WHERE catching_up_since IS NOT NULL)
    INTO seqs, lowest, wanted, withheld FROM "pillion"."received_events_types" WHERE name = ANY (types || topic_names) AND requested_at IS NOT NULL AND NOT is_given_up;

    -- Most deliveries have only wanted types, and need not store the bounds of the numbers again.
    IF (types <@ wanted) IS NOT TRUE OR lowest > stored_lowest + 100 THEN
        UPDATE "pillion"."received_events_owner" SET lowest_seq = lowest, highest_seq = pg_sequence_last_value('"pillion"."received_events_seq_seq"');
        wanted := "pillion"."received_events_wanted"();
        PERFORM "pillion"."received_events_skip"(array_agg(e.seq), array_agg(coalesce(nullif(e.type, ''), e.topic)),
        array_agg("pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type)), array_agg("pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time)), array_agg(e.topic), array_agg(e.record_time)) FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                unnest(seqs), generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, seq, n) WHERE e.seq IS NOT NULL AND coalesce(nullif(e.type, ''), e.topic) <> ALL (wanted);
        seqs := ARRAY(SELECT CASE WHEN (coalesce(nullif(e.type, ''), e.topic) <> ALL (wanted)) IS NOT TRUE THEN e.seq END FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                unnest(seqs), generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, seq, n));
    END IF;
    PERFORM "pillion"."received_events_insert"(seqs, withheld, lowest, hashes, ids, types, keys, payloads, encodings, header_lists, contexts, topic_names, partitions, offsets, times, lanes);
    RETURN duplicates;
END
$pillion$;

-- Stores the events of a batch that are set aside for a catch-up, under their old numbers. It leaves out the keys of which a
-- handler has a later event. Returns the numbers of stored events and of such keys, or null if the token has changed.
CREATE OR REPLACE FUNCTION "pillion"."received_events_catch_up"(old_token bigint, new_token bigint, hashes uuid[], ids text[], types text[], keys text[],
    payloads text[], encodings text[], header_lists text[], contexts text[], topic_names text[], partitions integer[],
    offsets bigint[], times timestamptz[], lanes bigint[])
RETURNS bigint[] LANGUAGE plpgsql SET lock_timeout = '10s' SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
DECLARE
    added record;
    busy_lanes bigint[] := ARRAY[]::bigint[];
    seqs bigint[];
    lowest bigint;
BEGIN
    UPDATE "pillion"."received_events_owner" SET token = new_token WHERE token = old_token;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    PERFORM set_config('synchronous_commit', 'off', true), "pillion"."received_events_lock"();

    -- Each key's next event now has to wait. A busy key is free only briefly after each commit, so this waits for one lock.
    -- Each key has its own block, because a row whose lock is rolled back counts as failing.
    SET LOCAL lock_timeout = '200ms';
    FOR added IN SELECT e.lane, min(s.seq) AS seq FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                unnest(seqs), generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, seq, n) JOIN "pillion"."received_events_skipped" s ON s.fingerprint = "pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type) AND s.variant = "pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time)
            AND NOT s.is_discarded AND coalesce(nullif(e.type, ''), e.topic) = ANY (ARRAY(SELECT name FROM "pillion"."received_events_types" WHERE catching_up_since IS NOT NULL)) GROUP BY e.lane LOOP
        BEGIN
            UPDATE "pillion"."received_events" SET ready_at = NULL, earlier_from = NULL
            WHERE seq = (SELECT seq FROM "pillion"."received_events" WHERE lane = added.lane AND +seq > added.seq ORDER BY +seq LIMIT 1 FOR UPDATE);
            CONTINUE WHEN NOT FOUND;
            UPDATE "pillion"."received_events" SET earlier_from = added.seq WHERE earlier_from > added.seq AND +lane = added.lane;
        EXCEPTION WHEN lock_not_available THEN
            busy_lanes := busy_lanes || added.lane;
            SET LOCAL lock_timeout = '1ms';
        END;
    END LOOP;
    SET LOCAL lock_timeout = '10s';

    WITH matched AS (
        DELETE FROM "pillion"."received_events_skipped" s USING (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                unnest(seqs), generate_series(1, cardinality(hashes))
        ) e (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition, record_offset, record_time, lane, seq, n) WHERE s.fingerprint = "pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type) AND s.variant = "pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time)
            AND NOT s.is_discarded AND coalesce(nullif(e.type, ''), e.topic) = ANY (ARRAY(SELECT name FROM "pillion"."received_events_types" WHERE catching_up_since IS NOT NULL)) AND (e.lane = ANY (busy_lanes)) IS NOT TRUE
        RETURNING e.n, s.seq, s.name
    ), counted AS (
        UPDATE "pillion"."received_events_types" t SET skipped = t.skipped - f.events
        FROM (SELECT name, count(*) AS events FROM matched GROUP BY name) f WHERE t.name = f.name
    )
    SELECT array_agg(matched.seq ORDER BY n) INTO seqs FROM generate_series(1, cardinality(hashes)) n LEFT JOIN matched USING (n);
    UPDATE "pillion"."received_events_owner" SET lowest_seq = least(lowest_seq, (SELECT min(seq) FROM unnest(seqs) seq)) RETURNING lowest_seq INTO lowest;
    PERFORM "pillion"."received_events_insert"(seqs, NULL, lowest, hashes, ids, types, keys, payloads, encodings, header_lists, contexts, topic_names, partitions, offsets, times, lanes);
    RETURN ARRAY[cardinality(array_remove(seqs, NULL)), cardinality(busy_lanes)];
END
$pillion$;

-- Does a bounded part of the queue's upkeep, without waiting for a handler. Returns whether much is left.
CREATE OR REPLACE FUNCTION "pillion"."received_events_tidy"() RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '10s' SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
DECLARE
    chunk CONSTANT integer := 2000;
    sorted CONSTANT integer := (SELECT "pillion"."received_events_sort"(5 * chunk, NULL) FROM "pillion"."received_events_workers" WHERE NOT is_sorted);
    failed CONSTANT bigint := "pillion"."received_events_fail_rollbacks"("pillion"."received_events_ready_types"());
    changed integer;
    event record;
    previous bigint;
BEGIN
    PERFORM set_config('synchronous_commit', 'off', true);

    -- The events that have waited for a catch-up are released.
    UPDATE "pillion"."received_events" SET retry_at = NULL, ready_at = CASE WHEN ready_at IS NOT NULL THEN clock_timestamp() END WHERE seq = ANY (ARRAY(
        SELECT e.seq FROM "pillion"."received_events" e WHERE e.retry_at = timestamptz '9999-01-01 00:00+00' AND coalesce(nullif(e.type, ''), e.topic) <> ALL (ARRAY(SELECT name FROM "pillion"."received_events_types" WHERE catching_up_since IS NOT NULL)) LIMIT chunk FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS changed = ROW_COUNT;

    -- An event that arrived while its key was in use costs each take a search, until it is known to be first or is attached.
    FOR event IN SELECT seq, lane, earlier_from FROM "pillion"."received_events" WHERE earlier_from IS NOT NULL ORDER BY earlier_from LIMIT chunk FOR UPDATE SKIP LOCKED LOOP
        previous := "pillion"."received_events_previous"(event.lane, event.earlier_from, event.seq);
        CONTINUE WHEN previous IS NOT NULL AND NOT EXISTS (SELECT FROM "pillion"."received_events_attach"(ARRAY[previous]));
        UPDATE "pillion"."received_events" SET earlier_from = NULL, ready_at = CASE WHEN previous IS NULL THEN ready_at END WHERE seq = event.seq;
        changed := changed + 1;
    END LOOP;

    -- A take may have skipped one of the locked rows.
    PERFORM pg_notify('received_events', '') WHERE changed > 0;
    RETURN greatest(changed, sorted, failed) >= chunk / 4;
END
$pillion$;

-- The logic that the workers of all languages share. A worker calls `_session` on each new connection, and then sends the
-- statements that it returns. It calls `_report` of outcomes.sql after each rollback, and `_heartbeat` on a connection of its own.

-- A worker calls this every five seconds, in a transaction of its own. It requests the types unless they are null, gives up
-- those of `given_up` that no other worker requests, and records the version of a generated worker. The result has messages
-- for the worker's log.
CREATE OR REPLACE FUNCTION "pillion"."received_events_heartbeat"(types text[], worker_version integer DEFAULT NULL, given_up text[] DEFAULT NULL)
RETURNS SETOF text LANGUAGE plpgsql SET lock_timeout = '10s' AS $pillion$
DECLARE
    now_seconds CONSTANT bigint := extract(epoch FROM clock_timestamp());
BEGIN
    PERFORM "pillion"."received_events_require_primary"();
    PERFORM setval('"pillion"."received_events_worker_version"', now_seconds * 1000 + worker_version) FROM "pillion"."received_events_worker_version"
    WHERE worker_version BETWEEN 1 AND 999 AND abs(now_seconds - last_value / 1000)
        >= CASE WHEN worker_version < last_value % 1000 THEN 0 WHEN worker_version = last_value % 1000 THEN 10 ELSE 30 END;
    IF cardinality(given_up) > 0 THEN
        PERFORM "pillion"."received_events_give_up"(given_up);
    END IF;
    IF types IS NOT NULL THEN
        RETURN QUERY SELECT "pillion"."received_events_request"(types, given_up);
    END IF;
END
$pillion$;

-- Fails on a server that has become read-only. ALTER DATABASE does not change an open session, so its setting is read too.
-- A setting of the role or of the connection takes precedence over that one.
CREATE OR REPLACE FUNCTION "pillion"."received_events_require_primary"() RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    IF EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) entry
        WHERE setrole = 0 AND datname = current_database() AND entry ~* '^default_transaction_read_only=(on|t|y|1)')
    THEN
        PERFORM set_config('transaction_read_only', 'on', true) FROM pg_settings
        WHERE name = 'default_transaction_read_only' AND source NOT IN ('user', 'database user', 'client', 'session');
    END IF;
    IF current_setting('transaction_read_only') = 'on' THEN
        RAISE read_only_sql_transaction USING MESSAGE = 'the database is read-only, so no event can be handled on this server';
    END IF;
END
$pillion$;

-- Returns the statements with which a worker handles events on this connection, and a text that identifies the server's
-- current run. Call it in a transaction that the service's own library has begun, so that it sees the service's isolation
-- level and settings. `batch_sizes` has the most events that the handler of each type takes at once.
--
-- `take_sql` begins a transaction and takes events, and `commit_sql` or `rollback_sql` ends their attempt. A commit and the
-- next take can share one round trip. For drivers that need single statements, `take_sql` has two, and its first semicolon is between them.
CREATE OR REPLACE FUNCTION "pillion"."received_events_session"(types text[], batch_sizes integer[], limit_seconds double precision, concurrency integer,
    OUT server text, OUT take_sql text, OUT commit_sql text, OUT rollback_sql text)
LANGUAGE plpgsql AS $pillion$
DECLARE
    isolation CONSTANT text := current_setting('transaction_isolation');
    -- A stored expression that matches this calls `current_setting`.
    reader CONSTANT text := format(':funcid (%s|%s) ', 'current_setting(text)'::regprocedure::oid, 'current_setting(text, boolean)'::regprocedure::oid);
    settings jsonb;
BEGIN
    PERFORM "pillion"."received_events_require_primary"();
    IF isolation = 'serializable' AND concurrency > 1 THEN
        RAISE feature_not_supported USING MESSAGE = 'the connection uses the isolation level SERIALIZABLE, at which concurrent '
            'handlers would keep aborting each other. Set the concurrency to 1, or give the worker a connection with a lower level';
    END IF;
    -- pg_settings omits custom settings, such as `app.tenant`, so their names come from the code that reads them.
    SELECT jsonb_object_agg(name, current_setting(name, true)) INTO settings FROM (
        SELECT name FROM pg_settings WHERE source = 'session' AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
        UNION
        SELECT parts[1] FROM (
            SELECT CASE WHEN prosrc = '' THEN pg_get_functiondef(oid) ELSE prosrc END FROM pg_proc WHERE oid >= 16384
            UNION ALL SELECT concat(qual, with_check) FROM pg_policies
            UNION ALL SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adbin::text ~ reader
            UNION ALL SELECT pg_get_ruledef(oid) FROM pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ reader
        ) readers (code), regexp_matches(code, 'current_setting\(\s*''((?!pillion\.)\w+\.[\w.]+)''', 'gi') parts
        WHERE current_setting(parts[1], true) <> '' AND parts[1] NOT IN (SELECT name FROM pg_settings)
    ) names;

    server := extract(epoch FROM pg_postmaster_start_time());
    take_sql := format('BEGIN ISOLATION LEVEL %s; SELECT * FROM %s(%L, %L, %s)', isolation, '"pillion"."received_events_next"', types,
        CASE WHEN 1 < ANY (batch_sizes) THEN batch_sizes END, least(limit_seconds, 2000000));
    -- Deferred triggers run first, because they may need the handler's settings. The handler's role may not use this schema.
    commit_sql := format('SET CONSTRAINTS ALL IMMEDIATE; SET ROLE %L; SELECT %s(%L, %L, true); COMMIT',
        current_setting('role'), '"pillion"."received_events_finish"', settings, 'pillion.bookmarks_' || to_hex(hashtext(concat('"pillion"."received_events"', types))));
    -- A handler cannot release a session's advisory lock once its transaction has failed.
    rollback_sql := format('ROLLBACK; SET ROLE %L; SELECT %s(%L, %L, false), pg_advisory_unlock_all()',
        current_setting('role'), '"pillion"."received_events_finish"', settings, 'pillion.bookmarks_' || to_hex(hashtext(concat('"pillion"."received_events"', types))));
END
$pillion$;

-- Takes the next event or batch, and begins its attempt. From now on, the transaction cannot commit before `_finish`, because
-- a commit runs the query of each cursor that is declared WITH HOLD.
CREATE OR REPLACE FUNCTION "pillion"."received_events_next"(types text[], batch_sizes integer[], limit_seconds double precision)
RETURNS TABLE (seq bigint, id text, type text, key text, payload text, encoding text, headers jsonb, tracingspancontext text, topic text,
    partition integer, record_offset bigint, attempts integer, error text, sent_at double precision, attempt bigint)
LANGUAGE plpgsql AS $pillion$
BEGIN
    RETURN QUERY SELECT e.seq, e.id, e.type, e.key, e.payload, e.encoding, e.headers, e.tracingspancontext, e.topic,
        e.partition, e.record_offset, e.attempts, e.error, date_part('epoch', coalesce(e.record_time, e.received_at)), txid_current()
    FROM "pillion"."received_events_take_types"(types, batch_sizes => batch_sizes) e;
    IF FOUND THEN
        attempt := "pillion"."received_events_attempt"(limit_seconds);
        EXECUTE 'DECLARE pillion_attempt NO SCROLL CURSOR WITH HOLD FOR SELECT "pillion"."received_events_refuse_commit"()';
    END IF;
END
$pillion$;

CREATE OR REPLACE FUNCTION "pillion"."received_events_refuse_commit"() RETURNS void
LANGUAGE plpgsql AS $pillion$
BEGIN
    RAISE invalid_transaction_termination USING MESSAGE = 'a handler must not commit the transaction of its event';
END
$pillion$;

-- Gives the session back the `settings` that it had at first. With `is_committing`, it lets the attempt commit, and fails if
-- the transaction is not the one that took the events.
CREATE OR REPLACE FUNCTION "pillion"."received_events_finish"(settings jsonb, bookmarks_setting text, is_committing boolean) RETURNS void
LANGUAGE plpgsql AS $pillion$
DECLARE
    guard refcursor := 'pillion_attempt';
    bookmarks CONSTANT text := current_setting(bookmarks_setting, true);
    durability CONSTANT text := current_setting('synchronous_commit');
    assigned text;
BEGIN
    IF is_committing AND txid_current_if_assigned() IS NULL THEN
        RAISE invalid_transaction_termination USING MESSAGE = 'the handler has ended the transaction of its event';
    ELSIF is_committing THEN
        CLOSE guard;
    END IF;
    RESET ALL;
    IF settings IS NOT NULL THEN
        PERFORM set_config(key, value, false) FROM jsonb_each_text(settings);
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

-- The outcomes of an attempt that has not committed.

-- Deletes events, which releases their keys, and returns their numbers. A timeline and a redelivery find them by their fingerprints.
CREATE OR REPLACE FUNCTION "pillion"."received_events_discard"(seqs bigint[], reason text) RETURNS SETOF bigint
LANGUAGE sql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $pillion$
    -- A take locks a key's events in this order too.
    WITH discarded AS (
        DELETE FROM "pillion"."received_events" WHERE seq = ANY (ARRAY(SELECT seq FROM "pillion"."received_events" WHERE seq = ANY (seqs) ORDER BY seq FOR UPDATE)) RETURNING *
    ), noted AS (
        INSERT INTO "pillion"."received_events_skipped" AS s (fingerprint, variant, name, is_discarded, discard)
        SELECT DISTINCT ON (1, 2) "pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type), "pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time), '', true,
            jsonb_build_object('id', left(e.id, 201), 'type', left(coalesce(nullif(e.type, ''), e.topic), 256), 'key', left(e.key, 201), 'topic', e.topic,
                'partition', e.partition, 'offset', e.record_offset, 'seq', e.seq,
                'reason', left(reason, 2000))
        FROM discarded e
        ON CONFLICT (fingerprint, variant) DO UPDATE SET discard = excluded.discard, skipped_at = NULL, stored_at = now() WHERE s.is_discarded
    ), remembered AS (
        INSERT INTO "pillion"."received_events_history" (fingerprint, variant, partition, record_offset, record_time, was_discarded, failures, was_handled)
        SELECT DISTINCT ON (1, 2, 3, 4) "pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type), "pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time), e.partition, e.record_offset, e.record_time, true, e.attempts, CASE WHEN e.predates_history THEN NULL ELSE false END FROM discarded e
        ON CONFLICT (fingerprint, variant, partition, record_offset) DO UPDATE SET was_discarded = true, record_time = excluded.record_time, stored_at = now()
    )
    SELECT seq FROM discarded
$pillion$;

-- Ends an attempt's transaction if it still holds this event. A session that runs a statement does not notice that its
-- client has disconnected.
CREATE OR REPLACE FUNCTION "pillion"."received_events_terminate"(event_seq bigint, attempt bigint) RETURNS void
LANGUAGE plpgsql AS $pillion$
DECLARE
    transaction_id CONSTANT xid := (attempt % 4294967296)::text::xid;
BEGIN
    PERFORM FROM "pillion"."received_events" e WHERE e.seq = event_seq AND e.xmax = transaction_id AND "pillion"."received_events_fate"(e.xmax) IS DISTINCT FROM 'aborted';
    IF FOUND THEN
        PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_xid = transaction_id AND pid <> pg_backend_pid();
        FOR wait IN 1..CASE WHEN FOUND THEN 100 ELSE 0 END LOOP
            EXIT WHEN NOT EXISTS (SELECT FROM pg_locks WHERE transactionid = transaction_id);
            PERFORM pg_sleep(0.01);
        END LOOP;
    END IF;
EXCEPTION WHEN insufficient_privilege THEN NULL;
END
$pillion$;

-- Records the outcome of an attempt at these events, after its rollback. Returns false if they are gone, as when the
-- attempt has committed although its worker saw an error. The outcome is one of these:
--
--   failed      The event is retried after a delay that grows with its failures.
--   postponed   The events are retried after `delay_seconds`. This is not a failure.
--   paused      As `postponed`, but no event of their type is taken until then.
--   discarded   The event is not retried.
--
-- A batch that fails or is discarded does not show which event is the cause, so each of them is tried alone at once.
CREATE OR REPLACE FUNCTION "pillion"."received_events_report"(seqs bigint[], attempt bigint, outcome text, reason text, delay_seconds double precision DEFAULT NULL)
RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '500ms' AS $pillion$
DECLARE
    -- The lower bound keeps a handler that always postpones its event from running in a loop.
    due_at CONSTANT timestamptz := clock_timestamp() + make_interval(secs => least(greatest(delay_seconds, 0.1), 366 * 86400));
BEGIN
    IF (outcome IN ('failed', 'postponed', 'paused', 'discarded')) IS NOT TRUE THEN
        RAISE 'expected the outcome failed, postponed, paused or discarded';
    ELSIF current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event, and committing it would lose the event'
            USING HINT = 'Roll back first, and then record the outcome.';
    END IF;
    PERFORM "pillion"."received_events_terminate"(seqs[1], attempt);
    IF outcome = 'failed' AND cardinality(seqs) = 1 THEN
        RETURN "pillion"."received_events_fail"(seqs[1], reason);
    ELSIF outcome = 'paused' THEN
        INSERT INTO "pillion"."received_events_types" AS t (name, paused_until) SELECT DISTINCT left(coalesce(nullif(e.type, ''), e.topic), 256) COLLATE "C", due_at FROM "pillion"."received_events" e WHERE e.seq = ANY (seqs)
        ON CONFLICT (name) DO UPDATE SET paused_until = greatest(t.paused_until, due_at);
    END IF;
    BEGIN
        -- The rollback may have counted as a failure before this report came.
        PERFORM "pillion"."received_events_count_failures"(array_agg(seq), -1)
        FROM (SELECT seq FROM "pillion"."received_events" WHERE seq = ANY (seqs) AND (error IS NOT DISTINCT FROM 'its transaction was rolled back without a reason: the worker may have crashed, or ignored an SQL error' AND retry_at > clock_timestamp()) ORDER BY seq FOR UPDATE) counted;
        IF outcome = 'discarded' AND cardinality(seqs) = 1 THEN
            RETURN (SELECT count(*) > 0 FROM "pillion"."received_events_discard"(seqs, reason));
        END IF;
        -- The new version of a row has no trace of the rollback, which may have counted as a failure already.
        UPDATE "pillion"."received_events" SET error = NULL, attempts = attempts - (error IS NOT DISTINCT FROM 'its transaction was rolled back without a reason: the worker may have crashed, or ignored an SQL error' AND retry_at > clock_timestamp())::integer,
            retry_at = CASE WHEN outcome = 'postponed' THEN due_at WHEN outcome <> 'paused' OR retry_at IS NOT NULL THEN clock_timestamp() END
        WHERE seq = ANY (seqs);
        RETURN FOUND;
    EXCEPTION WHEN lock_not_available THEN
        -- Another attempt has taken the events, and decides their outcome.
        RETURN true;
    END;
END
$pillion$;

-- Ends an attempt's transaction if it is still open, and records the failure. Returns false if the event is gone.
CREATE OR REPLACE FUNCTION "pillion"."received_events_abort"(event_seq bigint, reason text, attempt bigint) RETURNS boolean
LANGUAGE sql AS $pillion$
    SELECT "pillion"."received_events_report"(ARRAY[event_seq], attempt, 'failed', reason)
$pillion$;

-- The function that declares the revision is replaced last, so that this still sees the earlier one.
DO $pillion$
DECLARE
    events CONSTANT regclass := '"pillion"."received_events"';
    target text;
    role_name text;
BEGIN
    IF coalesce((SELECT coalesce(substring(prosrc FROM 'revision CONSTANT integer := ([0-9]+)')::int, 1) FROM pg_proc WHERE oid = to_regproc('"pillion"."received_events_take"')), 0) NOT BETWEEN 1 AND 9 - 1 THEN
        RETURN;
    END IF;
    -- A process that still delivers with an older revision loses its token, and then refuses this one.
    UPDATE "pillion"."received_events_owner" SET token = ~token;
    -- A success writes no history, so earlier failures are copied now. The limit bounds the time for which the table is
    -- locked. The other events get their history when they fail again or are discarded.
    INSERT INTO "pillion"."received_events_history" (fingerprint, variant, partition, record_offset, record_time, failures, was_handled)
    SELECT "pillion"."received_events_fingerprint"(e.topic, e.partition, e.record_offset, e.id, e.type), "pillion"."received_events_variant"(e.lane, e.id, e.payload, e.record_time), e.partition, e.record_offset, e.record_time, e.attempts, CASE WHEN e.predates_history THEN NULL ELSE false END
    FROM "pillion"."received_events" e WHERE e.predates_history AND e.retry_at IS NOT NULL AND e.attempts > 0 LIMIT 50000
    ON CONFLICT DO NOTHING;
    -- The objects of later revisions get the same owner and the same users as the table of events.
    FOREACH target IN ARRAY ARRAY['TABLE "pillion"."received_events_types"', 'TABLE "pillion"."received_events_workers"', 'TABLE "pillion"."received_events_skipped"', 'TABLE "pillion"."received_events_history"', 'FUNCTION "pillion"."received_events_previous"', 'FUNCTION "pillion"."received_events_fate"', 'FUNCTION "pillion"."received_events_attach"', 'FUNCTION "pillion"."received_events_promote"', 'FUNCTION "pillion"."received_events_ready_types"', 'FUNCTION "pillion"."received_events_claim"', 'FUNCTION "pillion"."received_events_touched"', 'FUNCTION "pillion"."received_events_fail_rollbacks"', 'FUNCTION "pillion"."received_events_take_types"', 'FUNCTION "pillion"."received_events_fingerprint"', 'FUNCTION "pillion"."received_events_variant"', 'FUNCTION "pillion"."received_events_wanted"', 'FUNCTION "pillion"."received_events_skip"', 'FUNCTION "pillion"."received_events_sort"', 'FUNCTION "pillion"."received_events_declare"', 'FUNCTION "pillion"."received_events_request"', 'FUNCTION "pillion"."received_events_ignore"', 'FUNCTION "pillion"."received_events_lock"', 'FUNCTION "pillion"."received_events_insert"', 'FUNCTION "pillion"."received_events_catch_up"', 'FUNCTION "pillion"."received_events_tidy"', 'FUNCTION "pillion"."received_events_heartbeat"', 'FUNCTION "pillion"."received_events_attempt"', 'FUNCTION "pillion"."received_events_abort"', 'FUNCTION "pillion"."received_events_followers"', 'FUNCTION "pillion"."received_events_give_up"', 'FUNCTION "pillion"."received_events_require_primary"', 'FUNCTION "pillion"."received_events_session"', 'FUNCTION "pillion"."received_events_next"', 'FUNCTION "pillion"."received_events_refuse_commit"', 'FUNCTION "pillion"."received_events_finish"', 'FUNCTION "pillion"."received_events_discard"', 'FUNCTION "pillion"."received_events_terminate"', 'FUNCTION "pillion"."received_events_report"', 'FUNCTION "pillion"."received_events_count_failures"'] LOOP
        BEGIN
            EXECUTE format('ALTER %s OWNER TO %s', target, (SELECT relowner::regrole FROM pg_class WHERE oid = events));
        EXCEPTION WHEN insufficient_privilege THEN NULL;
        END;
    END LOOP;
    FOR role_name IN
        SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner))) WHERE oid = events AND privilege_type = 'DELETE'
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events_types", "pillion"."received_events_workers", "pillion"."received_events_skipped", "pillion"."received_events_history" TO %s', role_name);
        EXECUTE format('GRANT SELECT, UPDATE ON SEQUENCE "pillion"."received_events_worker_version" TO %s', role_name);
        EXECUTE format('GRANT EXECUTE ON FUNCTION "pillion"."received_events_previous", "pillion"."received_events_fate", "pillion"."received_events_attach", "pillion"."received_events_promote", "pillion"."received_events_ready_types", "pillion"."received_events_claim", "pillion"."received_events_touched", "pillion"."received_events_fail_rollbacks", "pillion"."received_events_take_types", "pillion"."received_events_fingerprint", "pillion"."received_events_variant", "pillion"."received_events_wanted", "pillion"."received_events_skip", "pillion"."received_events_sort", "pillion"."received_events_declare", "pillion"."received_events_request", "pillion"."received_events_ignore", "pillion"."received_events_lock", "pillion"."received_events_insert", "pillion"."received_events_catch_up", "pillion"."received_events_tidy", "pillion"."received_events_heartbeat", "pillion"."received_events_attempt", "pillion"."received_events_abort", "pillion"."received_events_followers", "pillion"."received_events_give_up", "pillion"."received_events_require_primary", "pillion"."received_events_session", "pillion"."received_events_next", "pillion"."received_events_refuse_commit", "pillion"."received_events_finish", "pillion"."received_events_discard", "pillion"."received_events_terminate", "pillion"."received_events_report", "pillion"."received_events_count_failures" TO %s', role_name);
        EXECUTE format('GRANT SELECT (name) ON "pillion"."received_events_owner" TO %s', role_name);
    END LOOP;
END $pillion$;

-- Deletes and returns events of every type. It fails once a worker has named its types.
CREATE OR REPLACE FUNCTION "pillion"."received_events_take"(max_events integer DEFAULT 1) RETURNS SETOF "pillion"."received_events"
LANGUAGE plpgsql STRICT AS $pillion$
DECLARE
    revision CONSTANT integer := 9;
BEGIN
    RETURN QUERY SELECT * FROM "pillion"."received_events_take_types"(NULL, max_events);
END
$pillion$;

GRANT USAGE ON SCHEMA "pillion" TO "relay";
GRANT SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON "pillion"."received_events", "pillion"."received_events_owner", "pillion"."received_events_offsets", "pillion"."received_events_checkpoints", "pillion"."received_events_ids" TO "relay";
GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events_undone" TO "relay";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_fail", "pillion"."received_events_deliver" TO "relay";
GRANT USAGE, UPDATE ON SEQUENCE "pillion"."received_events_seq_seq" TO "relay";
GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events_types", "pillion"."received_events_workers", "pillion"."received_events_skipped", "pillion"."received_events_history" TO "relay";
GRANT SELECT, UPDATE ON SEQUENCE "pillion"."received_events_worker_version" TO "relay";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_previous", "pillion"."received_events_fate", "pillion"."received_events_attach", "pillion"."received_events_promote", "pillion"."received_events_ready_types", "pillion"."received_events_claim", "pillion"."received_events_touched", "pillion"."received_events_fail_rollbacks", "pillion"."received_events_take_types", "pillion"."received_events_fingerprint", "pillion"."received_events_variant", "pillion"."received_events_wanted", "pillion"."received_events_skip", "pillion"."received_events_sort", "pillion"."received_events_declare", "pillion"."received_events_request", "pillion"."received_events_ignore", "pillion"."received_events_lock", "pillion"."received_events_insert", "pillion"."received_events_catch_up", "pillion"."received_events_tidy", "pillion"."received_events_heartbeat", "pillion"."received_events_attempt", "pillion"."received_events_abort", "pillion"."received_events_followers", "pillion"."received_events_give_up", "pillion"."received_events_require_primary", "pillion"."received_events_session", "pillion"."received_events_next", "pillion"."received_events_refuse_commit", "pillion"."received_events_finish", "pillion"."received_events_discard", "pillion"."received_events_terminate", "pillion"."received_events_report", "pillion"."received_events_count_failures" TO "relay";

GRANT USAGE ON SCHEMA "pillion" TO "worker";
GRANT SELECT, UPDATE, DELETE ON "pillion"."received_events" TO "worker";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_take", "pillion"."received_events_fail" TO "worker";
GRANT SELECT (name) ON "pillion"."received_events_owner" TO "worker";
GRANT SELECT, INSERT, UPDATE, DELETE ON "pillion"."received_events_types", "pillion"."received_events_workers", "pillion"."received_events_skipped", "pillion"."received_events_history" TO "worker";
GRANT SELECT, UPDATE ON SEQUENCE "pillion"."received_events_worker_version" TO "worker";
GRANT EXECUTE ON FUNCTION "pillion"."received_events_previous", "pillion"."received_events_fate", "pillion"."received_events_attach", "pillion"."received_events_promote", "pillion"."received_events_ready_types", "pillion"."received_events_claim", "pillion"."received_events_touched", "pillion"."received_events_fail_rollbacks", "pillion"."received_events_take_types", "pillion"."received_events_fingerprint", "pillion"."received_events_variant", "pillion"."received_events_wanted", "pillion"."received_events_skip", "pillion"."received_events_sort", "pillion"."received_events_declare", "pillion"."received_events_request", "pillion"."received_events_ignore", "pillion"."received_events_lock", "pillion"."received_events_insert", "pillion"."received_events_catch_up", "pillion"."received_events_tidy", "pillion"."received_events_heartbeat", "pillion"."received_events_attempt", "pillion"."received_events_abort", "pillion"."received_events_followers", "pillion"."received_events_give_up", "pillion"."received_events_require_primary", "pillion"."received_events_session", "pillion"."received_events_next", "pillion"."received_events_refuse_commit", "pillion"."received_events_finish", "pillion"."received_events_discard", "pillion"."received_events_terminate", "pillion"."received_events_report", "pillion"."received_events_count_failures" TO "worker";

-- Only the owner of an object can migrate it, and restore its dump.
DO $$ DECLARE
  new_owner CONSTANT oid := (SELECT datdba FROM pg_database WHERE datname = current_database());
  it record;
BEGIN
  FOR it IN SELECT name, schema FROM (SELECT 1, 'SCHEMA ' || oid::regnamespace, nspowner, NULL::oid FROM pg_namespace WHERE nspname = ANY (ARRAY['pillion']::text[])
    UNION ALL SELECT 2, 'TABLE ' || oid::regclass, relowner, relnamespace FROM pg_class WHERE oid IN (SELECT to_regclass(unnest(ARRAY['"pillion"."received_events"', '"pillion"."received_events_owner"', '"pillion"."received_events_offsets"', '"pillion"."received_events_checkpoints"', '"pillion"."received_events_ids"', '"pillion"."received_events_types"', '"pillion"."received_events_workers"', '"pillion"."received_events_skipped"', '"pillion"."received_events_history"', '"pillion"."received_events_undone"']::text[])))
    UNION ALL SELECT 3, 'FUNCTION ' || oid::regprocedure, proowner, pronamespace FROM pg_proc WHERE oid IN (SELECT to_regproc(unnest(ARRAY['"pillion"."received_events_take"', '"pillion"."received_events_fail"', '"pillion"."received_events_deliver"', '"pillion"."received_events_previous"', '"pillion"."received_events_fate"', '"pillion"."received_events_attach"', '"pillion"."received_events_promote"', '"pillion"."received_events_ready_types"', '"pillion"."received_events_claim"', '"pillion"."received_events_touched"', '"pillion"."received_events_fail_rollbacks"', '"pillion"."received_events_take_types"', '"pillion"."received_events_fingerprint"', '"pillion"."received_events_variant"', '"pillion"."received_events_wanted"', '"pillion"."received_events_skip"', '"pillion"."received_events_sort"', '"pillion"."received_events_declare"', '"pillion"."received_events_request"', '"pillion"."received_events_ignore"', '"pillion"."received_events_lock"', '"pillion"."received_events_insert"', '"pillion"."received_events_catch_up"', '"pillion"."received_events_tidy"', '"pillion"."received_events_heartbeat"', '"pillion"."received_events_attempt"', '"pillion"."received_events_abort"', '"pillion"."received_events_followers"', '"pillion"."received_events_give_up"', '"pillion"."received_events_require_primary"', '"pillion"."received_events_session"', '"pillion"."received_events_next"', '"pillion"."received_events_refuse_commit"', '"pillion"."received_events_finish"', '"pillion"."received_events_discard"', '"pillion"."received_events_terminate"', '"pillion"."received_events_report"', '"pillion"."received_events_count_failures"']::text[])))) objects (place, name, holder, schema)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, new_owner, 'USAGE') AND NOT pg_has_role(new_owner, holder, 'MEMBER') ORDER BY place
  LOOP
    CONTINUE WHEN NOT has_schema_privilege(new_owner, it.schema, 'CREATE');
    BEGIN
      EXECUTE format('ALTER %s OWNER TO %s', it.name, new_owner::regrole);
    EXCEPTION WHEN insufficient_privilege THEN NULL;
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
      AND coalesce(refobjid, pg_partition_root(c.oid)::oid, c.oid) IN (SELECT to_regclass(unnest(ARRAY['"pillion"."received_events"', '"pillion"."received_events_owner"', '"pillion"."received_events_offsets"', '"pillion"."received_events_checkpoints"', '"pillion"."received_events_ids"', '"pillion"."received_events_types"', '"pillion"."received_events_workers"', '"pillion"."received_events_skipped"', '"pillion"."received_events_history"', '"pillion"."received_events_undone"']::text[])))
  LOOP
    IF NOT has_schema_privilege(database_owner, it.schema::oid, 'USAGE') THEN
      EXECUTE format('GRANT USAGE ON SCHEMA %s TO pg_database_owner', it.schema);
    END IF;
    IF NOT has_table_privilege(database_owner, it.name::oid, 'SELECT') THEN
      EXECUTE format('GRANT SELECT ON %s TO pg_database_owner', it.name);
    END IF;
  END LOOP;
END $$;
