//! The privileges that `pillion setup` grants in addition to those of the `init` commands.

use crate::catalog::Source;
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::postgres::{CREATE_REPLICA_SET_TABLE, Control, ControlError, PostgresUrl, REPLICA_SET_TABLE};
use crate::setup::{LOCK, Setup, init_statements, sending};

/// Creates pillion's role unless a connector's setup has, and lets it connect and use a replica set's table.
pub fn of_pillion(role: &str, is_arbiter: bool) -> Vec<String> {
    let nothing = Source { slot: String::new(), publication: String::new(), tables: Vec::new() };
    let mut sql = init_statements(&nothing, &Setup { role: Some(role.to_owned()), partitions: None, is_polled: true });
    let grant = format!("format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), {})", literal(role));
    sql.push(do_block(&format!("BEGIN\n  EXECUTE {grant};\nEND")));
    if is_arbiter {
        sql.push(format!("{CREATE_REPLICA_SET_TABLE};"));
        sql.push(format!("GRANT SELECT, INSERT, UPDATE ON public.{REPLICA_SET_TABLE} TO {};", identifier(role)));
    }
    sql
}

/// Lets a service send events, and schedule, move and cancel them. ORMs need `SELECT` for `INSERT … RETURNING`.
pub fn of_service(config: &ConnectorConfig, role: &str) -> Vec<String> {
    let outboxes = config.tables.iter().filter(|table| !config.capture.is_enabled() && !table.is_pattern());
    let timers = config.schedule.table.iter().map(|table| (table, "SELECT, INSERT, UPDATE, DELETE"));
    let functions = outboxes.clone().filter_map(|outbox| sending::grant(outbox, role));
    let grants = outboxes.map(|table| (table, "SELECT, INSERT")).chain(timers).map(|(table, privileges)| {
        let (schema, table, role) = (identifier(&table.schema), table.quoted(), identifier(role));
        format!("GRANT USAGE ON SCHEMA {schema} TO {role};\nGRANT {privileges} ON {table} TO {role};")
    });
    grants.chain(functions).collect()
}

/// Whether the role exists.
///
/// # Errors
/// When the database cannot be queried.
pub async fn has_role(url: &PostgresUrl, role: &str) -> Result<bool, ControlError> {
    let control = Control::connect(url).await?;
    Ok(!control.client().query("SELECT FROM pg_roles WHERE rolname = $1", &[&role]).await?.is_empty())
}

/// Runs the statements in one transaction.
///
/// # Errors
/// When the database cannot be reached or refuses one.
pub async fn apply(url: &PostgresUrl, statements: &[String]) -> Result<(), ControlError> {
    let sql = format!("SELECT pg_advisory_xact_lock({LOCK});\n{}", statements.join("\n"));
    Ok(Control::connect(url).await?.client().batch_execute(&sql).await?)
}
