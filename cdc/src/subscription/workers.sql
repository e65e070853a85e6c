-- A worker calls this every five seconds, in a transaction of its own. It requests the types unless they are null, and
-- records the version of a generated worker. The result has messages for the worker's log.
CREATE OR REPLACE FUNCTION {table_heartbeat}(types text[], worker_version integer DEFAULT NULL) RETURNS SETOF text
LANGUAGE plpgsql AS $pillion$
DECLARE
    now_seconds CONSTANT bigint := extract(epoch FROM clock_timestamp());
BEGIN
    PERFORM setval('{table_worker_version}', now_seconds * 1000 + worker_version) FROM {table_worker_version}
    WHERE worker_version BETWEEN 1 AND 999 AND abs(now_seconds - last_value / 1000)
        >= CASE WHEN worker_version < last_value % 1000 THEN 0 WHEN worker_version = last_value % 1000 THEN 10 ELSE 30 END;
    IF types IS NOT NULL THEN
        RETURN QUERY SELECT {table_request}(types);
    END IF;
END
$pillion$;

-- Starts an attempt at the event that this transaction has taken, and returns the attempt's id. The worker enforces the
-- time limit. If the worker itself freezes, PostgreSQL ends the transaction a little later. A lower timeout stays in effect.
CREATE OR REPLACE FUNCTION {table_attempt}(limit_seconds double precision) RETURNS bigint
LANGUAGE plpgsql AS $pillion$
DECLARE
    timeout_ms CONSTANT integer := least(limit_seconds + 5, 2000000) * 1000;
    setting text;
BEGIN
    FOREACH setting IN ARRAY ARRAY['statement_timeout', 'idle_in_transaction_session_timeout'] LOOP
        IF current_setting(setting)::interval NOT BETWEEN interval '1 ms' AND timeout_ms * interval '1 ms' THEN
            setting := set_config(setting, timeout_ms::text, true);
        END IF;
    END LOOP;
    RETURN txid_current();
END
$pillion$;

-- Ends an attempt's transaction if it is still open, and records the failure. Returns false if the event is gone.
CREATE OR REPLACE FUNCTION {table_abort}(event_seq bigint, reason text, attempt bigint) RETURNS boolean
LANGUAGE plpgsql AS $pillion$
DECLARE
    transaction_id CONSTANT xid := (attempt % 4294967296)::text::xid;
BEGIN
    IF EXISTS (SELECT FROM {table} e WHERE e.seq = event_seq AND e.xmax = transaction_id) THEN
        -- A session that runs a statement does not notice that its client has disconnected.
        BEGIN
            PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_xid = transaction_id AND pid <> pg_backend_pid();
            FOR wait IN 1..CASE WHEN FOUND THEN 100 ELSE 0 END LOOP
                EXIT WHEN NOT EXISTS (SELECT FROM pg_locks WHERE transactionid = transaction_id);
                PERFORM pg_sleep(0.01);
            END LOOP;
        EXCEPTION WHEN insufficient_privilege THEN NULL;
        END;
    END IF;
    RETURN {table_fail}(event_seq, reason);
END
$pillion$;
