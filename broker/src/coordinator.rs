//! The group, share and transaction coordinators: pure state machines, and the runtime that stores their records.

pub(crate) mod groups;
pub(crate) mod runtime;
pub(crate) mod share;
pub(crate) mod transactions;
