-- The work that must happen inside the developer's own transactions, because their next statement may write an event.
-- It is in information_schema, which migration tools, test frameworks and pg_dump leave alone. Its tables are unlogged,
-- so no publication includes them.
SET LOCAL search_path = information_schema;
SET LOCAL client_min_messages = warning;

-- Each outbox's entry of table.include.list with its publication, and the tables of subscriptions and of scheduled
-- events without one.
CREATE UNLOGGED TABLE IF NOT EXISTS pillion_dev_watched (name text NOT NULL, publication text);
DELETE FROM pillion_dev_watched;
-- The tables that the developer has created, and those that they have only dropped, with a statement of its own.
CREATE UNLOGGED TABLE IF NOT EXISTS pillion_dev_claimed (name text PRIMARY KEY, is_created boolean NOT NULL);
-- A copy of the subscriptions' offsets, so that emptying or recreating their tables delivers no event again.
CREATE UNLOGGED TABLE IF NOT EXISTS pillion_dev_offsets (name text, topic text, partition integer, stored jsonb,
    PRIMARY KEY (name, topic, partition));

CREATE OR REPLACE FUNCTION pillion_dev_keep_offsets() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = information_schema AS $$
DECLARE
    offsets text := format('%I.%I', TG_TABLE_SCHEMA, regexp_replace(TG_TABLE_NAME, '_owner$', '_offsets'));
