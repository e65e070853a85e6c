//! Finds the roles that could send an event as a logical message, past the grants of the outbox.

use crate::catalog::Catalog;
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError};

/// A warning with its fix, if roles that may not insert into the outbox can send such messages.
pub(crate) async fn exposure(client: &Client, catalog: &Catalog, prefix: &str) -> Result<Option<String>, ControlError> {
    let query = "select coalesce(string_agg(rolname, ', '), '') from (
        select r.rolname from pg_roles r where r.rolcanlogin and not r.rolreplication and r.rolname <> current_user
          and has_database_privilege(r.oid, current_database(), 'CONNECT')
          and exists (select from pg_proc p where p.proname = 'pg_logical_emit_message'
                      and has_function_privilege(r.oid, p.oid, 'EXECUTE'))
          and not exists (select from unnest($1::oid[]) t where has_table_privilege(r.oid, t, 'INSERT'))
        order by 1 limit 10) roles";
    let tables = array(catalog.tables.iter().map(|table| table.root().oid));
    let roles: String = client.query_one(query, &[&tables]).await?.try_get(0)?;
    if roles.is_empty() {
        return Ok(None);
    }
    let functions =
        "select string_agg(oid::regprocedure::text, ', ') from pg_proc where proname = 'pg_logical_emit_message'";
    let functions: String = client.query_one(functions, &[]).await?.try_get(0)?;
    Ok(Some(format!(
        "messages with the prefix {prefix} are published as events, and roles that may not insert into the outbox may call pg_logical_emit_message: {roles}. Set message.prefix=none, or run `REVOKE EXECUTE ON FUNCTION {functions} FROM PUBLIC` and grant it to the services that need it"
    )))
}
