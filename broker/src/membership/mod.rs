//! Membership and leadership of a replica set, as a pure state machine.
//!
//! One member leads every log, and an [`Arbiter`] decides which, by compare-and-swap on one [`Row`]. This is
//! primary-backup replication with an external configuration master, as in Vertical Paxos and PacificA. No safety rule
//! depends on a clock:
//!
//! - A row is *settled* once its whole in-sync set has stored it.
//! - A leader's commits await every member of the last settled in-sync set and of any that it has proposed since.
//! - The in-sync set does not shrink below the floor, and only its members are elected cleanly.
//! - Every leadership takes a new epoch.
//! - A new leader serves only when its row is settled and every awaited follower has the end of every log.
//! - A row that the arbiter may have rolled back permits no change until every member has handed in its own copy.

mod arbiter;
mod command;
mod election;
mod event;
mod leadership;
mod machine;
mod peers;
mod register;
mod row;
mod status;
#[cfg(test)]
mod tests;

pub use arbiter::{Arbiter, ArbiterError, ArbiterFuture, ArbiterReading, ArbiterRow, ArbiterServer, SwapOutcome};
pub(crate) use command::{Command, CommandError};
pub(crate) use event::{Action, Event, Follower, FollowerProgress, Settings};
pub(crate) use machine::Machine;
pub(crate) use row::{Address, Member, NodeId, Row, Saved, Secret};
pub(crate) use status::{ArbiterState, Role, Status, View};
