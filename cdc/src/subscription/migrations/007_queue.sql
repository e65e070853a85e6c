IF to_regclass('{table_ready}') IS NULL THEN
    -- Running handlers must end first, and a worker allows them a minute by default. Workers take these locks in this order.
    SET LOCAL lock_timeout = '70s';
    LOCK {table_workers}, {table_types}, {table};
    ALTER TABLE {table} ADD IF NOT EXISTS ready_at timestamptz, ADD IF NOT EXISTS earlier_from bigint;
END IF;

IF to_regclass('{table_aside}') IS NOT NULL THEN
    INSERT INTO {table} (seq, {event_columns}, received_at, attempts, error) OVERRIDING SYSTEM VALUE
    SELECT seq, {event_columns}, received_at, attempts, error FROM {table_aside};
END IF;
IF to_regclass('{table_failures}') IS NOT NULL THEN
    UPDATE {table} e SET attempts = e.attempts + 1, error = f.error FROM {table_failures} f WHERE f.seq = e.seq;
END IF;
DROP TABLE IF EXISTS {table_aside}, {table_failures};
DROP SEQUENCE IF EXISTS {table_take_time};
DROP INDEX IF EXISTS {table_lane};

-- An event with `ready_at` can be taken, unless it has `earlier_from` and its key has an earlier event from that number on.
-- The defaults are correct for a row that is inserted by hand. The creation of the trigger makes each key's first event ready.
ALTER TABLE {table} ALTER ready_at SET DEFAULT clock_timestamp(), ALTER earlier_from SET DEFAULT 0;
UPDATE {table} SET retry_at = now() WHERE attempts > 0 AND retry_at IS NULL;
-- Queries by key use `+seq`, which keeps them off the primary key whatever the statistics say.
CREATE INDEX IF NOT EXISTS {index_key} ON {table} (lane, (+seq)) WHERE lane IS NOT NULL;
CREATE INDEX IF NOT EXISTS {index_unchecked} ON {table} (earlier_from) WHERE earlier_from IS NOT NULL;
CREATE INDEX IF NOT EXISTS {index_ready} ON {table} (
    (left(coalesce(nullif(type, ''), topic), 256) COLLATE "C"),
    (CASE WHEN retry_at IS NULL THEN 0 WHEN attempts <= 1 THEN 1 ELSE 2 END),
    coalesce(retry_at, ready_at)
) WHERE ready_at IS NOT NULL;

-- No waiting event has a number below `lowest_seq`, and no delivery has used one above `highest_seq`.
ALTER TABLE {table_owner} ADD IF NOT EXISTS lowest_seq bigint NOT NULL DEFAULT 0, ADD IF NOT EXISTS highest_seq bigint;
UPDATE {table_owner} SET lowest_seq = 0, highest_seq = greatest(highest_seq, (SELECT max(seq) FROM {table}));
-- The event's number is at least `lowest_seq`. `was_handled` is set when a handled event is redelivered.
ALTER TABLE {table_ids} ADD IF NOT EXISTS lowest_seq bigint, ADD IF NOT EXISTS was_handled boolean;
-- `is_sorted` is false while the table may have events of unwanted types.
ALTER TABLE {table_workers} ADD IF NOT EXISTS is_sorted boolean NOT NULL DEFAULT false;

IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = '{table_skipped}'::regclass AND attname = 'lane') THEN
    ALTER TABLE {table_skipped} RENAME lane TO variant;
    ALTER TABLE {table_skipped} ADD seq bigint;
END IF;
IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = '{table_types}'::regclass AND attname = 'ignored_by') THEN
    ALTER TABLE {table_types} RENAME ignored TO skipped;
    ALTER TABLE {table_types} RENAME set_aside_since TO first_skipped_at;
    -- A catch-up reads `topics` from `oldest_record_time` on.
    ALTER TABLE {table_types} ADD is_given_up boolean NOT NULL DEFAULT false, ADD catching_up_since timestamptz,
        ADD topics text[] NOT NULL DEFAULT ARRAY[]::text[], ADD oldest_record_time timestamptz;
    UPDATE {table_types} SET is_given_up = true WHERE ignored_by = 'command';
    UPDATE {table_types} SET first_skipped_at = '-infinity' WHERE ignored_by = 'limit';
    ALTER TABLE {table_types} DROP ignored_by, DROP set_aside;
END IF;

DROP FUNCTION IF EXISTS {table_take_types}(text[], integer), {table_sort}(text[]), {table_track}(text[]),
    {table_recount}(text[]), {table_return}(text[]), {table_drop}(text, bigint);
