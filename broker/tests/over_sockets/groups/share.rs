//! Share partitions over sockets: delivery, durability, dead letters and administration.

mod administration;
mod authorization;
pub(crate) mod consumer;
mod dead_letters;
mod delivery;
mod durability;
mod new_partitions;
