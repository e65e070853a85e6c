-- Tables with each kind of key and replica identity, and their rows before the connectors start.

CREATE TABLE customers (id integer PRIMARY KEY, name text NOT NULL, email varchar(40), phone varchar(12), note text, age integer);
CREATE TABLE full_identity (id integer PRIMARY KEY, name text NOT NULL, note text);
CREATE TABLE index_identity (id integer PRIMARY KEY, code text NOT NULL, note text);
CREATE UNIQUE INDEX index_identity_code ON index_identity (code, id);
CREATE TABLE composite (a integer DEFAULT 5, note text, b text, PRIMARY KEY (b, a));
CREATE TABLE keyless (number integer, note text);
CREATE TABLE keyless_filled (LIKE keyless);
CREATE TABLE unique_only (code text NOT NULL UNIQUE, note text);
ALTER TABLE full_identity REPLICA IDENTITY FULL;
ALTER TABLE index_identity REPLICA IDENTITY USING INDEX index_identity_code;
ALTER TABLE keyless REPLICA IDENTITY FULL;
ALTER TABLE keyless_filled REPLICA IDENTITY FULL;
ALTER TABLE unique_only REPLICA IDENTITY USING INDEX unique_only_code_key;

CREATE SCHEMA "Odd-Schema";
CREATE TABLE "Odd-Schema"."1 tablé$" ("Key Id" integer PRIMARY KEY, "select" text, "naïve-col" text, "9lives" integer, "a.b" text);

CREATE TABLE partitioned (id integer, region text, note text, PRIMARY KEY (id, region)) PARTITION BY LIST (region);
CREATE TABLE partitioned_eu PARTITION OF partitioned FOR VALUES IN ('eu');
CREATE TABLE partitioned_us (note text, region text NOT NULL, id integer NOT NULL);
ALTER TABLE partitioned ATTACH PARTITION partitioned_us FOR VALUES IN ('us');

-- With EXTERNAL storage, values of a few kilobytes are stored out of line.
CREATE TABLE toasted (
  id integer PRIMARY KEY, counter integer, text text, varchar varchar, jsonb jsonb, bytea bytea, hstore hstore,
  text_array text[], int4_array integer[], int8_array bigint[], uuid_array uuid[]);
SELECT format('ALTER TABLE toasted ALTER %I SET STORAGE EXTERNAL', attname)
  FROM pg_attribute WHERE attrelid = 'toasted'::regclass AND attlen = -1 \gexec
CREATE TABLE toasted_full (LIKE toasted INCLUDING ALL);
ALTER TABLE toasted_full REPLICA IDENTITY FULL;

CREATE TABLE altered (id integer PRIMARY KEY, kept text, dropped text, retyped integer, renamed text, state mood);

-- A row here marks the end of a step.
CREATE TABLE steps (id integer PRIMARY KEY);

INSERT INTO customers VALUES (1, 'Anne', 'anne@example.com', '555-0100', 'a long note', 30), (2, 'Bob', NULL, NULL, NULL, NULL);
INSERT INTO full_identity VALUES (1, 'one', 'first');
INSERT INTO index_identity VALUES (1, 'one', 'first');
INSERT INTO composite VALUES (1, 'first', 'one');
INSERT INTO keyless_filled VALUES (1, 'first');
INSERT INTO unique_only VALUES ('one', 'first');
INSERT INTO "Odd-Schema"."1 tablé$" VALUES (1, 'a', 'b', 9, 'c');
INSERT INTO partitioned VALUES (1, 'eu', 'first'), (2, 'us', 'second');
INSERT INTO toasted SELECT 1, 0, long, long, to_jsonb(long), long::bytea, hstore('a', long), ARRAY[long], array_fill(1, '{600}'),
  array_fill(1, '{300}'), array_fill('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'::uuid, '{150}') FROM repeat('x', 2400) AS long;
INSERT INTO toasted_full SELECT * FROM toasted;
INSERT INTO altered VALUES (1, 'kept', 'dropped', 1, 'renamed', 'ok');

-- Partitions are published through their root.
SELECT format('CREATE PUBLICATION captured FOR TABLE %s WITH (publish_via_partition_root)', string_agg(oid::regclass::text, ', '))
  FROM pg_class WHERE relkind IN ('r', 'p') AND NOT relispartition AND relnamespace::regnamespace::text IN ('public', '"Odd-Schema"') \gexec
