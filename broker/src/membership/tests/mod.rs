//! Whole replica sets of real state machines, in a model of their logs, disks, network and arbiter.
//!
//! The search is exhaustive at small bounds, and requires a counterexample for each safety rule that it removes. The
//! model has one log per member, and no compaction or transactions. `tests/over_sockets/replica_sets/` runs whole sets
//! on the simulated disk.

mod accidents;
mod model;
mod scenarios;
mod search;
mod simulation;
mod table;
