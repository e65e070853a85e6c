-- Tables with a column for each type, and edge values for each column.
--
-- A row holds one value, so that a value that cannot be published hides no other. Its key names the case, as in
-- "stream numeric_free NaN". insert_samples() runs once before the connectors start, and once afterwards.

CREATE EXTENSION hstore;
CREATE EXTENSION citext;
CREATE EXTENSION ltree;
CREATE EXTENSION isn;
CREATE TYPE mood AS ENUM ('sad', 'ok', 'very, happy', 'it''s "fine"');
CREATE TYPE pair AS (number integer, label text);
CREATE TYPE floatrange AS RANGE (subtype = float8);
CREATE DOMAIN positive AS integer CHECK (VALUE > 0);
CREATE DOMAIN small_positive AS positive CHECK (VALUE < 100);
CREATE DOMAIN price AS numeric(8, 3);
CREATE DOMAIN code AS varchar(5);
CREATE DOMAIN instant AS timestamp(3);
CREATE DOMAIN flags AS bit(3);
CREATE DOMAIN integers AS integer[];
CREATE DOMAIN document AS jsonb;

CREATE SCHEMA test;
CREATE TABLE test.samples (position serial, table_name text, column_name text, literal text);

CREATE PROCEDURE sample(table_name text, column_name text, type text, VARIADIC literals text[]) LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE format('CREATE TABLE IF NOT EXISTS %I (id text PRIMARY KEY)', table_name);
  EXECUTE format('ALTER TABLE %I ADD %I %s', table_name, column_name, type);
  INSERT INTO test.samples (table_name, column_name, literal) SELECT table_name, column_name, unnest(literals);
END $$;

CREATE PROCEDURE insert_samples(phase text) LANGUAGE plpgsql AS $$
DECLARE
  s test.samples;
BEGIN
  FOR s IN SELECT * FROM test.samples ORDER BY position LOOP
    EXECUTE format('INSERT INTO %I (id, %I) VALUES (%L, %L)',
      s.table_name, s.column_name, concat_ws(' ', phase, s.column_name, left(s.literal, 48)), s.literal);
  END LOOP;
END $$;

CALL sample('scalars', 'boolean', 'boolean', 'true', 'false');
CALL sample('scalars', 'int2', 'smallint', '-32768', '32767');
CALL sample('scalars', 'int4', 'integer', '-2147483648', '0', '2147483647');
CALL sample('scalars', 'int8', 'bigint', '-9223372036854775808', '9223372036854775807');
CALL sample('scalars', 'oid', 'oid', '4294967295');
CALL sample('scalars', 'float4', 'real', '1', '0.1', '-0', '1e7', '0.0001', '3.4028235e38', '1e-45', 'NaN', 'Infinity', '-Infinity');
CALL sample('scalars', 'float8', 'double precision', '1', '0.1', '-0', '9999999', '1e7', '0.001', '0.0001', '123456789.125',
  '1.7976931348623157e308', '5e-324', 'NaN', 'Infinity', '-Infinity');
