-- The failures, discards, redeliveries and skipped repeats of each record. An event that is simply handled has no row.
-- Rows with one fingerprint and variant belong to one event. They have no text of it, and expire with the skipped events.
CREATE TABLE IF NOT EXISTS {table_history} (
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

IF to_regclass('{table_history_age}') IS NULL THEN
    CREATE INDEX IF NOT EXISTS {index_history_age} ON {table_history} (stored_at);
END IF;

IF to_regclass('{table_history_own}') IS NULL THEN
    CREATE INDEX IF NOT EXISTS {index_history_own} ON {table_history} (fingerprint, variant) WHERE {has_past};
END IF;

-- The place of the record that has delivered the event. It is null if an earlier revision has delivered it.
ALTER TABLE {table_ids} ADD IF NOT EXISTS record_place bigint;

-- A repeat renews `stored_at`, and keeps the first value in `skipped_at`. The list of discards is paged by that time.
IF EXISTS (SELECT FROM pg_index WHERE indexrelid = '{table_discards}'::regclass AND indnatts = 1) THEN
    ALTER TABLE {table_skipped} ADD IF NOT EXISTS skipped_at timestamptz;
    DROP INDEX {table_discards};
    CREATE INDEX {index_discards} ON {table_skipped} ({skip_time}, variant, fingerprint) WHERE discard IS NOT NULL;
END IF;

-- An earlier revision may have redelivered any waiting event after it was handled. The default marks them without a rewrite.
IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = '{table}'::regclass AND attname = 'predates_history') THEN
    -- Running handlers must end first, and a worker allows them a minute by default.
    SET LOCAL lock_timeout = '70s';
    ALTER TABLE {table} ADD predates_history boolean DEFAULT true;
    ALTER TABLE {table} ALTER predates_history DROP DEFAULT;
END IF;

-- The cluster to whose topics the positions refer, and the database in which they were stored. They reveal a restored dump.
ALTER TABLE {table_owner} ADD IF NOT EXISTS cluster_id text, ADD IF NOT EXISTS database_id text,
    ADD IF NOT EXISTS database_address text, ADD IF NOT EXISTS database_name text;
