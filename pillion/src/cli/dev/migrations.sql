-- The tables that `pillion dev` provides give way to the developer's migrations. This follows triggers.sql.
SET LOCAL search_path = information_schema;

CREATE OR REPLACE VIEW pillion_dev_provided AS
    SELECT c.oid::regclass AS relation, nspname, relname, nspname || '.' || relname AS name
    FROM pg_description JOIN pg_class c ON reltype = objoid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE objoid >= 16384 AND classoid = 'pg_type'::regclass AND description = 'provided by pillion dev';

-- Drops provided tables, and keeps their events in the schema pillion_replaced. After a failure the tables stay, and the
-- migration reports them.
CREATE OR REPLACE FUNCTION pillion_dev_remove(relations regclass[]) RETURNS void
LANGUAGE plpgsql SET search_path = information_schema SET application_name = pillion SET lock_timeout = '10s'
SET client_min_messages = warning AS $$
DECLARE
    it record;
    has_rows boolean;
BEGIN
    FOR attempt IN 1..5 LOOP
        BEGIN
            FOR it IN SELECT * FROM pillion_dev_provided WHERE relation = ANY (relations) LOOP
                EXECUTE format('LOCK %s', it.relation);
                EXECUTE format('SELECT EXISTS (TABLE %s)', it.relation) INTO has_rows;
                -- A subscription's other tables hold no events.
                IF has_rows AND replace(it.name, 'pillion_aside.', 'public.') NOT IN (SELECT name || unnest('{_failures,_owner,_offsets,_checkpoints,_ids,_types,_workers,_skipped}'::text[])
                    FROM pillion_dev_watched WHERE publication IS NULL)
                THEN
                    CREATE SCHEMA IF NOT EXISTS pillion_replaced;
                    EXECUTE format('CREATE TABLE pillion_replaced.%I AS TABLE %s',
                        left(it.relname, 48) || '_' || it.relation::oid, it.relation);
                END IF;
                EXECUTE format('DROP FUNCTION IF EXISTS %1$I.%2$I(integer), %1$I.%3$I; DROP TABLE %4$s',
                    it.nspname, it.relname || '_take', it.relname || '_take_types', it.relation);
            END LOOP;
            RETURN;
        EXCEPTION
            WHEN deadlock_detected THEN NULL;
            WHEN OTHERS THEN
                RAISE WARNING 'pillion dev cannot remove its own tables: %', SQLERRM;
                RETURN;
        END;
    END LOOP;
END $$;

-- Whether the running query first mentions `word` directly after `prefix`, a regular expression. An event trigger cannot
-- see a statement before it runs, and a query may have several.
CREATE OR REPLACE FUNCTION pillion_dev_introduces(prefix text, word text) RETURNS boolean LANGUAGE sql AS $$
    SELECT cardinality(parts) > 1 AND parts[1] ~* (prefix || '"?$')
    FROM regexp_split_to_array(regexp_replace(current_query(), '--[^\n]*|/\*([^*]|\*+[^*/])*\*+/', ' ', 'g'),
        '\m' || regexp_replace(word, '\W', '\\\&', 'g') || '\M(?!"?\.)', 'i') parts
$$;

-- Removes what the developer's statement is about to create. pillion_dev_keep_publications completes the publications.
CREATE OR REPLACE FUNCTION pillion_dev_give_way(tag text, default_schema name) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = information_schema SET application_name = pillion AS $$
DECLARE
    it record;
    query text := lower(current_query());
    qualifier text;
