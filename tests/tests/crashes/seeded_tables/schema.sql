-- Triggers write every change to the journal, which is therefore a record of the committed changes that does not depend
-- on logical decoding. Row locks make the journal's order the commit order of each key.
CREATE TABLE journal (position bigserial, table_name text, operation text, old_row jsonb, new_row jsonb);
CREATE SEQUENCE versions;

CREATE FUNCTION record_change() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO journal (table_name, operation, old_row, new_row) VALUES (TG_ARGV[0], TG_OP, to_jsonb(OLD) - 'body', to_jsonb(NEW));
  RETURN NULL;
END $$;

CREATE TABLE plain (id integer PRIMARY KEY, region text NOT NULL, version bigint DEFAULT nextval('versions'), amount integer, body text);
ALTER TABLE plain ALTER body SET STORAGE EXTERNAL;
CREATE TABLE whole (LIKE plain INCLUDING ALL);
ALTER TABLE whole REPLICA IDENTITY FULL;
CREATE TABLE parted (LIKE plain INCLUDING DEFAULTS INCLUDING STORAGE, PRIMARY KEY (region, id)) PARTITION BY LIST (region);
CREATE TABLE parted_eu PARTITION OF parted FOR VALUES IN ('eu');
CREATE TABLE parted_us PARTITION OF parted FOR VALUES IN ('us');
-- Both join table.include.list later. Only the first is in the publication from the start.
CREATE TABLE unlisted (LIKE plain INCLUDING ALL);
CREATE TABLE unpublished (LIKE plain INCLUDING ALL);
CREATE PUBLICATION pillion_tables FOR TABLE plain, whole, parted, unlisted WITH (publish_via_partition_root);

DO $$
DECLARE
  name text;
BEGIN
  FOREACH name IN ARRAY '{plain,whole,parted,unlisted,unpublished}'::text[] LOOP
    EXECUTE format('CREATE TRIGGER rows AFTER INSERT OR UPDATE OR DELETE ON %1$I FOR EACH ROW EXECUTE FUNCTION record_change(%1$L)', name);
    EXECUTE format('CREATE TRIGGER truncates AFTER TRUNCATE ON %1$I EXECUTE FUNCTION record_change(%1$L)', name);
    EXECUTE format($insert$
      INSERT INTO %I (id, region, amount, body)
      SELECT id, ('{eu,us}'::text[])[id %% 2 + 1], id, repeat(md5(id::text), CASE WHEN id %% 3 = 0 THEN 70 ELSE 1 END)
      FROM generate_series(0, 299) AS id WHERE id %% 5 > 0 $insert$, name);
  END LOOP;
END $$;
