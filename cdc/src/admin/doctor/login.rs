//! Finds a login under which a service's code would run with more rights than the service has.

use crate::postgres::quoting::literal;
use crate::postgres::{Control, ControlError, EXCEEDS_OWNER, PostgresUrl, TableName, ask};

/// A warning with its fix, if the login of `url` has rights that the owner of the database or of a table lacks, or
/// if its replication login has more than it needs.
///
/// # Errors
/// When the database cannot be queried.
pub async fn excess_rights(url: &PostgresUrl, tables: &[TableName]) -> Result<Option<String>, ControlError> {
    let names = Vec::from_iter(tables.iter().map(|table| literal(&table.to_string()))).join(", ");
    let query = format!(
        "SELECT pg_get_userbyid(owner) FROM (
            SELECT datdba FROM pg_database WHERE datname = current_database()
            UNION ALL SELECT relowner FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
            WHERE nspname || '.' || relname = ANY (ARRAY[{names}]::text[])
        ) owners (owner) WHERE {EXCEEDS_OWNER} LIMIT 1"
    );
    let control = Control::connect(url).await?;
    if let Some(owner) = ask(control.client(), &query).await?.first().and_then(|row| row.get(0)) {
        return Ok(Some(format!(
            "triggers and functions of role {owner} would run as role {}, which has more rights. Use the login of {owner} \
             in this database's URL, and set postgres.replication.url to a login that only replicates. docs/postgres.md \
             has the steps",
            url.user()
        )));
    }
    let Some(role) = url.replication_user() else { return Ok(None) };
    let query = format!(
        "SELECT 1 FROM pg_roles r WHERE rolname = {} AND (rolsuper OR rolcreaterole OR EXISTS (
            SELECT FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
            WHERE datname = current_database() AND refclassid = 'pg_authid'::regclass AND refobjid = r.oid))",
        literal(role)
    );
    Ok(ask(control.client(), &query).await?.first().map(|_| {
        format!(
            "the replication login {role} is an administrator, or has objects or grants in database {}. It needs only \
             REPLICATION and CONNECT; see docs/postgres.md#move-to-two-logins",
            url.database()
        )
    }))
}
