//! The commands that run beside a connector: doctor, status, prune, republish, audit and writing dead letters back.

pub mod audit;
pub mod capacity;
pub mod copy;
pub mod coverage;
pub mod dead_letter;
pub mod destinations;
pub mod doctor;
pub mod give_up;
pub mod health;
mod holder;
pub mod letters;
pub mod lookup;
pub mod offline;
pub mod outbox_only;
pub mod probe;
pub mod prune;
pub mod republish;
pub mod skipped_rows;
pub mod snapshot;
mod stored_state;
