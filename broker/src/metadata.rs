//! What the broker stores about its topics and partitions, apart from their logs.

pub(crate) mod catalogue;
pub(crate) mod checkpoints;
