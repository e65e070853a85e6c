-- The texts that the other files use by name. Each paragraph defines one, and may use those that follow it.
-- A queue's statistics are always stale, so these settings keep the plans on the indexes.
{index_plans} = SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan

{batch_parameters} = hashes uuid[], ids text[], types text[], keys text[],
    payloads text[], encodings text[], header_lists text[], contexts text[], topic_names text[], partitions integer[],
    offsets bigint[], times timestamptz[], lanes bigint[]

{batch_arguments} = hashes, ids, types, keys, payloads, encodings, header_lists, contexts, topic_names, partitions, offsets, times, lanes

-- The rows `e` of those arrays and of `seqs`, numbered by `n`. In FROM, unnest would first copy each array.
{batch} = (
            SELECT unnest(ids), unnest(types), unnest(keys), unnest(payloads), unnest(encodings), unnest(header_lists),
                unnest(contexts), unnest(topic_names), unnest(partitions), unnest(offsets), unnest(times), unnest(lanes),
                unnest(seqs), generate_series(1, cardinality(hashes))
        ) e ({event_columns}, seq, n)

-- The number of the last event of the key `of_lane`, from `from_seq` on and before `before_seq`. The lower bound skips
-- deleted rows that vacuum cannot remove yet.
{previous} = (SELECT seq FROM {table} WHERE lane = of_lane AND +seq >= from_seq AND +seq < before_seq ORDER BY +seq DESC LIMIT 1)

-- The call that records the rows `e` as skipped.
{skip} = {table_skip}(array_agg(e.seq), array_agg({type_name}),
        array_agg({fingerprint}), array_agg({variant}), array_agg(e.topic), array_agg(e.record_time))

-- Whether a catch-up is to store the record `e`, whose row among the skipped events is `s`.
{is_awaited} = s.fingerprint = {fingerprint} AND s.variant = {variant}
            AND NOT s.is_discarded AND {type_name} = ANY ({catching_up})

-- The columns of the history that identify a record, and their values for a row `e`.
{history_columns} = {history_key}, record_time

{history_values} = {fingerprint}, {variant}, e.partition, e.record_offset, e.record_time

{history_key} = fingerprint, variant, partition, record_offset

-- The value of `was_handled` in the first history of a waiting row `e`.
{was_handled} = CASE WHEN e.predates_history THEN NULL ELSE false END

-- The number of redeliveries in a row `h` of the history.
{redeliveries} = (h.redeliveries + (EXISTS (SELECT FROM {table_ids} i WHERE i.hash = h.forgotten_hash OFFSET 0))::integer)

-- The partition and the offset of a row `e` in one number, which keeps the rows of the ids small.
{record_place} = ((e.partition::bigint << 44) # e.record_offset)

-- The time at which a row of the skipped events was skipped or discarded.
{skip_time} = coalesce(skipped_at, stored_at)

-- Whether a row of the history has more than the mark of a repeat.
{has_past} = (NOT is_repeat OR is_outcome_lost OR was_discarded OR failures + redeliveries > 0 OR was_handled IS NOT FALSE
            OR forgotten_hash IS NOT NULL)

{fingerprint} = {table_fingerprint}(e.topic, e.partition, e.record_offset, e.id, e.type)

{variant} = {table_variant}(e.lane, e.id, e.payload, e.record_time)

-- The numbers of the queues of `types`.
{queues} = (SELECT generate_series(0, 3 * cardinality(types) - 1) AS queue) queues

-- Whether a row `e` is due in that queue, after its bookmark.
{is_due} = e.ready_at IS NOT NULL AND {indexed_type} = types[queue / 3 + 1] COLLATE "C"
                AND CASE WHEN e.retry_at IS NULL THEN 0 WHEN e.attempts <= 1 THEN 1 ELSE 2 END = queue % 3
                AND {due_time} BETWEEN coalesce(bookmarks[queue + 1], '-infinity')
                    AND CASE queue % 3 WHEN 0 THEN 'infinity' ELSE statement_timestamp() END

-- Whether no transaction has taken a row `e`. A new version of a row keeps the lock of its writer.
{is_free} = (e.xmax = '0' OR {table_fate}(e.xmax) IS NOT DISTINCT FROM 'committed')

{due_time} = coalesce(e.retry_at, e.ready_at)

-- An index entry has a limited size, and a requested type has at most 255 bytes.
{indexed_type} = left({type_name}, 256) COLLATE "C"

{pages_read} = pg_stat_get_xact_blocks_fetched('{table}'::regclass) + pg_stat_get_xact_blocks_fetched('{table_ready}'::regclass)

-- The session setting with the bookmarks of `types`.
{bookmarks_setting} = 'pillion.bookmarks_' || to_hex(hashtext(concat('{table}', types)))

-- A take that finds nothing does not write, so a worker would never notice that its server has been replaced.
{refuse_read_only} = IF current_setting('transaction_read_only') = 'on' THEN
        RAISE read_only_sql_transaction USING MESSAGE = 'the database is read-only, so no event can be handled on this server';
    END IF;

-- Whether the last rollback of a row has counted as a failure before its worker could report the outcome.
{has_unreported_failure} = (error IS NOT DISTINCT FROM {unreported} AND retry_at > clock_timestamp())

{unreported} = 'its transaction was rolled back without a reason: the worker may have crashed, or ignored an SQL error'

-- Whether the last attempt at a row `e` has failed. An index serves this condition.
{is_failing} = (e.retry_at IS NOT NULL AND e.attempts > 0 AND e.error IS NOT NULL)

-- Whether a handler has asked for the delay of a row `e`, and it has not ended. An index serves this condition.
{is_postponed} = (e.retry_at > now() AND e.retry_at < {never} AND e.error IS NULL)

-- The end of the last delay that a handler has asked for, for a row `e` or for its type. It can be past, or null.
{resume_time} = greatest(CASE WHEN e.error IS NULL AND e.retry_at BETWEEN 'epoch' AND {never} THEN nullif(e.retry_at, {never}) END,
        (SELECT t.paused_until FROM {table_types} t WHERE t.name = {type_name}))

-- Some drivers cannot read an infinite time.
{never} = timestamptz '9999-01-01 00:00+00'

{catching_up} = ARRAY(SELECT name FROM {table_types} WHERE catching_up_since IS NOT NULL)

-- Whether the skipped events of a row of the types are set aside, so that a catch-up delivers them. It can be null.
{is_set_aside} = (catching_up_since IS NOT NULL
                OR requested_at IS NULL AND NOT is_given_up AND first_skipped_at > now() - {catch_up_time})

{catch_up_time} = interval '7 days'

-- A worker counts as running for this time after a request.
{running_time} = interval '15 seconds'
