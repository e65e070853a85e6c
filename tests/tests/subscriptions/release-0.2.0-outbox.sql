-- The outbox table. A service inserts each event in the same transaction as the change that it describes.
DO $$ BEGIN
  IF to_regclass('"public"."outbox"') IS NULL THEN
    CREATE TABLE "public"."outbox" (
      id                 uuid         PRIMARY KEY,
      aggregatetype      varchar(255) NOT NULL,  -- selects the topic: outbox.event.<aggregatetype>
      aggregateid        varchar(255) NOT NULL,  -- the record key: events with the same key stay in order
      type               varchar(255) NOT NULL,  -- sent as the header `type`
      payload            jsonb,                  -- the record value; NULL is a tombstone
      tracingspancontext text,                   -- `traceparent` and `tracestate`, to continue the trace in consumers
      created_at         timestamptz  NOT NULL DEFAULT now()  -- used by prune and republish; not part of the event
    );
  END IF;
END $$;

-- The publication. It replicates only inserts, so rows can be deleted at any time, even in the same transaction.
DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_publication WHERE pubname = 'pillion_outbox') THEN
    CREATE PUBLICATION "pillion_outbox" WITH (publish = 'insert', publish_via_partition_root = true);
  END IF;
END $$;

DO $$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_publication p WHERE pubname = 'pillion_outbox' AND (puballtables
                 OR EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = to_regclass('"public"."outbox"')))) THEN
    ALTER PUBLICATION "pillion_outbox" ADD TABLE "public"."outbox";
  END IF;
END $$;

-- Scheduled events. The connector moves each row into the outbox at its deliver_at.
DO $$ DECLARE
  assigned name;
  taken name;
BEGIN
  IF to_regclass('"public"."scheduled_events"') IS NULL THEN
    CREATE TABLE "public"."scheduled_events" (LIKE "public"."outbox" INCLUDING DEFAULTS)
      WITH (autovacuum_vacuum_scale_factor = 0.05, vacuum_index_cleanup = on);
    -- The outbox assigns times and serial numbers when the event is released.
    FOR assigned IN SELECT attname FROM pg_attribute a
      WHERE attrelid = '"public"."outbox"'::regclass AND NOT attisdropped AND (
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
      EXECUTE 'ALTER TABLE ' || '"public"."scheduled_events"' || ' DROP COLUMN ' || quote_ident(assigned);
    END LOOP;
    FOR taken IN SELECT attname FROM pg_attribute WHERE attrelid = to_regclass('"public"."scheduled_events"') AND attname IN ('deliver_at', 'scheduled_at', 'seq', 'error')
    LOOP
      EXECUTE 'ALTER TABLE ' || '"public"."scheduled_events"' || ' RENAME ' || taken || ' TO outbox_' || taken;
    END LOOP;
    ALTER TABLE "public"."scheduled_events"
      ADD deliver_at   timestamptz NOT NULL CHECK (isfinite(deliver_at)),
      ADD scheduled_at timestamptz NOT NULL DEFAULT now(),
      ADD seq          bigint      GENERATED ALWAYS AS IDENTITY,  -- orders events with the same deliver_at
      ADD error        text;                                      -- the outbox's rejection; clear it to retry
    IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('"public"."scheduled_events"') AND attname = 'id') THEN
      ALTER TABLE "public"."scheduled_events" ADD PRIMARY KEY ("id");
    ELSE
      ALTER TABLE "public"."scheduled_events" ADD PRIMARY KEY (seq);
    END IF;
    IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('"public"."scheduled_events"') AND attname = 'aggregateid') THEN
      CREATE INDEX ON "public"."scheduled_events" ("aggregateid");
    END IF;
    CREATE INDEX ON "public"."scheduled_events" (deliver_at, seq) WHERE (error IS NULL);
    CREATE INDEX ON "public"."scheduled_events" (seq) WHERE (error IS NOT NULL);
    -- Pillion reads these two comments.
    COMMENT ON TABLE "public"."scheduled_events" IS 'pillion: scheduled events, format 1';
    COMMENT ON COLUMN "public"."scheduled_events".deliver_at IS 'pillion: released into public.outbox';
  END IF;
  IF obj_description(to_regclass('"public"."scheduled_events"'), 'pg_class') IS DISTINCT FROM 'pillion: scheduled events, format 1' THEN
    RAISE 'table % is not marked as a table of scheduled events', '"public"."scheduled_events"'
      USING HINT = 'Choose another name with --scheduled=TABLE.';
  END IF;
END $$;
