-- The remaining tables must not vouch for one that was dropped.
IF to_regclass('{table_offsets}') IS NULL AND to_regclass('{table_owner}') IS NOT NULL THEN
    UPDATE {table_owner} SET topics = NULL, token = ~token;
END IF;
IF to_regclass('{table_ids}') IS NULL AND to_regclass('{table_checkpoints}') IS NOT NULL THEN
    DELETE FROM {table_checkpoints};
END IF;

-- The events that are waiting for a handler.
CREATE TABLE IF NOT EXISTS {table} (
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
CREATE TABLE IF NOT EXISTS {table_failures} (
    seq       bigint PRIMARY KEY,
    error     text,
    failed_at timestamptz NOT NULL DEFAULT now()
);

-- The subscription that owns these tables. Each of its writes replaces the token, which fences a second process.
CREATE TABLE IF NOT EXISTS {table_owner} (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    name     text NOT NULL,
    topics   text,
    token    bigint NOT NULL,
    error    text,
    seen_at  timestamptz
);

-- Each partition's position, with a hash of the last delivered record, which reveals a log that was rewritten.
CREATE TABLE IF NOT EXISTS {table_offsets} (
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
CREATE TABLE IF NOT EXISTS {table_checkpoints} (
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
CREATE TABLE IF NOT EXISTS {table_ids} (
    hash      uuid PRIMARY KEY,
    stored_at timestamptz NOT NULL DEFAULT now()
);

-- CREATE INDEX IF NOT EXISTS would wait for the running handlers, and block the others meanwhile.
IF to_regclass('{table_lane}') IS NULL THEN
    CREATE INDEX IF NOT EXISTS {index_lane} ON {table} (lane, seq) WHERE lane IS NOT NULL;
END IF;
IF to_regclass('{table_retry}') IS NULL THEN
    CREATE INDEX IF NOT EXISTS {index_retry} ON {table} (retry_at) WHERE retry_at IS NOT NULL;
END IF;
IF to_regclass('{table_checkpoints_age}') IS NULL THEN
    CREATE INDEX IF NOT EXISTS {index_checkpoints_age} ON {table_checkpoints} (stored_at);
END IF;
IF to_regclass('{table_ids_age}') IS NULL THEN
    CREATE INDEX IF NOT EXISTS {index_ids_age} ON {table_ids} (stored_at);
END IF;