BEGIN
    IF TG_TABLE_NAME ~ '_offsets$' THEN
        INSERT INTO pillion_dev_offsets VALUES (offsets, NEW.topic, NEW.partition, to_jsonb(NEW))
        ON CONFLICT (name, topic, partition) DO UPDATE SET stored = excluded.stored;
    ELSIF TG_OP = 'INSERT' AND current_setting('application_name') = 'pillion' THEN
        -- A subscription inserts its owner row into empty tables before it reads its offsets.
        EXECUTE format('INSERT INTO %1$s SELECT kept.* FROM pillion_dev_offsets, jsonb_populate_record(NULL::%1$s, stored) kept
            WHERE name = $1 ON CONFLICT DO NOTHING', offsets) USING offsets;
    END IF;
    RETURN NULL;
END $$;

-- An entry of table.include.list is a name or a regular expression.
CREATE OR REPLACE FUNCTION pillion_dev_selects(entry text, name text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN name = entry OR name ~* ('^(?:' || entry || ')$');
EXCEPTION WHEN invalid_regular_expression THEN
    RETURN false;
END $$;

CREATE OR REPLACE VIEW pillion_dev_outboxes AS
    SELECT c.oid::regclass AS relation, publication
    FROM pillion_dev_watched w, pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE publication IS NOT NULL AND relkind IN ('r', 'p') AND relpersistence = 'p' AND NOT relispartition
        AND nspname NOT IN ('pg_catalog', 'information_schema', 'pillion_replaced', 'pillion_aside')
        AND pillion_dev_selects(w.name, nspname || '.' || relname);

-- Runs a repair without firing these triggers again. If it fails, it was not needed or the connector reports the problem.
CREATE OR REPLACE FUNCTION pillion_dev_try(statement text) RETURNS void
LANGUAGE plpgsql SET application_name = pillion AS $$
BEGIN
    EXECUTE statement;
EXCEPTION WHEN OTHERS THEN
    NULL;
END $$;

-- Adds an outbox to its publication, and pillion_dev_keep_offsets to a subscription's tables.
CREATE OR REPLACE FUNCTION pillion_dev_attach(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = information_schema AS $$
BEGIN
    PERFORM pillion_dev_try(format('ALTER PUBLICATION %I ADD TABLE %s', publication, $1))
    FROM pillion_dev_outboxes o WHERE o.relation::oid = $1::oid;
    -- pg_dump omits internal triggers.
    PERFORM pillion_dev_try(format($sql$
        CREATE TRIGGER pillion_dev AFTER INSERT OR UPDATE ON %s FOR EACH ROW EXECUTE FUNCTION pillion_dev_keep_offsets();
        UPDATE pg_trigger SET tgisinternal = true WHERE tgrelid = %s AND tgname = 'pillion_dev' $sql$, $1, c.oid))
    FROM pillion_dev_watched w, pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid = $1 AND publication IS NULL AND nspname || '.' || relname IN (w.name || '_offsets', w.name || '_owner');
END $$;

-- A change that is written while the publication is missing makes the slot permanently unreadable, and the stream omits
-- a row that the publication does not cover. So no statement may leave an outbox unpublished.
CREATE OR REPLACE FUNCTION pillion_dev_keep_publications() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = information_schema AS $$
DECLARE
    it record;
BEGIN
    IF current_setting('application_name') = 'pillion' THEN
        RETURN;
    END IF;
    FOR it IN SELECT DISTINCT publication, pubinsert FROM pillion_dev_watched LEFT JOIN pg_publication ON pubname = publication
        WHERE publication IS NOT NULL AND pubinsert IS NOT TRUE
    LOOP
        PERFORM pillion_dev_try(format(CASE WHEN it.pubinsert IS NULL
            THEN 'CREATE PUBLICATION %I WITH (publish = insert, publish_via_partition_root)'
            ELSE 'ALTER PUBLICATION %I SET (publish = insert)' END, it.publication));
        RAISE NOTICE 'pillion dev has restored publication %, because events would be lost without it', it.publication;
    END LOOP;
    PERFORM pillion_dev_attach(relation) FROM pillion_dev_outboxes;
END $$;

CREATE OR REPLACE FUNCTION pillion_dev_follow() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = information_schema AS $$
DECLARE
    it record;
    is_developer boolean := current_setting('application_name') <> 'pillion';
BEGIN
    IF TG_EVENT = 'sql_drop' THEN
        INSERT INTO pillion_dev_claimed SELECT min(schema_name || '.' || object_name), false
        FROM pg_event_trigger_dropped_objects() WHERE original AND NOT is_temporary AND is_developer HAVING count(*) = 1
        ON CONFLICT DO NOTHING;
        RETURN;
    END IF;
    FOR it IN SELECT objid, command_tag, schema_name || '.' || relname AS name
        FROM pg_event_trigger_ddl_commands() JOIN pg_class ON oid = objid WHERE object_type = 'table' AND relpersistence = 'p'
    LOOP
        PERFORM pillion_dev_attach(it.objid);
        CONTINUE WHEN it.command_tag = 'ALTER TABLE';
        DELETE FROM pillion_dev_claimed WHERE name = it.name;
        INSERT INTO pillion_dev_claimed SELECT it.name, true WHERE is_developer ON CONFLICT DO NOTHING;
        IF NOT is_developer AND EXISTS (SELECT FROM pillion_dev_watched w
            WHERE it.name = w.name OR (publication IS NULL AND starts_with(it.name, w.name || '_')))
        THEN
            -- A comment on the row type survives a crash, and pg_dump omits it.
            EXECUTE format('COMMENT ON TYPE %s IS %L', it.objid::regclass, 'provided by pillion dev');
        END IF;
    END LOOP;
END $$;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'pillion_dev_created') THEN
        CREATE EVENT TRIGGER pillion_dev_created ON ddl_command_end
            WHEN TAG IN ('CREATE TABLE', 'CREATE TABLE AS', 'CREATE SCHEMA', 'ALTER TABLE') EXECUTE FUNCTION pillion_dev_follow();
        CREATE EVENT TRIGGER pillion_dev_dropped ON sql_drop WHEN TAG IN ('DROP TABLE') EXECUTE FUNCTION pillion_dev_follow();
        ALTER EVENT TRIGGER pillion_dev_created ENABLE ALWAYS;
        -- pg_dump omits the members of an extension.
        ALTER EXTENSION plpgsql ADD EVENT TRIGGER pillion_dev_created;
        ALTER EXTENSION plpgsql ADD EVENT TRIGGER pillion_dev_dropped;
    END IF;
    IF NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'pillion_dev_published') THEN
        CREATE EVENT TRIGGER pillion_dev_published ON ddl_command_end
            WHEN TAG IN ('CREATE PUBLICATION', 'ALTER PUBLICATION', 'DROP PUBLICATION')
            EXECUTE FUNCTION pillion_dev_keep_publications();
        ALTER EVENT TRIGGER pillion_dev_published ENABLE ALWAYS;
        ALTER EXTENSION plpgsql ADD EVENT TRIGGER pillion_dev_published;
    END IF;
END $$;
