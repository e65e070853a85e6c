//! What must be true of a database before its outbox can be replicated, each failure with its fix.
//!
//! The connector asks before each session, so that it stops with the reason rather than with Postgres' words;
//! [`examine`], for `pillion doctor`, asks the same and more: what will become a problem, the stream's own way to the
//! server, and the broker.

pub use crate::admin::doctor::{Finding, Verdict, examine, examine_database, examine_with};
pub use crate::preflight::{Check, CheckFailure, run};