CALL sample('scalars', 'text', 'text', '', E'"\\/\b\f\n\r\t\x01\x1f\x7f', U&'é€\+01F600\2028');
CALL sample('scalars', 'varchar', 'varchar(5)', 'ab ');
CALL sample('scalars', 'char', 'char(5)', 'ab');
CALL sample('scalars', 'citext', 'citext', 'MiXed');
CALL sample('scalars', 'json', 'json', '{"b": 1,  "a": [1.0, null]}', 'null');
CALL sample('scalars', 'jsonb', 'jsonb', '{"b": 1,  "a": [1.0, null]}', '"text"');
CALL sample('scalars', 'xml', 'xml', '<a b="c">d</a>');
CALL sample('scalars', 'uuid', 'uuid', 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11');
CALL sample('scalars', 'enum', 'mood', 'ok', 'very, happy');
CALL sample('scalars', 'inet', 'inet', '192.0.2.1', '2001:db8::1/64');
CALL sample('scalars', 'cidr', 'cidr', '192.0.2.0/24');
CALL sample('scalars', 'macaddr', 'macaddr', '08:00:2b:01:02:03');
CALL sample('scalars', 'macaddr8', 'macaddr8', '08:00:2b:01:02:03:04:05');
CALL sample('scalars', 'ltree', 'ltree', 'a.b.c');
CALL sample('scalars', 'isbn', 'isbn', '0-393-04002-X');
CALL sample('scalars', 'point', 'point', '(1.5,-2)');
CALL sample('scalars', 'tsvector', 'tsvector', 'a:1 fat:2,4');
CALL sample('scalars', 'int4range', 'int4range', '[1,5]', 'empty');
CALL sample('scalars', 'int8range', 'int8range', '(,5)');
CALL sample('scalars', 'numrange', 'numrange', '[1.50,2.5)');
CALL sample('scalars', 'daterange', 'daterange', '[2020-01-01,infinity)');
CALL sample('scalars', 'tsrange', 'tsrange', '[2020-01-01 10:00,2020-01-02)');
CALL sample('scalars', 'tstzrange', 'tstzrange', '[2020-01-01 10:00+02,2020-01-02 00:00Z)');

CALL sample('binaries', 'bytea', 'bytea', '', '\x00', '\xfbff00fe41');
CALL sample('binaries', 'bit1', 'bit(1)', '0', '1');
CALL sample('binaries', 'bit10', 'bit(10)', '0000000000', '0000000001', '1000000011');
CALL sample('binaries', 'bit64', 'bit(64)', repeat('1', 64));
CALL sample('binaries', 'varbit1', 'varbit(1)', '1');
CALL sample('binaries', 'varbit20', 'varbit(20)', '', '0', '101', '00000000100000001');
CALL sample('binaries', 'varbit', 'varbit', '1', '110000000');
CALL sample('binaries', 'hstore', 'hstore', '', 'a=>1', 'b=>NULL, "k \"q\""=>"v\\é", aa=>"", z=>"NULL"');
CALL sample('binaries', 'bytea_array', 'bytea[]', '{"\\x01ff",NULL}');
CALL sample('binaries', 'hstore_array', 'hstore[]', '{"a=>1"}');

CALL sample('decimals', 'numeric_10_2', 'numeric(10,2)', '0', '1.27', '1.28', '-1.28', '-1.29', '12345678.9', 'NaN');
CALL sample('decimals', 'numeric_5', 'numeric(5)', '0', '-99999');
CALL sample('decimals', 'numeric_60_20', 'numeric(60,20)', repeat('9', 40) || '.' || repeat('9', 20), '-1e-20');
CALL sample('decimals', 'numeric_negative_scale', 'numeric(5,-2)', '12300');
CALL sample('decimals', 'numeric_small', 'numeric(2,5)', '0.00012');
CALL sample('decimals', 'numeric_free', 'numeric', '0', '0.000', '100', '1.500', '-0.1', '1e-30', '1e400', '-1e-400',
  '170141183460469231731687303715884105728', 'NaN', 'Infinity', '-Infinity');
CALL sample('decimals', 'money', 'money', '0', '1234.5', '-1234.56', '92233720368547758.07', '-92233720368547758.08');
CALL sample('decimals', 'numeric_10_2_array', 'numeric(10,2)[]', '{1.5,NULL,-2}', '{NaN}');
CALL sample('decimals', 'numeric_free_array', 'numeric[]', '{1.50,NULL,100}', '{NaN,Infinity}');
CALL sample('decimals', 'money_array', 'money[]', '{1.5,1234}');
CALL sample('decimals', 'price', 'price', '1.5');

CALL sample('times', 'date', 'date', '1970-01-01', '1969-12-31', '2024-02-29', '1582-10-10', '0001-01-01', '0044-03-15 BC',
  '4713-01-01 BC', '10000-01-01', '5874897-12-31', 'infinity', '-infinity');
CALL sample('times', 'time', 'time', '00:00', '12:34:56.789012', '12:34:56.5', '23:59:59.999999', '24:00');
CALL sample('times', 'time0', 'time(0)', '12:34:56', '24:00');
CALL sample('times', 'time3', 'time(3)', '12:34:56.789');
CALL sample('times', 'time4', 'time(4)', '12:34:56.7891');
CALL sample('times', 'timetz', 'timetz', '12:00Z', '01:02:03.45+05:30', '23:00:00.000001-08', '12:00+05:30:15', '24:00Z');
CALL sample('times', 'timetz0', 'timetz(0)', '12:34:56+02');
CALL sample('times', 'timestamp', 'timestamp', '1970-01-01 00:00', '2024-02-29 12:34:56.789012', '2024-02-29 12:34:56.5',
  '1969-12-31 23:59:59.999999', '1500-01-01 00:00', '0044-03-15 12:00 BC', '10000-01-01 00:00', '294276-12-31 23:59:59.999999',
  'infinity', '-infinity');
CALL sample('times', 'timestamp0', 'timestamp(0)', '2024-02-29 12:34:56');
CALL sample('times', 'timestamp3', 'timestamp(3)', '2024-02-29 12:34:56.789', '1969-12-31 23:59:59.999', 'infinity', '-infinity');
CALL sample('times', 'timestamp4', 'timestamp(4)', '2024-02-29 12:34:56.7891');
CALL sample('times', 'timestamptz', 'timestamptz', '2024-02-29 12:00Z', '2024-02-29 01:02:03.45+05:30',
  '1969-12-31 23:59:59.999999Z', '1500-01-01 00:00Z', '0044-03-15 12:00Z BC', '10000-01-01 00:00Z', 'infinity', '-infinity');
CALL sample('times', 'timestamptz0', 'timestamptz(0)', '2024-02-29 12:00Z');
CALL sample('times', 'timestamptz3', 'timestamptz(3)', '2024-02-29 12:00:00.5Z');
CALL sample('times', 'interval', 'interval', '0', '1 year 2 mons 3 days 04:05:06.78', '-1 year -2 mons +3 days -04:05:06.000001',
  '1 mon', '-0.5 sec', '100 hours', '0.000001 sec', '1.000001 sec', '178000000 years');
CALL sample('times', 'interval_days', 'interval day to second(2)', '3 days 1.25 sec');
CALL sample('times', 'instant', 'instant', '2024-02-29 12:34:56.789');
CALL sample('times', 'date_array', 'date[]', '{2024-02-29,NULL}', '{infinity}');
CALL sample('times', 'time_array', 'time[]', '{12:34:56.789012,NULL}');
CALL sample('times', 'time3_array', 'time(3)[]', '{12:34:56.789}');
CALL sample('times', 'timetz_array', 'timetz[]', '{12:34:56.789012+02,NULL}');
CALL sample('times', 'timestamp_array', 'timestamp[]', '{"2024-02-29 12:34:56.789012",NULL}', '{infinity}');
CALL sample('times', 'timestamp3_array', 'timestamp(3)[]', '{"2024-02-29 12:34:56.789"}');
CALL sample('times', 'timestamptz_array', 'timestamptz[]', '{"2024-02-29 12:34:56.5+02",NULL}');
CALL sample('times', 'interval_array', 'interval[]', '{"1 day",NULL}');

CALL sample('arrays', 'boolean_array', 'boolean[]', '{t,f,NULL}');
CALL sample('arrays', 'int2_array', 'smallint[]', '{1,NULL}');
CALL sample('arrays', 'int4_array', 'integer[]', '{}', '{NULL}', '{1,-2}', '[0:1]={1,2}', '{{1,2},{3,4}}');
CALL sample('arrays', 'int8_array', 'bigint[]', '{9223372036854775807}');
CALL sample('arrays', 'oid_array', 'oid[]', '{1}');
CALL sample('arrays', 'float4_array', 'real[]', '{0.1,NaN}');
CALL sample('arrays', 'float8_array', 'float8[]', '{0.1,-Infinity}');
CALL sample('arrays', 'text_array', 'text[]', '{a,"",NULL,"NULL","b,c","d\"e\\f","{g}"," "}');
CALL sample('arrays', 'varchar_array', 'varchar(5)[]', '{a}');
CALL sample('arrays', 'char_array', 'char(3)[]', '{a}');
CALL sample('arrays', 'citext_array', 'citext[]', '{Ab}');
CALL sample('arrays', 'json_array', 'json[]', '{"{\"a\": 1}",NULL}');
CALL sample('arrays', 'jsonb_array', 'jsonb[]', '{"{\"a\": 1}",NULL}');
CALL sample('arrays', 'uuid_array', 'uuid[]', '{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11,NULL}');
CALL sample('arrays', 'enum_array', 'mood[]', '{ok,"very, happy",NULL}');
CALL sample('arrays', 'inet_array', 'inet[]', '{192.0.2.1}');
CALL sample('arrays', 'cidr_array', 'cidr[]', '{192.0.2.0/24}');
CALL sample('arrays', 'macaddr_array', 'macaddr[]', '{08:00:2b:01:02:03}');
CALL sample('arrays', 'ltree_array', 'ltree[]', '{a.b}');
CALL sample('arrays', 'int4range_array', 'int4range[]', '{"[1,3)"}');
CALL sample('arrays', 'tstzrange_array', 'tstzrange[]', '{"[2020-01-01 10:00Z,)"}');

CALL sample('domains', 'positive', 'positive', '1');
CALL sample('domains', 'small_positive', 'small_positive', '2');
CALL sample('domains', 'code', 'code', 'abc');
CALL sample('domains', 'flags', 'flags', '101');
CALL sample('domains', 'integers', 'integers', '{1,2}');
CALL sample('domains', 'document', 'document', '{"a": 1}');

-- Debezium has no mapping for most of these.
CALL sample('others', 'name', 'name', 'abc');
CALL sample('others', 'internal_char', '"char"', 'a');
CALL sample('others', 'composite', 'pair', '(1,"a b")');
CALL sample('others', 'box', 'box', '(1,1),(0,0)');
CALL sample('others', 'circle', 'circle', '<(0,0),1>');
CALL sample('others', 'pg_lsn', 'pg_lsn', '1/A');
CALL sample('others', 'tsquery', 'tsquery', 'a & b');
CALL sample('others', 'xid8', 'xid8', '7');
CALL sample('others', 'jsonpath', 'jsonpath', '$.a');
CALL sample('others', 'floatrange', 'floatrange', '[1.5,2)');
CALL sample('others', 'multirange', 'int4multirange', '{[1,3),[5,7)}');
CALL sample('others', 'box_array', 'box[]', '{(1,1),(0,0);(2,2),(1,1)}');
CALL sample('others', 'point_array', 'point[]', '{"(1,2)"}');
CALL sample('others', 'bit_array', 'bit(2)[]', '{10}');
CALL sample('others', 'xml_array', 'xml[]', '{<a/>}');
CALL sample('others', 'positive_array', 'positive[]', '{1}');

-- Defaults become part of the schema. Row 2 has NULL in their place.
CREATE TABLE defaults (
  id serial PRIMARY KEY, boolean boolean DEFAULT true, int2 smallint DEFAULT -1, int4 integer DEFAULT 42,
  int8 bigint DEFAULT 9000000000, float4 real DEFAULT 1.5, float8 float8 DEFAULT -2.5, numeric_10_2 numeric(10, 2) DEFAULT 1.5,
  numeric_free numeric DEFAULT 1.50, money money DEFAULT 1.5, text text DEFAULT 'it''s', empty text DEFAULT '',
  varchar varchar(9) DEFAULT 'a::b', char char(3) DEFAULT 'a', null_text varchar(9) DEFAULT NULL, bit1 bit(1) DEFAULT '1',
  bit3 bit(3) DEFAULT B'101', bytea bytea DEFAULT '\x01', json json DEFAULT '{}', jsonb jsonb DEFAULT '{"a": 1}',
  xml xml DEFAULT '<a/>', uuid uuid DEFAULT 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', enum mood DEFAULT 'ok',
  inet inet DEFAULT '192.0.2.1', hstore hstore DEFAULT 'a=>1', int4_array integer[] DEFAULT '{1}', positive positive DEFAULT 3,
  date date DEFAULT '2024-02-29', time time DEFAULT '12:34:56', timestamp timestamp DEFAULT '2024-02-29 12:34:56',
  timestamptz timestamptz DEFAULT '2024-02-29 12:34:56Z', interval interval DEFAULT '1 hour',
  sum integer DEFAULT 1 + 2, upper text DEFAULT upper('a'), required integer NOT NULL DEFAULT 7);

-- The rows give these columns fixed values.
CREATE TABLE computed_defaults (
  id bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, serial bigserial, uuid uuid NOT NULL DEFAULT gen_random_uuid(),
  timestamptz timestamptz NOT NULL DEFAULT now(), timestamp timestamp DEFAULT CURRENT_TIMESTAMP, date date DEFAULT CURRENT_DATE,
  float8 float8 DEFAULT random(), numeric numeric(5, 2) DEFAULT random(), text text DEFAULT CURRENT_USER,
  doubled bigint GENERATED ALWAYS AS (id * 2) STORED);

-- The old row of a delete lacks these columns, although the schema requires them.
CREATE TABLE required (
  id integer PRIMARY KEY, boolean boolean NOT NULL, int2 smallint NOT NULL, int8 bigint NOT NULL, float4 real NOT NULL,
  float8 float8 NOT NULL, numeric_10_2 numeric(10, 2) NOT NULL, numeric_free numeric NOT NULL, money money NOT NULL,
  text text NOT NULL, bytea bytea NOT NULL, bit1 bit(1) NOT NULL, bit10 bit(10) NOT NULL, jsonb jsonb NOT NULL, uuid uuid NOT NULL,
  enum mood NOT NULL, inet inet NOT NULL, hstore hstore NOT NULL, int4range int4range NOT NULL, int4_array integer[] NOT NULL,
  date date NOT NULL, time time NOT NULL, timetz timetz NOT NULL, timestamp timestamp NOT NULL, timestamptz timestamptz NOT NULL,
  interval interval NOT NULL, point point NOT NULL, with_default integer NOT NULL DEFAULT 7);

-- Keys must be equal byte for byte, because their hash chooses the partition.
CREATE TABLE typed_key (
  uuid uuid, text text, numeric_10_2 numeric(10, 2), numeric_free numeric, float8 float8, date date, timestamp timestamp,
  timestamptz timestamptz, bytea bytea, enum mood, boolean boolean, char char(3),
  PRIMARY KEY (uuid, text, numeric_10_2, numeric_free, float8, date, timestamp, timestamptz, bytea, enum, boolean, char));

CREATE PROCEDURE insert_typed_rows(n integer) LANGUAGE sql AS $$
  INSERT INTO defaults (id) VALUES (n);
  INSERT INTO defaults SELECT * FROM jsonb_populate_record(NULL::defaults, jsonb_build_object('id', n + 1, 'required', 0));
  INSERT INTO computed_defaults VALUES (n, n, 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '2024-02-29 12:00Z', NULL, NULL, NULL, NULL, NULL);
  INSERT INTO required VALUES (n, true, 1, 1, 1, 1, 1, 1, 1, 'a', 'a', '1', '1000000001', '1', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11',
    'ok', '192.0.2.1', 'a=>1', '[1,2)', '{1}', '2024-02-29', '12:00', '12:00Z', '2024-02-29', '2024-02-29 00:00Z', '1 day', '(1,2)', 1);
  INSERT INTO typed_key VALUES ('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', U&'"é\+01F600/\0001', n, 1.50, 1e10, '2024-02-29',
    '2024-02-29 12:00', '2024-02-29 12:00:00.5Z', '\xfbff', 'ok', true, 'a');
$$;

CALL insert_samples('snapshot');
CALL insert_typed_rows(1);
