//! The objects that pillion keeps beside an outbox: the table of [notes](super::notes), and the functions
//! for sending. The table's comment has their revision.

use thiserror::Error;

use super::migration::{self, Migration};
use super::notes::{RECEIPT_PREFIX, can_use_notes, notes_table, shared_notes_table};
use super::schemas::is_managed_schema;
use super::step::{Object, Step, apply_on};
use super::{ownership, sending, statements};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{do_block, literal};
use crate::postgres::{Control, ControlError, TableName};

/// Raise it with each change of the table or the functions, so that a start migrates them.
const REVISION: u32 = 1;
/// The table's comment is this text and the revision. It also keeps connectors from capturing the table.
const COMMENT: &str = "pillion: notes, format ";

/// Completes the advice to run a setup command.
pub(crate) const WITH_OWNERS_LOGIN: &str = "with the login of the tables' owner or an administrator in this service's \
    database URL. In a database that services share, the setup also needs --owner with the service's role";

/// The reason why a connector cannot use these objects.
#[derive(Debug, Error)]
pub(crate) enum MigrationError {
    #[error(transparent)]
    Postgres(#[from] ControlError),
    #[error("{0}")]
    Refused(String),
}

/// The step that installs the newest revision. `role` is a login of pillion's that does not own the outbox.
pub(super) fn step(config: &ConnectorConfig, role: Option<&str>) -> Step {
    let notes = notes_table(config);
    let outboxes = Vec::from_iter(config.tables.iter().filter(|table| !table.is_pattern()));
    let first = Migration { revision: 1, creates: vec![notes.quoted()], sql: create_notes(config, &notes) };
    let upkeep = format!(
        "DECLARE\n  it record;\nBEGIN\n{}\n{}\nEND",
        grant(&notes, &outboxes, role),
        move_large_objects(&notes)
    );
    let mut sql = vec![
        statements::create_schema(&notes.schema),
        format!(
            "-- The notes that recoveries, restores and replays leave for later ones.\n{}",
            migration::statement(&installed_revision(&notes), REVISION, &[first])
        ),
        do_block(&upkeep),
    ];
    sql.extend(outboxes.into_iter().filter_map(sending::create));
    Step::new(Object::OwnSchema(notes.schema), sql)
}

/// Brings the objects beside an outbox of pillion's own schema to the newest revision. An outbox in any other schema needs
/// none of them to be published.
pub(crate) async fn migrate(control: &Control, config: &ConnectorConfig) -> Result<(), MigrationError> {
    let outboxes = Vec::from_iter(config.tables.iter().filter(|table| is_managed_schema(&table.schema)));
    let Some(outbox) = outboxes.first().filter(|_| !config.capture.is_enabled() && control.is_writable()) else {
        return Ok(());
    };
    let notes = notes_table(config);
    let query = format!(
        "SELECT {}, pg_has_role(relowner, 'USAGE') FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
         WHERE nspname = $1 AND relname = $2",
        installed_revision(&notes)
    );
    let Some(row) =
        control.client().query_opt(&query, &[&outbox.schema, &outbox.name]).await.map_err(ControlError::from)?
    else {
        return Ok(());
    };
    let (installed, is_owned): (i32, bool) = (row.get(0), row.get(1));
    let schema = &notes.schema;
    if installed.unsigned_abs() > REVISION {
        let reason = format!("a newer version of pillion has set up schema {schema}; use that version");
        return Err(MigrationError::Refused(reason));
    }
    if installed.unsigned_abs() == REVISION && sending::are_installed(control, &outboxes).await? {
        return Ok(());
    }
    if is_owned && install(control, config).await? {
        tracing::info!(schema, revision = REVISION, "pillion's SQL was migrated");
        return Ok(());
    }
    Err(MigrationError::Refused(format!(
        "schema {schema} has the SQL of an earlier release, and role {} may not update it. {}",
        config.postgres.user(),
        setup_advice(config)
    )))
}

/// Whether the login may create the table of notes, or owns it.
pub(super) async fn can_install(control: &Control, config: &ConnectorConfig) -> Result<bool, ControlError> {
    let notes = notes_table(config);
    let query = "SELECT coalesce((SELECT has_schema_privilege(s.oid, 'USAGE')
            AND coalesce(pg_has_role(relowner, 'USAGE'), has_schema_privilege(s.oid, 'CREATE'))
        FROM pg_namespace s LEFT JOIN pg_class ON relnamespace = s.oid AND relname = $2 WHERE nspname = $1),
        has_database_privilege(current_database(), 'CREATE'))";
    Ok(control.client().query_one(query, &[&notes.schema, &notes.name]).await?.try_get(0)?)
}

/// Creates the table of notes if it is missing, and returns whether the login can write to it.
pub(crate) async fn prepare_notes(control: &Control, config: &ConnectorConfig) -> Result<bool, ControlError> {
    let notes = notes_table(config);
    let is_usable = || can_use_notes(control.client(), &notes, &["SELECT", "INSERT", "UPDATE"]);
    Ok(is_usable().await? || install(control, config).await? && is_usable().await?)
}