BEGIN
    IF tag = 'CREATE TABLE' THEN
        -- The plain search comes first, because a query with hundreds of tables is examined for each of them.
        FOR it IN SELECT * FROM pillion_dev_provided WHERE strpos(query, lower(relname)) > 0 LOOP
            qualifier := format('("?%s"?\.)%s', regexp_replace(it.nspname, '\W', '\\\&', 'g'),
                CASE WHEN it.nspname = default_schema THEN '?' END);
            PERFORM pillion_dev_remove(ARRAY[it.relation]) WHERE pillion_dev_introduces('create\s+table\s+' || qualifier, it.relname);
            -- An ORM sends the statement alone. A script would get the warning once for each of its tables.
            IF it.relation IN (SELECT relation FROM pillion_dev_outboxes) AND query !~ ';\s*\S'
                AND pillion_dev_introduces('if\s+not\s+exists\s+' || qualifier, it.relname)
            THEN
                RAISE WARNING 'pillion dev has already created %. To create it yourself, begin with `pillion init`', it.name;
            END IF;
        END LOOP;
        RETURN;
    END IF;
    FOR it IN SELECT oid, pubname FROM pg_publication
        WHERE pubname IN (SELECT publication FROM pillion_dev_watched) AND strpos(query, lower(pubname)) > 0
    LOOP
        IF tag = 'CREATE PUBLICATION' AND query ~* ('create\s+publication\s+"?' || regexp_replace(it.pubname, '\W', '\\\&', 'g') || '\M') THEN
            EXECUTE format('DROP PUBLICATION %I', it.pubname);
        ELSIF tag = 'ALTER PUBLICATION' THEN
            EXECUTE (SELECT concat(string_agg(format('ALTER PUBLICATION %I DROP TABLE ONLY %s', it.pubname, prrelid::regclass), ';'))
                FROM pg_publication_rel JOIN pg_class c ON c.oid = prrelid
                WHERE prpubid = it.oid AND prrelid IN (SELECT relation FROM pillion_dev_outboxes)
                    AND query ~* ('\madd\s+table[^;]*\m' || regexp_replace(relname, '\W', '\\\&', 'g') || '\M'));
        END IF;
    END LOOP;
END $$;

-- It keeps the developer's search_path, which decides where their table is created.
CREATE OR REPLACE FUNCTION pillion_dev_before() RETURNS event_trigger LANGUAGE plpgsql AS $$
BEGIN
    IF current_setting('application_name') <> 'pillion' THEN
        PERFORM information_schema.pillion_dev_give_way(TG_TAG, current_schema());
    END IF;
END $$;

DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'pillion_dev_before') THEN
        CREATE EVENT TRIGGER pillion_dev_before ON ddl_command_start
            WHEN TAG IN ('CREATE TABLE', 'CREATE PUBLICATION', 'ALTER PUBLICATION') EXECUTE FUNCTION pillion_dev_before();
        ALTER EVENT TRIGGER pillion_dev_before ENABLE ALWAYS;
        ALTER EXTENSION plpgsql ADD EVENT TRIGGER pillion_dev_before;
    END IF;
END $$;

-- Moves the provided tables of a schema to another, either all whose names are free there or none.
CREATE OR REPLACE FUNCTION pillion_dev_move(source name, target name) RETURNS void
LANGUAGE plpgsql SET search_path = information_schema SET application_name = pillion SET lock_timeout = '10s'
SET client_min_messages = warning AS $$
DECLARE
    it record;
BEGIN
    FOR attempt IN 1..5 LOOP
        BEGIN
            FOR it IN SELECT * FROM pillion_dev_provided
                WHERE nspname = source AND to_regclass(format('%I.%I', target, relname)) IS NULL
            LOOP
                EXECUTE format('CREATE SCHEMA IF NOT EXISTS %2$I; ALTER TABLE %1$s SET SCHEMA %2$I', it.relation, target);
                IF to_regprocedure(format('%I.%I(integer)', source, it.relname || '_take')) IS NOT NULL THEN
                    EXECUTE format('ALTER FUNCTION %I.%I(integer) SET SCHEMA %I', source, it.relname || '_take', target);
                END IF;
                IF to_regproc(format('%I.%I', source, it.relname || '_take_types')) IS NOT NULL THEN
                    EXECUTE format('ALTER FUNCTION %I.%I SET SCHEMA %I', source, it.relname || '_take_types', target);
                END IF;
            END LOOP;
            RETURN;
        EXCEPTION
            WHEN deadlock_detected THEN NULL;
            WHEN OTHERS THEN
                RAISE WARNING 'pillion dev cannot move its own tables: %', SQLERRM;
                RETURN;
        END;
    END LOOP;
END $$;

