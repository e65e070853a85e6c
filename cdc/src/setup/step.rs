//! The steps of a setup, and the two things that can be done with them: printing and applying.
//!
//! Invariant: each step can run again, and keeps what exists. So a setup that was interrupted anywhere can be repeated.

use std::fmt;
use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;

use super::{slot, statements};
use crate::catalog::Source;
use crate::postgres::profile::{MIGRATION, Profile};
use crate::postgres::{Control, ControlError, NO_TRANSACTION_TIMEOUT, PostgresUrl, TableName};

/// The key of an advisory lock that is held while a database is set up: `pillion` in hexadecimal.
pub(crate) const LOCK: &str = "x'70696c6c696f6e'::bigint";
/// The time for which a step is tried again while it cannot get a table's lock.
const LOCK_RETRY_TIME: Duration = Duration::from_secs(60);
/// The pause between those attempts, in which the waiting transactions continue.
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The thing that a step sets up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    /// A login that may replicate.
    ReplicationRole(String),
    /// Any other login.
    Role(String),
    /// A schema.
    Schema(String),
    /// A table.
    Table(TableName),
    /// The table of scheduled events.
    Schedule(TableName),
    /// The limits on the events in this table.
    Constraints(TableName),
    /// The table of notes in this schema, and the functions for sending beside it.
    OwnSchema(String),
    /// The tables and functions of the subscription that delivers to this table.
    Subscription(TableName),
    /// A publication.
    Publication(String),
    /// A table's membership of the publication.
    PublicationEntry(TableName),
    /// The privileges of this role.
    Privileges(String),
    /// The owner of these tables, and of the objects that belong to them.
    Ownership(Vec<TableName>),
    /// The position of a slot that was created ahead of its publication.
    SlotPosition(Source),
    /// A replication slot.
    Slot(Source),
}

impl Object {
    /// Whether it needs the replication login, and so cannot be part of a migration's transaction.
    pub fn is_slot(&self) -> bool {
        matches!(self, Self::SlotPosition(_) | Self::Slot(_))
    }

    /// Whether a service needs it to send events, even if nothing publishes them.
    pub fn is_for_sending(&self) -> bool {
        matches!(self, Self::Schema(_) | Self::Table(_) | Self::Schedule(_) | Self::Constraints(_) | Self::OwnSchema(_))
    }

    /// Whether the service's transactions would queue up while its step waits for a lock.
    fn blocks_others(&self) -> bool {
        self.is_for_sending() || matches!(self, Self::Subscription(_) | Self::Ownership(_))
    }
}

impl fmt::Display for Object {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReplicationRole(name) | Self::Role(name) => write!(out, "role {name}"),
            Self::Schema(name) => write!(out, "schema {name}"),
            Self::Table(name) | Self::Schedule(name) => write!(out, "table {name}"),
            Self::Constraints(table) => write!(out, "the limits on events in {table}"),
            Self::OwnSchema(name) => write!(out, "the notes and functions in schema {name}"),
            Self::Subscription(table) => write!(out, "table {table} and its functions"),
            Self::Publication(name) => write!(out, "publication {name}"),
            Self::PublicationEntry(table) => write!(out, "publication entry for {table}"),
            Self::Privileges(role) => write!(out, "the privileges of role {role}"),
            Self::Ownership(_) => write!(out, "the owner of pillion's objects"),
            Self::SlotPosition(source) | Self::Slot(source) => write!(out, "replication slot {}", source.slot),
        }
    }
}

/// One step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The thing that it sets up.
    pub object: Object,
    /// Its SQL. The statements of a slot need a transaction each, and those of any other step share one.
    pub statements: Vec<String>,
}

impl Step {
    pub(crate) fn new(object: Object, statements: impl IntoIterator<Item = String>) -> Self {
        Self { object, statements: statements.into_iter().collect() }
    }
}

/// A step has failed. The earlier ones stay in effect.
#[derive(Debug, Error)]
#[error("cannot set up {object}: {}{}", .cause.safe_message(), advice(.object, .cause))]
pub struct StepError {
    object: Box<Object>,
    pub(crate) cause: ControlError,
}

impl From<StepError> for ControlError {
    fn from(error: StepError) -> Self {
        error.cause
    }
}

