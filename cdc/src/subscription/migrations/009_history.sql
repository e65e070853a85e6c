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
    -- Whether a delivery has skipped the record, because it knew the event already.
    is_repeat     boolean NOT NULL DEFAULT false,
    stored_at     timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (fingerprint, variant, partition, record_offset)
);

IF to_regclass('{table_history_age}') IS NULL THEN
    CREATE INDEX IF NOT EXISTS {index_history_age} ON {table_history} (stored_at);
END IF;