-- Copies scheduled or received events into a table's successor, in order and by column name. Returns false, and copies
-- nothing, if the successor rejects one. If it lacks a column that has values, the rows are also kept in pillion_replaced.
CREATE OR REPLACE FUNCTION pillion_dev_copy(source regclass, target regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = information_schema AS $$
DECLARE
    loses_values boolean;
BEGIN
    EXECUTE (SELECT format('INSERT INTO %s (%s) SELECT %s FROM %s ORDER BY seq', target, string_agg(quote_ident(attname), ', '),
            string_agg(format(CASE
                WHEN s.atttypid = t.atttypid THEN '%I'
                WHEN t.atttypid = 'bytea'::regtype THEN 'convert_to(%I::text, ''UTF8'')'
                WHEN s.atttypid = 'bytea'::regtype THEN 'convert_from(%I, ''UTF8'')::%s'
                ELSE '%I::text::%s' END, attname, format_type(t.atttypid, -1)), ', '), source)
        FROM pg_attribute s JOIN pg_attribute t USING (attname)
        WHERE s.attrelid = source AND t.attrelid = target AND t.attnum > 0 AND NOT t.attisdropped AND t.attidentity = ''
            -- The rows get new numbers, to which this column's default applies.
            AND attname <> 'earlier_from');
    EXECUTE format('SELECT EXISTS (SELECT FROM %s kept, jsonb_object_keys(jsonb_strip_nulls(to_jsonb(kept.*))) pillion_dev_key
        WHERE pillion_dev_key NOT IN (SELECT attname FROM pg_attribute WHERE attrelid = $1))', source) INTO loses_values USING target;
    IF loses_values THEN
        EXECUTE format('CREATE SCHEMA IF NOT EXISTS pillion_replaced; CREATE TABLE pillion_replaced.%I AS TABLE %s',
            (SELECT left(relname, 48) || '_' || source::oid FROM pg_class WHERE oid = target), source);
    END IF;
    RETURN true;
EXCEPTION WHEN data_exception OR integrity_constraint_violation OR syntax_error_or_access_rule_violation THEN
    RETURN false;
END $$;

-- Gives the tables that were set aside the fate that they would have had in public: a reset drops them, and they give way
-- to a table of the same name. The others return when Prisma has left.
CREATE OR REPLACE FUNCTION pillion_dev_settle() RETURNS void LANGUAGE plpgsql SET search_path = information_schema AS $$
DECLARE
    aside oid := to_regnamespace('pillion_aside');
    has_left boolean;
    it record;
BEGIN
    IF aside IS NULL THEN
        RETURN;
    END IF;
    has_left := pg_try_advisory_xact_lock(hashtext('pillion_aside'));
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'public' AND oid < aside) THEN
        DROP SCHEMA pillion_aside CASCADE;
        CREATE SCHEMA pillion_aside;
    END IF;
    FOR it IN SELECT relation, successor, obj_description(successor, 'pg_class') = obj_description(relation, 'pg_class')
            AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = relation AND attidentity <> '') AS has_same_events
        -- to_regclass could find a table whose comment this snapshot lacks.
        FROM pillion_dev_provided JOIN (SELECT oid::regclass AS successor, relname FROM pg_class
            WHERE relnamespace = to_regnamespace('public')) created USING (relname)
        WHERE nspname = 'pillion_aside'
    LOOP
        IF (CASE WHEN it.has_same_events THEN pillion_dev_copy(it.relation, it.successor) END) THEN
            EXECUTE format('TRUNCATE %s', it.relation);
        END IF;
        PERFORM pillion_dev_remove(ARRAY[it.relation]);
    END LOOP;
    IF has_left THEN
        PERFORM pillion_dev_move('pillion_aside', 'public');
        PERFORM pillion_dev_try('DROP SCHEMA pillion_aside');
        -- A replaced table cannot be dropped while a view or a foreign key of the developer's refers to it.
        PERFORM pillion_dev_try('ALTER SCHEMA pillion_aside RENAME TO pillion_replaced_' || aside) WHERE NOT EXISTS (
            SELECT FROM pillion_dev_provided WHERE nspname = 'pillion_aside' AND to_regclass('public.' || quote_ident(relname)) IS NULL);
    END IF;
END $$;
-- A failure must not prevent the start. The next check repeats and reports it.
SELECT pillion_dev_try('SELECT pillion_dev_settle()');
-- Earlier builds recorded the tables that they had set aside as the developer's.
DELETE FROM pillion_dev_claimed WHERE is_created AND name IN (SELECT name FROM pillion_dev_provided);
