//! Subscriptions through the binary. `balances` tests them under kills and failovers.

#![allow(clippy::unwrap_used)]

mod backlogs;
mod catch_up;
mod concurrency;
mod event_types;
mod fairness;
mod handlers;
mod histories;
mod logs;
mod memory;
mod merging;
mod model;
mod outcomes;
mod postponed;
mod records;
mod redelivery;
mod repeats;
mod restores;
mod scene;
mod sessions;
mod setup;
mod trace_context;
mod upgrade;
mod workers;
