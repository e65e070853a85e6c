//! The share partitions' state machine, driven as its runtime drives it.

mod behaviour;
mod harness;
mod kafka;
mod properties;
