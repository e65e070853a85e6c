//! Gives the objects that an administrator has set up to the service, which can then migrate, dump and restore them.
//!
//! These steps change nothing if the service's own login has run the setup.

use super::notes::notes_table;
use super::schemas::is_managed_schema;
use super::step::{Object, Step};
use super::{original_xmin, own_schema, sending};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{do_block, identifier, literal, text_array};
use crate::postgres::{Control, ControlError, PostgresUrl, TableName};

const DATABASE_OWNER: &str = "(SELECT datdba FROM pg_database WHERE datname = current_database())";

/// The step for tables that only pillion creates, and their functions. The default `owner` is the database's.
pub(crate) fn of_tables(tables: Vec<TableName>, functions: &[String], owner: Option<&str>) -> Step {
    let schemas = tables.iter().map(|table| table.schema.clone()).filter(|schema| is_managed_schema(schema));
    let objects = format!(
        "SELECT 1, 'SCHEMA ' || oid::regnamespace, nspowner, NULL::oid FROM pg_namespace WHERE nspname = ANY ({})
    UNION ALL SELECT 2, 'TABLE ' || oid::regclass, relowner, relnamespace FROM pg_class WHERE oid IN ({})
    UNION ALL SELECT 3, 'FUNCTION ' || oid::regprocedure, proowner, pronamespace FROM pg_proc WHERE oid IN ({})",
        text_array(schemas.take(1)),
        oids("to_regclass", tables.iter().map(TableName::quoted)),
        oids("to_regproc", functions.iter().cloned())
    );
    let sql = [transfer(&objects, owner), read_access(&tables)];
    Step::new(Object::Ownership(tables), sql)
}

/// The step for the table of notes and the functions for sending.
pub(super) fn of_own_schema(config: &ConnectorConfig, owner: Option<&str>) -> Step {
    of_tables(vec![notes_table(config)], &Vec::from_iter(config.tables.iter().flat_map(sending::names)), owner)
}

/// The step for an outbox. One that a service's migration may have created keeps its owner.
pub(super) fn of_outbox(table: &TableName, owner: Option<&str>) -> Step {
    match is_managed_schema(&table.schema) {
        true => of_tables(vec![table.clone()], original_xmin::function(table).as_slice(), owner),
        false => Step::new(Object::Ownership(Vec::new()), [read_access(std::slice::from_ref(table))]),
    }
}

/// The statement for a publication that has no table yet. Pruning cannot tell a later change of its owner from any other
/// change of a publication, and would keep all earlier rows until an operator had checked them.
pub(super) fn of_publication(name: &str, owner: Option<&str>) -> String {
    let unused = format!(
        "SELECT 1, {}::text, pubowner, NULL::oid FROM pg_publication p WHERE pubname = {} AND NOT puballtables
      AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = p.tableoid AND refobjid = p.oid)
      AND has_database_privilege(new_owner, current_database(), 'CREATE')",
        literal(&format!("PUBLICATION {}", identifier(name))),
        literal(name)
    );
    transfer(&unused, owner)
}

/// The first object of these steps that the database's owner cannot restore with its present owner.
///
/// # Errors
/// When the database cannot be queried.
pub async fn foreign_object(url: &PostgresUrl, steps: &[Step]) -> Result<Option<String>, ControlError> {
    let (mut tables, mut publications) = (Vec::new(), Vec::new());
    for step in steps {
        match &step.object {
            Object::Ownership(owned) => tables.extend(owned.iter().map(TableName::quoted)),
            Object::Publication(name) => publications.push(name.clone()),
            _ => {}
        }
    }
    let query = format!(
        "SELECT name FROM (
            SELECT 'table ' || oid::regclass, relowner FROM pg_class WHERE oid IN ({})
            UNION ALL SELECT 'publication ' || pubname, pubowner FROM pg_publication WHERE pubname = ANY ({})
            UNION ALL SELECT 'large object ' || objoid, lomowner FROM {}
        ) objects (name, holder) WHERE NOT pg_has_role({DATABASE_OWNER}, holder, 'MEMBER') LIMIT 1",
        oids("to_regclass", tables.into_iter()),
        text_array(publications),
        own_schema::large_objects()
    );
    let row = Control::connect(url).await?.client().query_opt(&query, &[]).await?;
    Ok(row.map(|row| row.try_get(0)).transpose()?)
}

/// `objects` returns the order, the name, the owner and the schema of each object. Unless an owner is named, an object
/// changes hands only if its owner inherits the privileges of the database's owner, so no role loses a privilege.
fn transfer(objects: &str, owner: Option<&str>) -> String {
    let (new_owner, condition) = match owner {
        Some(role) => (format!("{}::regrole", literal(&identifier(role))), "holder <> new_owner"),
        None => (
            DATABASE_OWNER.to_owned(),
            "pg_has_role(holder, new_owner, 'USAGE') AND NOT pg_has_role(new_owner, holder, 'MEMBER')",
        ),
    };
    let body = format!(
        "DECLARE
  new_owner CONSTANT oid := {new_owner};
  it record;
BEGIN
  FOR it IN SELECT name, schema FROM ({objects}) objects (place, name, holder, schema)
    WHERE pg_has_role(holder, 'USAGE') AND {condition} ORDER BY place
  LOOP
    CONTINUE WHEN NOT has_schema_privilege(new_owner, it.schema, 'CREATE');
    BEGIN
      EXECUTE format('ALTER %s OWNER TO %s', it.name, new_owner::regrole);
    EXCEPTION WHEN insufficient_privilege THEN NULL;
    END;
  END LOOP;
END"
    );
    format!("-- Only the owner of an object can migrate it, and restore its dump.\n{}", do_block(&body))
}

/// The statement that lets the database's owner read the tables, with their partitions and sequences.
fn read_access(tables: &[TableName]) -> String {
    let tables = oids("to_regclass", tables.iter().map(TableName::quoted));
    let body = format!(
        "DECLARE
  database_owner CONSTANT oid := {DATABASE_OWNER};
  it record;
BEGIN
  FOR it IN SELECT c.oid::regclass AS name, relnamespace::regnamespace AS schema FROM pg_class c
    LEFT JOIN pg_depend d ON relkind = 'S' AND classid = c.tableoid AND objid = c.oid AND refclassid = c.tableoid
    WHERE relkind IN ('r', 'p', 'S') AND pg_has_role(relowner, 'USAGE')
      AND coalesce(refobjid, pg_partition_root(c.oid)::oid, c.oid) IN ({tables})
  LOOP
    IF NOT has_schema_privilege(database_owner, it.schema::oid, 'USAGE') THEN
      EXECUTE format('GRANT USAGE ON SCHEMA %s TO pg_database_owner', it.schema);
    END IF;
    IF NOT has_table_privilege(database_owner, it.name::oid, 'SELECT') THEN
      EXECUTE format('GRANT SELECT ON %s TO pg_database_owner', it.name);
    END IF;
  END LOOP;
END"
    );
    format!("-- The database's owner needs these privileges for pg_dump.\n{}", do_block(&body))
}

/// A query for the OIDs of the named objects.
fn oids(lookup: &str, names: impl Iterator<Item = String>) -> String {
    format!("SELECT {lookup}(unnest({}))", text_array(names))
}
