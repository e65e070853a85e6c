//! Copies of a connector's replication slot, which retain the WAL since a backup of the broker.
//!
//! A copy is created before the backup's cut. The slot is never confirmed past what the broker has stored, so the copy
//! has everything that the backup lacks. Only the process that streams from the slot creates and drops copies.
//!
//! Delaying the slot's own confirmations would also retain the WAL, but PostgreSQL's shutdown would then wait for them.

mod copies;
mod error;
mod identity;
mod pause;
mod rewind;

pub use crate::status::RestoreSource;
pub(crate) use copies::read as read_copies;
pub use copies::{
    RetainedCopy, SlotCopy, SlotUse, copy_slot, drop_copy, has_anchor, is_copy_of, is_streaming, list_copies,
    prefer_table, published_until_ms, recovers, restore_source, slot_of_progress_topic, slot_use, uses_slot,
};
pub use error::SlotCopyError;
pub use identity::{DatabaseIdentity, Kinship};
pub use pause::{Pause, pause};
pub use rewind::{Rewind, rewind_slot};