/// The sentence that names the command which installs the objects.
pub fn setup_advice(config: &ConnectorConfig) -> String {
    let command = match &config.deployment.connector_name {
        Some(name) => format!("pillion setup {name} --apply"),
        None => "pillion outbox init --apply".to_owned(),
    };
    format!("Run `{command}` {WITH_OWNERS_LOGIN}")
}

/// Returns false if the login lacks a privilege.
async fn install(control: &Control, config: &ConnectorConfig) -> Result<bool, ControlError> {
    let steps = [step(config, None), ownership::of_own_schema(config, None)];
    match apply_on(control, &steps).await.map_err(ControlError::from) {
        Err(error) if error.is_denied() => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// A table without its comment, as from some dumps, counts as revision 1.
fn installed_revision(notes: &TableName) -> String {
    format!(
        "coalesce((SELECT coalesce(substring(obj_description(t.oid, 'pg_class') FROM '^{COMMENT}([0-9]+)')::int, 1)
        FROM pg_class t JOIN pg_namespace s ON s.oid = t.relnamespace WHERE s.nspname = {} AND t.relname = {}), 0)",
        literal(&notes.schema),
        literal(&notes.name)
    )
}

fn create_notes(config: &ConnectorConfig, notes: &TableName) -> String {
    let (table, shared) = (notes.quoted(), shared_notes_table());
    let mut sql = format!(
        "CREATE TABLE IF NOT EXISTS {table} (
    name    text   PRIMARY KEY,
    time_ms bigint NOT NULL DEFAULT 1000 * extract(epoch FROM now())
);
COMMENT ON TABLE {table} IS '{COMMENT}1';"
    );
    if *notes != shared {
        // A query can run the code of a table's owner, so another service's table is not read.
        sql += &format!(
            "
-- Release 0.5.0 kept the notes of all services of a database in one table.
IF EXISTS (SELECT FROM pg_class t JOIN pg_namespace s ON s.oid = relnamespace, pg_database d
    WHERE nspname = '{}' AND relname = '{}' AND datname = current_database() AND pg_has_role(relowner, datdba, 'MEMBER')
      AND has_schema_privilege(s.oid, 'USAGE') AND has_table_privilege(t.oid, 'SELECT'))
THEN
    INSERT INTO {table} SELECT name, time_ms FROM {shared}
    WHERE starts_with(name, '{RECEIPT_PREFIX}') OR split_part(name, ' ', -1) = {} ON CONFLICT DO NOTHING;
END IF;",
            shared.schema,
            shared.name,
            literal(&config.slot)
        );
    }
    sql
}

fn grant(notes: &TableName, outboxes: &[&TableName], role: Option<&str>) -> String {
    let outboxes = Vec::from_iter(outboxes.iter().map(|table| literal(&table.quoted()))).join(", ");
    format!(
        "  -- A role that may delete outbox rows can replay dead letters, so it writes notes too.
  FOR it IN SELECT rolname FROM pg_roles WHERE rolname = {role} OR oid IN (
      SELECT grantee FROM pg_class, aclexplode(coalesce(relacl, acldefault('r', relowner)))
      WHERE oid IN (SELECT to_regclass(unnest(ARRAY[{outboxes}]::text[]))) AND privilege_type = 'DELETE')
  LOOP
    CONTINUE WHEN has_schema_privilege(it.rolname, '{schema}', 'USAGE') AND has_table_privilege(it.rolname, '{notes}', 'UPDATE');
    EXECUTE format('GRANT USAGE ON SCHEMA {schema} TO %I', it.rolname);
    EXECUTE format('GRANT SELECT, INSERT, UPDATE ON {notes} TO %I', it.rolname);
  END LOOP;",
        role = role.map_or("NULL".to_owned(), literal),
        schema = notes.schema,
    )
}

/// The rows `objoid`, `lomowner` and `description` of the large objects that are notes or receipts.
pub(super) fn large_objects() -> String {
    format!(
        "pg_description JOIN pg_largeobject_metadata m ON m.oid = objoid WHERE classoid = 'pg_largeobject'::regclass
      AND description ~ '^(pillion: (claim v1 to|events without rows v1 in) slot [a-z0-9_]+ at [0-9]{{1,18}}$|{RECEIPT_PREFIX})'"
    )
}

/// Only its owner can delete a large object. An administrator who is no superuser joins that role for the deletion.
fn move_large_objects(notes: &TableName) -> String {
    format!(
        "  -- Earlier releases stored each note as the comment of a large object.
  FOR it IN SELECT objoid, lomowner, description FROM {objects}
  LOOP
    INSERT INTO {notes} AS note (name, time_ms)
    VALUES (regexp_replace(it.description, ' at [0-9]+$', ''), coalesce(substring(it.description, ' at ([0-9]+)$')::bigint, 0))
    ON CONFLICT (name) DO UPDATE SET time_ms = greatest(note.time_ms, excluded.time_ms);
    -- Another service of the database may still need the object.
    CONTINUE WHEN {is_of_one_service};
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
        objects = large_objects(),
        is_of_one_service = *notes != shared_notes_table(),
    )
}
