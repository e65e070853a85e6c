//! Creates the table of [notes](crate::progress::DatabaseNote), and moves the notes of earlier releases into it.
//!
//! Those are large objects of pillion's role. They keep a database's owner from restoring its dump, and logical
//! replication does not copy them.

use crate::config::ConnectorConfig;
use crate::postgres::quoting::{do_block, literal};
use crate::postgres::{Control, ControlError, PostgresUrl, TableName};
use crate::progress::{NOTES_TABLE, RECEIPT_PREFIX, can_use_notes};

/// The comment of the table. It has the format version, and keeps connectors from capturing the table.
const COMMENT: &str = "pillion: notes, format 1";

pub(crate) fn table() -> TableName {
    NOTES_TABLE.parse().expect("the constant is a table's name")
}

/// The rows `objoid`, `lomowner` and `description` of the large objects that are notes or receipts.
pub(crate) fn large_objects() -> String {
    format!(
        "pg_description JOIN pg_largeobject_metadata m ON m.oid = objoid WHERE classoid = 'pg_largeobject'::regclass
      AND description ~ '^(pillion: (claim v1 to|events without rows v1 in) slot [a-z0-9_]+ at [0-9]{{1,18}}$|{RECEIPT_PREFIX})'"
    )
}

/// The statements for the connectors of one database. `role` is pillion's own.
pub fn notes_statements(connectors: &[ConnectorConfig], role: Option<&str>) -> Vec<String> {
    let outboxes = Vec::from_iter(connectors.iter().filter(|config| !config.capture.is_enabled()));
    if outboxes.is_empty() {
        return Vec::new();
    }
    let tables = outboxes.iter().flat_map(|config| &config.tables).filter(|table| !table.is_pattern());
    let steps = [create(), grant(tables, role), move_large_objects()].join("\n");
    let body = format!(
        "DECLARE
  it record;
BEGIN
{steps}
EXCEPTION WHEN insufficient_privilege THEN
  RAISE WARNING '{NOTES_TABLE} was not set up, so notes remain large objects: %', SQLERRM;
END"
    );
    vec![format!("-- The notes that recoveries, restores and replays leave for later ones.\n{}", do_block(&body))]
}

/// Whether the table exists, and the connecting role can read it.
///
/// # Errors
/// When the database cannot be queried.
pub async fn has_notes(url: &PostgresUrl) -> Result<bool, ControlError> {
    can_use_notes(Control::connect(url).await?.client(), &["SELECT"]).await
}

fn create() -> String {
    format!(
        "  IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{schema}') THEN
    CREATE SCHEMA {schema};
  END IF;
  IF to_regclass('{NOTES_TABLE}') IS NULL THEN
    CREATE TABLE {NOTES_TABLE} (
      name    text   PRIMARY KEY,
      time_ms bigint NOT NULL DEFAULT 1000 * extract(epoch FROM now())
    );
    COMMENT ON TABLE {NOTES_TABLE} IS '{COMMENT}';
  END IF;",
        schema = table().schema
    )
}

fn grant<'a>(outboxes: impl Iterator<Item = &'a TableName>, role: Option<&str>) -> String {
    let outboxes = Vec::from_iter(outboxes.map(|table| literal(&table.quoted()))).join(", ");
    format!(
        "  -- A role that may delete outbox rows can replay dead letters, so it writes notes too.
  FOR it IN SELECT rolname FROM pg_roles WHERE rolname = {role} OR oid IN (
      SELECT grantee FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
      WHERE oid IN (SELECT to_regclass(unnest(ARRAY[{outboxes}]::text[]))) AND privilege_type = 'DELETE')
  LOOP
    CONTINUE WHEN has_schema_privilege(it.rolname, '{schema}', 'USAGE') AND has_table_privilege(it.rolname, '{NOTES_TABLE}', 'UPDATE');
    EXECUTE format('GRANT USAGE ON SCHEMA {schema} TO %I', it.rolname);
    EXECUTE format('GRANT SELECT, INSERT, UPDATE ON {NOTES_TABLE} TO %I', it.rolname);
  END LOOP;",
        role = role.map_or("NULL".to_owned(), literal),
        schema = table().schema,
    )
}

/// Only its owner can delete a large object. An administrator who is no superuser joins that role for the deletion.
fn move_large_objects() -> String {
    format!(
        "  -- Earlier releases stored each note as the comment of a large object.
  FOR it IN SELECT objoid, lomowner, description FROM {objects}
  LOOP
    INSERT INTO {NOTES_TABLE} AS note (name, time_ms)
    VALUES (regexp_replace(it.description, ' at [0-9]+$', ''), coalesce(substring(it.description, ' at ([0-9]+)$')::bigint, 0))
    ON CONFLICT (name) DO UPDATE SET time_ms = greatest(note.time_ms, excluded.time_ms);
    BEGIN
      IF pg_has_role(it.lomowner, 'USAGE') THEN
        PERFORM lo_unlink(it.objoid);
      ELSIF NOT EXISTS (SELECT FROM pg_auth_members JOIN pg_roles me ON me.oid = member AND me.rolname = current_user
          WHERE roleid = it.lomowner AND (grantor = member OR current_setting('server_version_num')::int < 160000)) THEN
        EXECUTE format('GRANT %s TO CURRENT_USER', it.lomowner::regrole);
        PERFORM lo_unlink(it.objoid);
        EXECUTE format('REVOKE %s FROM CURRENT_USER', it.lomowner::regrole);
      END IF;
    EXCEPTION WHEN insufficient_privilege OR invalid_grant_operation THEN NULL;
    END;
  END LOOP;",
        objects = large_objects()
    )
}
