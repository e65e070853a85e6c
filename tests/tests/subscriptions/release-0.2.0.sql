-- The events that are waiting for a handler.
CREATE TABLE IF NOT EXISTS "public"."received_events" (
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
CREATE INDEX IF NOT EXISTS "received_events_lane" ON "public"."received_events" (lane, seq) WHERE lane IS NOT NULL;
CREATE INDEX IF NOT EXISTS "received_events_retry" ON "public"."received_events" (retry_at) WHERE retry_at IS NOT NULL;

-- Failures of events that another worker had already taken again. Nobody else takes such an event until that worker or
-- pillion has recorded the failure, or the longest backoff has passed.
CREATE TABLE IF NOT EXISTS "public"."received_events_failures" (
    seq       bigint PRIMARY KEY,
    error     text,
    failed_at timestamptz NOT NULL DEFAULT now()
);

-- The subscription that owns these tables. Each of its writes replaces the token, which fences a second process.
CREATE TABLE IF NOT EXISTS "public"."received_events_owner" (
    only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
    name     text NOT NULL,
    topics   text,
    token    bigint NOT NULL,
    error    text,
    seen_at  timestamptz
);

-- Each partition's position, with a hash of the last delivered record, which reveals a log that was rewritten.
CREATE TABLE IF NOT EXISTS "public"."received_events_offsets" (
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
CREATE TABLE IF NOT EXISTS "public"."received_events_checkpoints" (
    topic       text,
    partition   integer,
    hour        timestamptz,
    next_offset bigint NOT NULL,
    last_offset bigint NOT NULL,
    last_hash   uuid,
    stored_at   timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (topic, partition, hour)
);
CREATE INDEX IF NOT EXISTS "received_events_checkpoints_age" ON "public"."received_events_checkpoints" (stored_at);

-- The hashes of the events that have been delivered.
CREATE TABLE IF NOT EXISTS "public"."received_events_ids" (
    hash      uuid PRIMARY KEY,
    stored_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX IF NOT EXISTS "received_events_ids_age" ON "public"."received_events_ids" (stored_at);

COMMENT ON TABLE "public"."received_events" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "public"."received_events_failures" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "public"."received_events_owner" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "public"."received_events_offsets" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "public"."received_events_checkpoints" IS 'pillion: subscription, format 1';
COMMENT ON TABLE "public"."received_events_ids" IS 'pillion: subscription, format 1';

-- Deletes and returns the oldest events that are first in their key's order. A rollback returns them to the queue.
-- A queue's statistics are always stale, so the settings keep the plan on the indexes.
CREATE OR REPLACE FUNCTION "public"."received_events_take"(max_events integer DEFAULT 1) RETURNS SETOF "public"."received_events"
LANGUAGE plpgsql STRICT
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan
AS $pillion$
DECLARE
    taken bigint;
BEGIN
    FOR taken IN
        SELECT e.seq FROM "public"."received_events" e
        WHERE (e.retry_at IS NULL OR e.retry_at <= statement_timestamp())
          AND e.seq <> ALL (ARRAY(
              SELECT d.seq FROM "public"."received_events_failures" d WHERE d.seq > 0 AND d.failed_at > now() - interval '5 minutes'))
          AND CASE
              WHEN e.lane IS NULL THEN true
              -- This skips a failing key's backlog without an index lookup for each row.
              WHEN e.lane IN (SELECT f.lane FROM "public"."received_events" f WHERE f.retry_at > statement_timestamp()) THEN false
              -- Another worker's event stays visible until its transaction commits.
              ELSE e.seq = (SELECT p.seq FROM "public"."received_events" p WHERE p.lane >= e.lane ORDER BY p.lane, p.seq LIMIT 1)
          END
        ORDER BY e.seq LIMIT max_events FOR UPDATE OF e SKIP LOCKED
    LOOP
        RETURN QUERY DELETE FROM "public"."received_events" e WHERE e.seq = taken RETURNING e.*;
    END LOOP;
    IF taken IS NOT NULL THEN
        PERFORM set_config('pillion.has_taken', 'on', true);
    END IF;
END
$pillion$;

-- Records a failure after the handler's rollback, and delays the event's key. Returns false if the event is gone.
CREATE OR REPLACE FUNCTION "public"."received_events_fail"(event_seq bigint, reason text) RETURNS boolean
LANGUAGE plpgsql AS $pillion$
DECLARE
    is_recorded boolean;
BEGIN
    UPDATE "public"."received_events" e
    SET attempts = e.attempts + 1, error = left(reason, 2000),
        retry_at = clock_timestamp() + make_interval(secs => least(2 ^ least(e.attempts, 9), 300))
    WHERE e.seq = (SELECT l.seq FROM "public"."received_events" l WHERE l.seq = event_seq FOR UPDATE SKIP LOCKED);
    is_recorded := FOUND;
    IF NOT is_recorded AND EXISTS (SELECT FROM "public"."received_events" e WHERE e.seq = event_seq) THEN
        INSERT INTO "public"."received_events_failures" (seq, error) VALUES (event_seq, left(reason, 2000)) ON CONFLICT DO NOTHING;
        RETURN true;
    END IF;
    IF NOT is_recorded AND current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event, and committing it would lose the event'
            USING HINT = 'Roll back first, and then record the failure.';
    END IF;
    DELETE FROM "public"."received_events_failures" d WHERE d.seq = event_seq;
    RETURN is_recorded;
END
$pillion$;

-- For pillion only: stores a batch with its positions. Returns the indexes of the events that were delivered before,
-- or null if the token has changed.
CREATE OR REPLACE FUNCTION "public"."received_events_deliver"(
    old_token bigint, new_token bigint, positions jsonb, hashes uuid[], ids text[], types text[], keys text[],
    payloads text[], encodings text[], header_lists text[], contexts text[], topic_names text[], partitions integer[],
    offsets bigint[], times timestamptz[], lanes bigint[]
) RETURNS bigint[]
LANGUAGE plpgsql SET lock_timeout = '10s' SET enable_seqscan = off SET jit = off
SET plan_cache_mode = force_generic_plan AS $pillion$
DECLARE
    moved "public"."received_events_offsets";
    duplicates bigint[];
    issued bigint;
BEGIN
    -- A crash loses the events together with their offsets, and a handler's commit flushes both.
    PERFORM set_config('synchronous_commit', 'off', true);
    UPDATE "public"."received_events_owner" SET token = new_token WHERE token = old_token;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    FOR moved IN SELECT * FROM jsonb_populate_recordset(NULL::"public"."received_events_offsets", positions) LOOP
        INSERT INTO "public"."received_events_checkpoints" (topic, partition, hour, next_offset, last_offset, last_hash)
        SELECT topic, partition, CASE WHEN last_hash IS NULL THEN '-infinity' ELSE date_trunc('hour', now()) END,
            next_offset, last_offset, last_hash
        FROM "public"."received_events_offsets" WHERE topic = moved.topic AND partition = moved.partition AND last_offset < moved.last_offset
        ON CONFLICT DO NOTHING;
        UPDATE "public"."received_events_offsets"
        SET next_offset = moved.next_offset, last_offset = moved.last_offset, last_hash = moved.last_hash
        WHERE topic = moved.topic AND partition = moved.partition;
    END LOOP;
    -- Duplicates are rare, and ON CONFLICT searches the index twice.
    BEGIN
        INSERT INTO "public"."received_events_ids" (hash) SELECT unnest(hashes);
        duplicates := ARRAY[]::bigint[];
    EXCEPTION WHEN unique_violation THEN
        WITH remembered AS (
            INSERT INTO "public"."received_events_ids" (hash) SELECT unnest(hashes)
            ON CONFLICT (hash) DO UPDATE SET stored_at = now() RETURNING hash, xmax <> 0 AS was_known
        )
        SELECT ARRAY(SELECT array_position(hashes, hash) FROM remembered WHERE was_known) INTO duplicates;
    END;
    IF cardinality(duplicates) < cardinality(hashes) THEN
        -- Logical replication copies the rows without the sequence, and new events must follow the waiting ones.
        issued := coalesce(pg_sequence_last_value('"public"."received_events_seq_seq"'), 0);
        PERFORM setval('"public"."received_events_seq_seq"', max(seq)) FROM "public"."received_events" WHERE seq > issued;
        INSERT INTO "public"."received_events" (id, type, key, payload, encoding, headers, tracingspancontext, topic, partition,
            record_offset, record_time, lane)
        SELECT id, type, key, payload, encoding, headers::jsonb, context, topic, partition, record_offset, record_time, lane
        -- In FROM, unnest would first copy each array into a tuple store.
        FROM (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                generate_series(1, cardinality(hashes))
        ) AS e (id, type, key, payload, encoding, headers, context, topic, partition, record_offset, record_time, lane, n)
        WHERE n <> ALL (duplicates);
        PERFORM pg_notify('received_events', '');
    END IF;
    RETURN duplicates;
END
$pillion$;

GRANT USAGE ON SCHEMA "public" TO "relay";
GRANT SELECT, INSERT, UPDATE, DELETE, TRUNCATE ON "public"."received_events", "public"."received_events_failures", "public"."received_events_owner", "public"."received_events_offsets", "public"."received_events_checkpoints", "public"."received_events_ids" TO "relay";
GRANT EXECUTE ON FUNCTION "public"."received_events_fail", "public"."received_events_deliver" TO "relay";
GRANT USAGE, UPDATE ON SEQUENCE "public"."received_events_seq_seq" TO "relay";

GRANT USAGE ON SCHEMA "public" TO "worker";
GRANT SELECT, UPDATE, DELETE ON "public"."received_events", "public"."received_events_failures" TO "worker";
GRANT EXECUTE ON FUNCTION "public"."received_events_take", "public"."received_events_fail" TO "worker";
GRANT INSERT ON "public"."received_events_failures" TO "worker";
