-- Hides the provided tables in `public` from Alembic and Prisma. This follows migrations.sql.
SET LOCAL search_path = information_schema;

DO $$ BEGIN
    IF to_regproc('pg_catalog.pillion_dev_version') IS NULL THEN
        -- Alembic and Prisma compare the database with the models before they change anything, so no trigger can notice
        -- them. Each calls one of these functions first. The replacements below call the originals.
        ALTER FUNCTION pg_catalog.pg_table_is_visible RENAME TO pillion_dev_table_is_visible;
        ALTER FUNCTION pg_catalog.version RENAME TO pillion_dev_version;
    END IF;
END $$;

-- SQLAlchemy's list of tables omits the provided ones once Alembic has created its own table, which it does first.
CREATE OR REPLACE FUNCTION pg_catalog.pg_table_is_visible(oid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE AS $$
BEGIN
    IF $1 >= 16384 AND strpos(current_query(), 'pg_catalog.pg_class.relpersistence') > 0 THEN
        IF to_regclass('alembic_version') IS NOT NULL AND $1 IN (SELECT relation FROM information_schema.pillion_dev_provided) THEN
            RETURN false;
        END IF;
    END IF;
    RETURN pg_catalog.pillion_dev_table_is_visible($1);
END $$;
GRANT SELECT ON pillion_dev_provided TO PUBLIC;

-- Prisma refuses a schema with any table that its migrations have not created, and nothing can hide one from it. This is
-- the first query of its schema engine, whatever the command, so the tables are only set aside.
CREATE OR REPLACE FUNCTION pg_catalog.version() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = information_schema AS $$
BEGIN
    IF current_query() LIKE 'SELECT EXISTS(SELECT 1 FROM pg_namespace WHERE nspname = $1), version(),%'
        AND NOT current_setting('transaction_read_only')::boolean
    THEN
        -- It is held until Prisma disconnects.
        PERFORM pg_advisory_lock_shared(hashtext('pillion_aside'));
        -- No table is recreated in public while this schema exists.
        PERFORM pillion_dev_try('CREATE SCHEMA pillion_aside');
        PERFORM pillion_dev_move('public', 'pillion_aside');
    END IF;
    RETURN pillion_dev_version();
END $$;
