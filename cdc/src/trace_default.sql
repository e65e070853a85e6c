  -- The default calls only built-in functions, so an insert needs no further privilege.
  taken CONSTANT text := $x$nullif(current_setting('pillion.taken_context', true), '')$x$;
  -- Only a comment that ends the statement counts, and no string can. It is parsed once for all rows of the statement.
  -- Another comment, white space, semicolons or JDBC's RETURNING clause may follow. Groups would be much slower.
  ambient CONSTANT text := $x$nullif(split_part(CASE
      WHEN starts_with(current_setting('pillion.statement_context', true), statement_timestamp()::text)
      THEN current_setting('pillion.statement_context', true)
      ELSE set_config('pillion.statement_context', concat(statement_timestamp(), '|', left(substring(
        split_part(right(current_query(), 2000), $k$traceparent='$k$, -1),
        '^00-[0-9a-f-]{52}''[^$*]*[*]/[^!-:<-~]*$|^00-[0-9a-f-]{52}''[^$*]*[*]/ */[*][^$*]*[*]/[^!-:<-~]*$'
        '|^00-[0-9a-f-]{52}''[^$*]*[*]/.RETURNING [^$'']*$'
      ), 55)), true) END, '|', 2), ''),
    substring(current_setting('application_name'), '^00-[0-9a-f-]{52}$')$x$;
  target regclass;
  col record;
  expression text;
BEGIN
  IF EXISTS (SELECT FROM pg_proc WHERE proname IN ('current_query', 'current_setting', 'set_config')
             AND pronamespace = 'pg_catalog'::regnamespace AND NOT has_function_privilege('public', oid, 'EXECUTE')) THEN
    RAISE 'the trace context gets no default, because not every role may call current_query, current_setting and set_config';
  END IF;
  FOREACH target IN ARRAY tables LOOP
    IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = target AND attname = ANY (names)) THEN
      EXECUTE format('ALTER TABLE %s ADD %I text', target, names[1]);
    END IF;
    -- The connector prefers the first name, so a default there would hide an explicit value in the second.
    SELECT attname, attnum, atttypid::regtype::text AS type, pg_get_expr(adbin, adrelid) AS old,
      coalesce(nullif(atttypmod, -1) - 4, CASE attname WHEN 'traceparent' THEN 55 END) AS width INTO col
    FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid = target AND attname = ANY (names) ORDER BY attname = names[1] LIMIT 1;
    CONTINUE WHEN strpos(col.old, 'pillion.taken_context') > 0;
    IF col.old !~ '^NULL' OR col.width < 55 OR col.type NOT IN ('text', 'character varying', 'character', 'json', 'jsonb')
      OR EXISTS (SELECT FROM pg_constraint WHERE conrelid = target AND col.attnum = ANY (conkey) AND contype <> 'n'
        AND NOT starts_with(conname, 'pillion: '))
      OR EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND (refobjid, refobjsubid) = (target, col.attnum))
    THEN
      RAISE 'column % of % cannot get the default. Give it the type text, without a default, constraint or index', col.attname, target;
    END IF;
    expression := format('coalesce(%s, %s)', CASE WHEN col.width IS NULL THEN taken
      ELSE format($x$CASE WHEN length(%1$s) <= %2$s THEN %1$s ELSE substring(%1$s, '^traceparent=(.{55})') END$x$,
        taken, CASE col.attname WHEN 'traceparent' THEN 0 ELSE col.width END) END, ambient);
    EXECUTE format('ALTER TABLE %s ALTER %I SET DEFAULT %s(%s)', target, col.attname,
      CASE WHEN col.type IN ('json', 'jsonb') THEN 'to_' || col.type END, expression);
  END LOOP;
END
