//! Sets up a database. There is one setup: a list of [`Step`]s, which is either printed or applied.
//!
//! `pillion setup`, the three `init` commands and `auto.init` differ only in the steps that they select. A step of a slot
//! uses the replication login, and every other one the login of `postgres.url`.

mod capture;
mod constraints;
pub(crate) mod decisions;
mod inspection;
pub(crate) mod migration;
pub(crate) mod notes;
pub(crate) mod original_xmin;
pub(crate) mod outbox;
pub(crate) mod own_schema;
pub(crate) mod ownership;
pub(crate) mod partitions;
pub(crate) mod publication;
pub(crate) mod roles;
pub(crate) mod safeguards;
pub mod scheduled;
pub mod schemas;
pub(crate) mod sending;
mod slot;
mod statements;
mod step;

use crate::postgres::TableName;

pub(crate) use capture::{Plan, create as create_capture, may_extend, publish as publish_table};
pub use decisions::{Risk, risks};
pub(crate) use inspection::inspect_capture;
pub use inspection::{Readiness, SetupInspection, inspect, readiness};
pub use notes::notes_table;
pub(crate) use outbox::auto_init;
pub use outbox::{outbox_steps, outbox_steps_in_database};
pub use own_schema::setup_advice;
pub use ownership::foreign_object;
pub use partitions::Interval;
pub use roles::{has_role, replica_set_steps};
pub(crate) use slot::{disable_two_phase, enable_failover};
pub(crate) use step::{LOCK, apply_on};
pub use step::{Object, Step, StepError, apply, merge, script};

#[cfg(test)]
pub(crate) mod tests;

/// The choices of a setup. By default, it creates plain tables for the login that runs it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Setup {
    /// A login to create for pillion, which gets the privileges that pillion needs on tables that it does not own.
    pub role: Option<String>,
    /// An existing role that gets the privileges to send and handle events.
    pub worker_role: Option<String>,
    /// The role that gets pillion's tables and functions, instead of the database's owner.
    pub owner: Option<String>,
    /// The time that each partition of a new outbox holds, so that old rows can be dropped instead of deleted.
    pub partitions: Option<Interval>,
    /// The risks that a person has accepted.
    pub accepted: Vec<Risk>,
}

/// The steps for a consumer's inbox, in which it records the events that it has processed.
pub fn inbox_steps(table: &TableName) -> Vec<Step> {
    let create = Step::new(Object::Table(table.clone()), [statements::create_inbox(table)]);
    outbox::schema_step(table).into_iter().chain([create]).collect()
}
