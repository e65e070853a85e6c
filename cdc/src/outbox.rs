//! What a database needs for its outbox, and what an outbox needs in its life: setting up, a look at it, removing old
//! rows, publishing again.
//!
//! [`init_sql`] is what [`apply`] runs: what is printed is what happens. Each statement may be run again, and leaves
//! alone what exists.

pub use crate::admin::audit::{Audit, AuditError, AuditOptions, AuditStage, AuditedEvent, Unverifiable, audit};
pub use crate::admin::coverage::PruneError;
pub use crate::admin::dead_letter::{DeadLetter, Emitted, WriteBackError, letters_source, write_back};
pub use crate::admin::health::{Health, PollingHealth, SlotHealth, TableHealth, health};
pub use crate::admin::outbox_only::captured_outboxes;
pub use crate::admin::probe::Probe;
pub use crate::admin::prune::{PruneOptions, Pruned, prune};
pub use crate::admin::republish::{
    FromError, Plan, PlannedTable, RepublishError, RepublishFrom, Republished, plan, republish, republish_with,
};
pub use crate::catalog::Source;
pub use crate::publish::inspection::ClusterHealth;
pub use crate::setup::{
    Interval, Setup, SetupInspection, apply, apply_capture, apply_inbox, inbox_statements, init_sql, init_statements,
    inspect,
};
pub use crate::source::stored::NoRowTime;
