-- The event types that workers have requested or that have arrived. An event without a type has its topic's name.
-- The empty name counts the types that are too long or too many for rows of their own.
CREATE TABLE IF NOT EXISTS {table_types} (
    name            text PRIMARY KEY,
    requested_at    timestamptz,
    ignored_by      text CHECK (ignored_by IN ('command', 'limit')),
    set_aside       bigint NOT NULL DEFAULT 0,
    set_aside_since timestamptz,
    ignored         bigint NOT NULL DEFAULT 0
) WITH (fillfactor = 50);

-- The latest period in which workers have requested types without a pause.
CREATE TABLE IF NOT EXISTS {table_workers} (
    only_row      boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    running_since timestamptz NOT NULL,
    requested_at  timestamptz NOT NULL
);

-- The Unix time at which a worker last took events of any type. A sequence needs no lock, and survives a rollback.
CREATE SEQUENCE IF NOT EXISTS {table_take_time} MINVALUE 0 OWNED BY {table_workers}.requested_at;

-- The events that wait until their type is requested. They follow the waiting events of the same type and key.
CREATE TABLE IF NOT EXISTS {table_aside} (name text NOT NULL, LIKE {table} INCLUDING DEFAULTS, PRIMARY KEY (seq));

-- The fingerprints of the events that were ignored or discarded. They expire with the remembered ids.
CREATE TABLE IF NOT EXISTS {table_skipped} (
    fingerprint  uuid,
    lane         bigint,
    name         text NOT NULL,
    is_discarded boolean NOT NULL DEFAULT false,
    stored_at    timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (fingerprint, lane)
);

IF to_regclass('{table_aside_name}') IS NULL THEN
    CREATE INDEX IF NOT EXISTS {index_aside_name} ON {table_aside} (name, lane);
END IF;
IF to_regclass('{table_skipped_age}') IS NULL THEN
    CREATE INDEX IF NOT EXISTS {index_skipped_age} ON {table_skipped} (stored_at);
END IF;
