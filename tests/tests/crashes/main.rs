//! The connector's crash table, row for row, with real processes and SIGKILL: events are counted by id at a consumer of
//! committed records, nothing lost, nothing twice, every key in order.

#![allow(clippy::unwrap_used)]

mod beginning;
mod broker;
mod commits;
mod conditional_commits;
mod database;
mod disk_full;
mod production;
mod progress;
mod refusals;
mod scene;
mod seeded_tables;
mod sources;
mod standby;
