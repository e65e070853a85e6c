//! Lets a database's owner dump and restore its database after an administrator has added pillion's objects to it.
//!
//! A dump needs SELECT on every table and sequence. Its restore needs ownership, because it assigns each object's owner.

use std::collections::BTreeSet;

use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::profile::ALTER_TABLE;
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::postgres::{Control, ControlError, PostgresUrl, REPLICA_SET_TABLE, TableName};
use crate::setup::service::{empty_publication, is_managed_schema};
use crate::setup::{LOCK, notes, sending};
use crate::subscription::{SubscriptionConfig, function_names, table_names};

const DATABASE_OWNER: &str = "(SELECT datdba FROM pg_database WHERE datname = current_database())";

/// The objects that pillion has set up in one database.
#[derive(Debug, Default)]
pub struct Objects {
    /// The tables that only pillion creates.
    own_tables: Vec<TableName>,
    /// The outboxes that a service's migration may have created. They keep their owner.
    other_tables: Vec<TableName>,
    functions: Vec<String>,
    publications: Vec<String>,
}

impl Objects {
    /// The objects of these parts. `is_arbiter` adds the table of a replica set.
    pub fn of(connectors: &[ConnectorConfig], subscriptions: &[SubscriptionConfig], is_arbiter: bool) -> Self {
        let mut objects = Self::default();
        for config in connectors {
            for table in config.tables.iter().filter(|table| !config.capture.is_enabled() && !table.is_pattern()) {
                let list =
                    if is_managed_schema(&table.schema) { &mut objects.own_tables } else { &mut objects.other_tables };
                list.push(table.clone());
                objects.functions.extend(sending::names(table));
            }
            objects.own_tables.extend(config.schedule.table.clone());
            objects.publications.push(config.publication.clone());
        }
        for config in subscriptions {
            objects.own_tables.extend(table_names(&config.table));
            objects.functions.extend(function_names(&config.table));
        }
        if is_arbiter {
            objects.own_tables.push(TableName { schema: "public".to_owned(), name: REPLICA_SET_TABLE.to_owned() });
        }
        objects
    }

    /// Adds the table of notes.
    #[must_use]
    pub fn with_notes(mut self) -> Self {
        self.own_tables.push(notes::table());
        self
    }

    /// The statements that give the objects to the database's owner where that is possible, and let it read the others.
    pub fn statements(&self) -> Vec<String> {
        let mut sql = Vec::new();
        let schemas = BTreeSet::from_iter(self.own_tables.iter().map(|table| table.schema.as_str()));
        for name in schemas.into_iter().filter(|schema| is_managed_schema(schema)) {
            let schema = format!("SELECT nspname, nspowner FROM pg_namespace WHERE nspname = {}", literal(name));
            sql.push(transfer("SCHEMA", &schema));
        }
        let tables = format!(
            "SELECT oid::regclass, relowner FROM pg_class WHERE oid IN ({})
      AND has_schema_privilege({DATABASE_OWNER}, relnamespace, 'CREATE')",
            oids("to_regclass", self.own_tables.iter().map(TableName::quoted))
        );
        let functions = format!(
            "SELECT oid::regprocedure, proowner FROM pg_proc WHERE oid IN ({})
      AND has_schema_privilege({DATABASE_OWNER}, pronamespace, 'CREATE')",
            oids("to_regproc", self.functions.iter().cloned())
        );
        sql.extend([transfer("TABLE", &tables), transfer("FUNCTION", &functions), self.read_access()]);
        sql
    }

    /// The statement that lets the database's owner read the tables, with their partitions and sequences.
    pub fn read_access(&self) -> String {
        let tables = oids("to_regclass", self.own_tables.iter().chain(&self.other_tables).map(TableName::quoted));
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

    /// Runs the statements, and returns the objects that the database's owner cannot restore with their present owner.
    ///
    /// # Errors
    /// When the database cannot be reached or refuses a statement.
    pub async fn apply(&self, url: &PostgresUrl) -> Result<Vec<String>, ControlError> {
        let control = Control::connect(url).await?;
        // Each table is locked in a transaction of its own, so that no handler can deadlock with the setup.
        let single = self.own_tables.iter().map(|table| Self { own_tables: vec![table.clone()], ..Self::default() });
        for statements in single.map(|it| it.statements()).chain([self.statements()]) {
            let sql = format!("SELECT pg_advisory_xact_lock({LOCK}); {ALTER_TABLE}\n{}", statements.join("\n"));
            control.client().batch_execute(&sql).await?;
        }
        let query = format!(
            "SELECT name FROM (
                SELECT 'table ' || oid::regclass, relowner FROM pg_class WHERE oid IN ({})
                UNION ALL SELECT 'publication ' || pubname, pubowner FROM pg_publication WHERE pubname = ANY ({})
                UNION ALL SELECT 'large object ' || objoid, lomowner FROM {}
            ) objects (name, holder) WHERE NOT pg_has_role({DATABASE_OWNER}, holder, 'MEMBER')",
            oids("to_regclass", self.own_tables.iter().map(TableName::quoted)),
            text_array(self.publications.iter().cloned()),
            notes::large_objects()
        );
        control.client().query(&query, &[]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
    }
}

/// The statements that create a connector's publication for the database's owner. They must precede the slot.
///
/// A publication that has been used keeps its owner. Pruning cannot tell a new owner from any other change of a
/// publication, and would keep all earlier rows until an operator had checked them.
pub fn publication_statements(config: &ConnectorConfig) -> Vec<String> {
    if config.source_options.mode == SourceMode::Polling || config.debezium.is_some() {
        return Vec::new();
    }
    let unused = format!(
        "SELECT {}, pubowner FROM pg_publication p WHERE pubname = {} AND NOT puballtables
      AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = p.tableoid AND refobjid = p.oid)
      AND has_database_privilege({DATABASE_OWNER}, current_database(), 'CREATE')",
        literal(&identifier(&config.publication)),
        literal(&config.publication)
    );
    vec![empty_publication(config), transfer("PUBLICATION", &unused)]
}

/// `query` returns the name and the owner of each object. An object changes hands only if its owner inherits the
/// privileges of the database's owner, so no role loses a privilege.
fn transfer(kind: &str, query: &str) -> String {
    let body = format!(
        "DECLARE
  database_owner CONSTANT oid := {DATABASE_OWNER};
  it text;
BEGIN
  FOR it IN SELECT name FROM ({query}) objects (name, holder)
    WHERE pg_has_role(holder, 'USAGE') AND pg_has_role(holder, database_owner, 'USAGE')
      AND NOT pg_has_role(database_owner, holder, 'MEMBER')
  LOOP
    BEGIN
      EXECUTE format('ALTER {kind} %s OWNER TO %s', it, database_owner::regrole);
    EXCEPTION WHEN insufficient_privilege OR lock_not_available THEN NULL;
    END;
  END LOOP;
END"
    );
    format!(
        "-- The database's owner can restore a dump only if it owns each {}.\n{}",
        kind.to_lowercase(),
        do_block(&body)
    )
}

/// A query for the OIDs of the named objects.
fn oids(lookup: &str, names: impl Iterator<Item = String>) -> String {
    format!("SELECT {lookup}(unnest({}))", text_array(names))
}

fn text_array(texts: impl Iterator<Item = String>) -> String {
    format!("ARRAY[{}]::text[]", Vec::from_iter(texts.map(|text| literal(&text))).join(", "))
}
