//! Finds a login under which a service's code would run with more rights than the service has.

use crate::postgres::quoting::literal;
use crate::postgres::{Control, ControlError, EXCEEDS_OWNER, PostgresUrl, TableName, ask};

/// A warning with its fix, if the login of `url` has rights that the owner of the database or of a table lacks.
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
    let rows = ask(Control::connect(url).await?.client(), &query).await?;
    Ok(rows.first().and_then(|row| row.get(0)).map(|owner| {
        format!(
            "triggers and functions of role {owner} would run as role {}, which has more rights. Use the login of {owner} \
             in this database's URL, and set postgres.replication.url to a login that only replicates. docs/postgres.md \
             has the steps",
            url.user()
        )
    }))
}