fn advice(object: &Object, cause: &ControlError) -> &'static str {
    match object {
        _ if is_lock_conflict(cause) => ". Another transaction has held its lock for a minute; see pg_stat_activity",
        Object::Subscription(_) if !cause.is_retryable() => {
            ". Use a role that owns it or may create tables there, and a name that no other table has. To set up only a new \
             service, name it in the command"
        }
        _ => "",
    }
}

/// Joins the steps of several parts of one database. Roles come first, and slots last. A repeated step is dropped.
pub fn merge(steps: impl IntoIterator<Item = Step>) -> Vec<Step> {
    let mut merged: Vec<Step> = Vec::new();
    for step in steps {
        if !merged.contains(&step) {
            merged.push(step);
        }
    }
    merged.sort_by_key(|step| match step.object {
        // A step that finds the role does not change it.
        Object::ReplicationRole(_) => 0,
        Object::Role(_) => 1,
        Object::Slot(_) => 3,
        _ => 2,
    });
    merged
}

/// The steps as a script for `psql`, without `--single-transaction` if it has a slot.
pub fn script<'a>(steps: impl IntoIterator<Item = &'a Step>) -> String {
    let statements = Vec::from_iter(steps.into_iter().flat_map(|step| &step.statements).map(String::as_str));
    if statements.is_empty() { String::new() } else { statements.join("\n\n") + "\n" }
}

/// Runs the steps in the database of `url`. Those of a slot use its replication login.
///
/// # Errors
/// When the database cannot be reached, or rejects a statement.
pub async fn apply(url: &PostgresUrl, steps: &[Step]) -> Result<(), StepError> {
    let Some(first) = steps.first() else { return Ok(()) };
    let control = Control::connect(url).await.map_err(|cause| failure(first, cause))?;
    apply_on(&control, steps).await
}

pub(crate) async fn apply_on(control: &Control, steps: &[Step]) -> Result<(), StepError> {
    for step in steps {
        let outcome = match &step.object {
            Object::SlotPosition(source) | Object::Slot(source) => slot::apply(control, source, &step.statements).await,
            _ => run(control, step).await,
        };
        outcome.map_err(|cause| failure(step, cause))?;
    }
    // This comes last, so that only the attribute is missing if the provider has refused it.
    for step in steps {
        if let Object::ReplicationRole(role) = &step.object {
            let verified = control.client().batch_execute(&statements::verify_role(role)).await;
            verified.map_err(|cause| failure(step, cause.into()))?;
        }
    }
    Ok(())
}

async fn run(control: &Control, step: &Step) -> Result<(), ControlError> {
    let profile = if step.object.blocks_others() { MIGRATION.to_string() } else { String::new() };
    let transaction = locked(&format!("{profile}\n{}", step.statements.join("\n")));
    let deadline = Instant::now() + LOCK_RETRY_TIME;
    loop {
        match control.client().batch_execute(&transaction).await.map_err(ControlError::from) {
            Err(error) if is_lock_conflict(&error) && Instant::now() < deadline => {
                tracing::info!("the setup of {} waits for a lock, and is tried again", step.object);
                tokio::time::sleep(LOCK_RETRY_DELAY).await;
            }
            outcome => return outcome,
        }
    }
}

/// Lets only one setup run at a time, because `CREATE … IF NOT EXISTS` fails beside itself. The lock ends with the
/// transaction, so none remains in a pooler's connection. The isolation level shows the work of the lock's last holder.
fn locked(statements: &str) -> String {
    format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {NO_TRANSACTION_TIMEOUT} SELECT pg_advisory_xact_lock({LOCK});\n{statements}"
    )
}

/// Runs a statement of a running connector, which waits only as long as `profile` allows.
pub(super) async fn run_once(control: &Control, profile: &Profile, statement: &str) -> Result<(), ControlError> {
    Ok(control.client().batch_execute(&format!("{profile} {}", locked(statement))).await?)
}

pub(super) fn is_lock_conflict(error: &ControlError) -> bool {
    error
        .sql_state()
        .is_some_and(|state| [SqlState::LOCK_NOT_AVAILABLE, SqlState::T_R_DEADLOCK_DETECTED].contains(state))
}

fn failure(step: &Step, cause: ControlError) -> StepError {
    StepError { object: Box::new(step.object.clone()), cause }
}
