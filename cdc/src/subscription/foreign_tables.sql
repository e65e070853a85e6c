-- A table that the installed revision lacks belongs to someone else, unless it has pillion's comment. The installed
-- tables need no comment, because some schema dumps omit comments, and some also omit the functions with the revision.
DO $pillion$
DECLARE
    installed CONSTANT integer := {installed_revision};
    foreign_table CONSTANT text := (
        SELECT min(name) FROM (VALUES {revisions_of_tables}) tables (name, revision)
        WHERE revision > installed AND to_regclass(name) IS NOT NULL AND obj_description(to_regclass(name), 'pg_class') IS DISTINCT FROM {comment});
BEGIN
    IF foreign_table IS NOT NULL AND (installed > 0 OR to_regclass('{table_owner}') IS NULL) THEN
        RAISE duplicate_table USING MESSAGE = format('pillion needs the name %s, but a table that it has not created has that name. Rename that table', foreign_table);
    END IF;
END $pillion$;
