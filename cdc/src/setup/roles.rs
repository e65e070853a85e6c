//! The steps for pillion's logins.

use super::step::{Object, Step};
use super::{Setup, ownership, statements};
use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::postgres::{CREATE_REPLICA_SET_TABLE, Control, ControlError, PostgresUrl, REPLICA_SET_TABLE, TableName};

/// Creates the role of `setup` if it has one, and lets it and the connector's replication login connect.
pub(super) fn steps(config: &ConnectorConfig, setup: &Setup) -> Vec<Step> {
    let replication_user = config.postgres.replication_user();
    let mut steps = match &setup.role {
        Some(role) if config.source_options.mode != SourceMode::Polling && replication_user.is_none() => {
            vec![Step::new(Object::ReplicationRole(role.clone()), [statements::create_role(role)]), connect(role)]
        }
        _ => login(setup),
    };
    steps.extend(replication_user.map(connect));
    steps
}

/// Creates the role of `setup` if it has one, without the right to replicate, and lets it connect.
pub(crate) fn login(setup: &Setup) -> Vec<Step> {
    let steps =
        |role: &String| [Step::new(Object::Role(role.clone()), [statements::create_reader(role)]), connect(role)];
    setup.role.iter().flat_map(steps).collect()
}

fn connect(role: &str) -> Step {
    let grant = format!("format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), {})", literal(role));
    Step::new(Object::Privileges(role.to_owned()), [do_block(&format!("BEGIN\n  EXECUTE {grant};\nEND"))])
}

/// The steps for the database that has a replica set's membership record.
pub fn replica_set_steps(setup: &Setup) -> Vec<Step> {
    let table = TableName { schema: "public".to_owned(), name: REPLICA_SET_TABLE.to_owned() };
    let mut steps = login(setup);
    steps.push(Step::new(Object::Table(table.clone()), [format!("{CREATE_REPLICA_SET_TABLE};")]));
    if let Some(role) = &setup.role {
        let grant = format!("GRANT SELECT, INSERT, UPDATE ON {table} TO {};", identifier(role));
        steps.push(Step::new(Object::Privileges(role.clone()), [grant]));
    }
    steps.push(ownership::of_tables(vec![table], &[], None));
    steps
}

/// Whether the role exists.
///
/// # Errors
/// When the database cannot be queried.
pub async fn has_role(url: &PostgresUrl, role: &str) -> Result<bool, ControlError> {
    let control = Control::connect(url).await?;
    Ok(!control.client().query("SELECT FROM pg_roles WHERE rolname = $1", &[&role]).await?.is_empty())
}
