-- The outcomes of an attempt that has not committed.

-- Deletes events, which releases their keys, and returns their numbers. A timeline and a redelivery find them by their fingerprints.
CREATE OR REPLACE FUNCTION {table_discard}(seqs bigint[], reason text) RETURNS SETOF bigint
LANGUAGE sql {index_plans} AS $pillion$
    -- A take locks a key's events in this order too.
    WITH discarded AS (
        DELETE FROM {table} WHERE seq = ANY (ARRAY(SELECT seq FROM {table} WHERE seq = ANY (seqs) ORDER BY seq FOR UPDATE)) RETURNING *
    ), noted AS (
        INSERT INTO {table_skipped} AS s (fingerprint, variant, name, is_discarded, discard)
        SELECT DISTINCT ON (1, 2) {fingerprint}, {variant}, '', true,
            jsonb_build_object('id', left(e.id, 201), 'type', left({type_name}, 256), 'key', left(e.key, 201), 'topic', e.topic,
                'partition', e.partition, 'offset', e.record_offset, 'seq', e.seq,
                'reason', left(reason, 2000))
        FROM discarded e
        ON CONFLICT (fingerprint, variant) DO UPDATE SET discard = excluded.discard, skipped_at = NULL, stored_at = now() WHERE s.is_discarded
    ), remembered AS (
        INSERT INTO {table_history} ({history_columns}, was_discarded, failures, was_handled)
        SELECT DISTINCT ON (1, 2, 3, 4) {history_values}, true, e.attempts, {was_handled} FROM discarded e
        ON CONFLICT ({history_key}) DO UPDATE SET was_discarded = true, record_time = excluded.record_time, stored_at = now()
    )
    SELECT seq FROM discarded
$pillion$;

-- Ends an attempt's transaction if it still holds this event. A session that runs a statement does not notice that its
-- client has disconnected. A commit that waits for a synchronous standby is never ended, because that would make it visible
-- before the standby has it.
CREATE OR REPLACE FUNCTION {table_terminate}(event_seq bigint, attempt bigint) RETURNS void
LANGUAGE plpgsql AS $pillion$
DECLARE
    transaction_id CONSTANT xid := (attempt % 4294967296)::text::xid;
BEGIN
    PERFORM FROM {table} e WHERE e.seq = event_seq AND e.xmax = transaction_id AND {table_fate}(e.xmax) IS DISTINCT FROM 'aborted';
    IF FOUND THEN
        PERFORM pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE backend_xid = transaction_id AND pid <> pg_backend_pid() AND wait_event IS DISTINCT FROM 'SyncRep';
        FOR wait IN 1..CASE WHEN FOUND THEN 100 ELSE 0 END LOOP
            EXIT WHEN NOT EXISTS (SELECT FROM pg_locks WHERE transactionid = transaction_id);
            PERFORM pg_sleep(0.01);
        END LOOP;
    END IF;
EXCEPTION WHEN insufficient_privilege THEN NULL;
END
$pillion$;

-- Records the outcome of an attempt at these events, after its rollback. Returns false if they are gone, as when the
-- attempt has committed although its worker saw an error. The outcome is one of these:
--
--   failed      The event is retried after a delay that grows with its failures.
--   postponed   The events are retried after `delay_seconds`. This is not a failure.
--   paused      As `postponed`, but no event of their type is taken until then.
--   discarded   The event is not retried.
--
-- A batch that fails or is discarded does not show which event is the cause, so each of them is tried alone at once.
CREATE OR REPLACE FUNCTION {table_report}(seqs bigint[], attempt bigint, outcome text, reason text, delay_seconds double precision DEFAULT NULL)
RETURNS boolean LANGUAGE plpgsql SET lock_timeout = '500ms' AS $pillion$
DECLARE
    -- The lower bound keeps a handler that always postpones its event from running in a loop.
    due_at CONSTANT timestamptz := clock_timestamp() + make_interval(secs => least(greatest(delay_seconds, 0.1), 366 * 86400));
BEGIN
    IF (outcome IN ('failed', 'postponed', 'paused', 'discarded')) IS NOT TRUE THEN
        RAISE 'expected the outcome failed, postponed, paused or discarded';
    ELSIF current_setting('pillion.has_taken', true) = 'on' THEN
        RAISE 'this transaction has taken an event, and committing it would lose the event'
            USING HINT = 'Roll back first, and then record the outcome.';
    END IF;
    PERFORM {table_terminate}(seqs[1], attempt);
    IF outcome = 'failed' AND cardinality(seqs) = 1 THEN
        RETURN {table_fail}(seqs[1], reason);
    ELSIF outcome = 'paused' THEN
        INSERT INTO {table_types} AS t (name, paused_until) SELECT DISTINCT {indexed_type}, due_at FROM {table} e WHERE e.seq = ANY (seqs)
        ON CONFLICT (name) DO UPDATE SET paused_until = greatest(t.paused_until, due_at);
    END IF;
    BEGIN
        -- The rollback may have counted as a failure before this report came.
        PERFORM {table_count_failures}(array_agg(seq), -1)
        FROM (SELECT seq FROM {table} WHERE seq = ANY (seqs) AND {has_unreported_failure} ORDER BY seq FOR UPDATE) counted;
        IF outcome = 'discarded' AND cardinality(seqs) = 1 THEN
            RETURN (SELECT count(*) > 0 FROM {table_discard}(seqs, reason));
        END IF;
        -- The new version of a row has no trace of the rollback, which may have counted as a failure already.
        UPDATE {table} SET error = NULL, attempts = attempts - {has_unreported_failure}::integer,
            retry_at = CASE WHEN outcome = 'postponed' THEN due_at WHEN outcome <> 'paused' OR retry_at IS NOT NULL THEN clock_timestamp() END
        WHERE seq = ANY (seqs);
        RETURN FOUND;
    EXCEPTION WHEN lock_not_available THEN
        -- Another attempt has taken the events, and decides their outcome.
        RETURN true;
    END;
END
$pillion$;

-- Ends an attempt's transaction if it is still open, and records the failure. Returns false if the event is gone.
CREATE OR REPLACE FUNCTION {table_abort}(event_seq bigint, reason text, attempt bigint) RETURNS boolean
LANGUAGE sql AS $pillion$
    SELECT {table_report}(ARRAY[event_seq], attempt, 'failed', reason)
$pillion$;
