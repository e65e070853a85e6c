-- The changes that are streamed. Both connectors read nullability and defaults from the catalog when a change arrives,
-- so the test lets them catch up at each line "-- step".

CALL insert_samples('stream');
CALL insert_typed_rows(3);
DELETE FROM required WHERE id = 1;
DELETE FROM defaults WHERE id = 1;
DELETE FROM typed_key WHERE numeric_10_2 = 1;

INSERT INTO customers VALUES (3, U&'Zo\00EB \+01F600\+01F600', '', '555-0101', 'x', 41);
UPDATE customers SET email = 'anne@example.org' WHERE id = 1;
UPDATE customers SET age = age WHERE id = 1;
UPDATE customers SET id = 4 WHERE id = 3;
DELETE FROM customers WHERE id = 2;

BEGIN;
INSERT INTO full_identity VALUES (2, 'two', NULL);
INSERT INTO customers VALUES (5, 'Eve', 'eve@example.com', NULL, NULL, 20);
SAVEPOINT undone;
INSERT INTO customers VALUES (6, 'Nobody', NULL, NULL, NULL, NULL);
ROLLBACK TO undone;
UPDATE full_identity SET note = 'second' WHERE id = 2;
UPDATE full_identity SET note = note WHERE id = 2;
UPDATE full_identity SET id = 3 WHERE id = 2;
DELETE FROM full_identity WHERE id = 1;
COMMIT;

-- The rows of a COPY share one position.
COPY customers (id, name) FROM STDIN;
7	Grace
8	Heidi
\.

UPDATE index_identity SET note = 'changed';
UPDATE index_identity SET code = 'uno';
UPDATE index_identity SET id = 2;
DELETE FROM index_identity;
UPDATE composite SET note = 'changed';
UPDATE composite SET a = 2;
DELETE FROM composite;
INSERT INTO keyless VALUES (1, 'first'), (2, NULL);
UPDATE keyless SET note = 'changed' WHERE number = 2;
DELETE FROM keyless WHERE number = 1;
INSERT INTO unique_only VALUES ('two', NULL);
UPDATE unique_only SET note = 'changed' WHERE code = 'two';
UPDATE unique_only SET code = 'dos' WHERE code = 'two';
DELETE FROM unique_only WHERE code = 'one';
UPDATE "Odd-Schema"."1 tablé$" SET "select" = 'changed';
DELETE FROM "Odd-Schema"."1 tablé$";

INSERT INTO partitioned VALUES (3, 'us', 'third');
UPDATE partitioned SET note = 'changed' WHERE id = 2;
UPDATE partitioned SET region = 'us' WHERE id = 1;
DELETE FROM partitioned WHERE id = 3;

UPDATE toasted SET counter = 1;
UPDATE toasted SET id = 2;
DELETE FROM toasted;
UPDATE toasted_full SET counter = 1;
UPDATE toasted_full SET id = 2;
DELETE FROM toasted_full;

TRUNCATE customers, full_identity;
INSERT INTO partitioned VALUES (4, 'eu', 'fourth');
-- step
DROP TABLE partitioned_eu;
TRUNCATE partitioned_us;
INSERT INTO partitioned VALUES (5, 'us', 'fifth');
ALTER TABLE altered ADD added integer NOT NULL DEFAULT 5;
INSERT INTO altered VALUES (2, 'kept', 'dropped', 2, 'renamed', 'ok', 6);
-- step
ALTER TABLE altered DROP dropped, ALTER retyped TYPE numeric(6, 1), ALTER kept SET NOT NULL;
ALTER TABLE altered RENAME renamed TO new_name;
UPDATE altered SET kept = 'changed' WHERE id = 1;
-- step
ALTER TYPE mood ADD VALUE 'new';
ALTER TABLE altered ALTER id TYPE bigint, REPLICA IDENTITY FULL;
UPDATE altered SET state = 'new' WHERE id = 2;
