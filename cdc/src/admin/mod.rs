//! The commands that run beside a connector: doctor, status, prune, republish, audit and writing dead letters back.

pub(crate) mod audit;
pub(crate) mod capacity;
pub(crate) mod coverage;
pub(crate) mod dead_letter;
pub(crate) mod destinations;
pub(crate) mod doctor;
pub(crate) mod grants;
pub(crate) mod health;
mod holder;
pub(crate) mod letters;
pub(crate) mod lookup;
pub(crate) mod offline;
pub(crate) mod outbox_only;
pub(crate) mod probe;
pub(crate) mod prune;
pub(crate) mod republish;
pub(crate) mod skipped_rows;
pub(crate) mod snapshot;
mod stored_state;
