-- The work that must happen inside the developer's own transactions, because their next statement may write an event.
-- It is in information_schema, which migration tools, test frameworks and pg_dump leave alone. Its tables are unlogged,
-- so no publication includes them.
SET LOCAL search_path = information_schema;
SET LOCAL client_min_messages = warning;

-- Each outbox's entry of table.include.list with its publication, and each subscription's table without one.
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

-- Adds an outbox to its publication, and the trigger above to a subscription's tables.
CREATE OR REPLACE FUNCTION pillion_dev_attach(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = information_schema AS $$
DECLARE
    it record;
BEGIN
    FOR it IN SELECT w.*, nspname, relname, nspname || '.' || relname AS full_name
        FROM pillion_dev_watched w, pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE c.oid = relation AND relkind IN ('r', 'p') AND relpersistence = 'p' AND NOT relispartition
            AND nspname NOT IN ('pg_catalog', 'information_schema')
    LOOP
        BEGIN
            IF it.publication IS NULL THEN
                CONTINUE WHEN it.full_name NOT IN (it.name || '_offsets', it.name || '_owner');
                EXECUTE format('CREATE TRIGGER pillion_dev AFTER INSERT OR UPDATE ON %s FOR EACH ROW
                    EXECUTE FUNCTION pillion_dev_keep_offsets()', relation);
                -- pg_dump omits internal triggers.
                UPDATE pg_trigger SET tgisinternal = true WHERE tgrelid = relation AND tgname = 'pillion_dev';
            ELSIF it.full_name = it.name OR it.full_name ~* ('^(?:' || it.name || ')$') THEN
                EXECUTE format('ALTER PUBLICATION %I ADD TABLE %s', it.publication, relation);
            END IF;
        EXCEPTION WHEN OTHERS THEN
            -- It is attached already, or the connector reports why it is not. The developer's statement must not fail.
            NULL;
        END;
    END LOOP;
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
END $$;
