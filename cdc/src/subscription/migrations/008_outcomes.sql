IF to_regclass('{table_types_paused}') IS NULL OR to_regclass('{table_discards}') IS NULL THEN
    -- Running handlers must end first, and a worker allows them a minute by default.
    SET LOCAL lock_timeout = '70s';
    -- No event of a type is taken before `paused_until`.
    ALTER TABLE {table_types} ADD IF NOT EXISTS paused_until timestamptz;
    -- `discard` describes a discarded event, and has the reason.
    ALTER TABLE {table_skipped} ADD IF NOT EXISTS discard jsonb;
    CREATE INDEX IF NOT EXISTS {index_types_paused} ON {table_types} (paused_until) WHERE paused_until IS NOT NULL;
    CREATE INDEX IF NOT EXISTS {index_discards} ON {table_skipped} (stored_at) WHERE discard IS NOT NULL;
    -- An event without an error now counts as postponed.
    UPDATE {table} SET error = '' WHERE retry_at IS NOT NULL AND attempts > 0 AND error IS NULL;
END IF;

DROP FUNCTION IF EXISTS {table_take_types}(text[], integer, integer), {table_heartbeat}(text[], integer), {table_request}(text[]);
