-- Creates the slot of a new or recreated database. A migration may have written events already, which the slot would omit,
-- so they are written again. The locks keep a row from being both rewritten and streamed. `find` lists the outboxes.
CREATE OR REPLACE FUNCTION pg_temp.pillion_dev_create_slot(slot name, find text, parameter text[]) RETURNS void
LANGUAGE plpgsql SET session_replication_role = replica AS $$
DECLARE
    locked regclass[];
    existing regclass[];
    outbox regclass;
BEGIN
    EXECUTE find INTO locked USING parameter;
    FOREACH outbox IN ARRAY locked LOOP
        EXECUTE format('LOCK %s IN EXCLUSIVE MODE', outbox);
    END LOOP;
    PERFORM pg_create_logical_replication_slot(slot, 'pgoutput');
    BEGIN
        EXECUTE find INTO existing USING parameter;
        IF NOT existing <@ locked THEN
            RAISE 'an outbox was created together with the slot, so both are examined again';
        END IF;
        FOREACH outbox IN ARRAY locked LOOP
            IF to_regproc('information_schema.pillion_dev_attach') IS NOT NULL THEN
                PERFORM information_schema.pillion_dev_attach(outbox);
            END IF;
            EXECUTE (SELECT format('WITH taken AS (DELETE FROM %s %s RETURNING *)
                    INSERT INTO %2$s (%3$s) OVERRIDING SYSTEM VALUE SELECT %3$s FROM taken',
                    (SELECT 'ONLY' FROM pg_class WHERE oid = outbox AND relkind = 'r'), outbox, string_agg(quote_ident(attname), ', '))
                FROM pg_attribute WHERE attrelid = outbox AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
                    AND attname <> 'pillion_original_xmin');
        END LOOP;
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        -- A rollback does not remove a slot.
        PERFORM pg_drop_replication_slot(slot);
        RAISE;
    END;
END $$;
