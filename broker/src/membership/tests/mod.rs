//! Whole replica sets of real state machines, in a model of their logs, disks, network and arbiter.

mod accidents;
mod model;
mod scenarios;
mod search;
mod simulation;
mod table;
