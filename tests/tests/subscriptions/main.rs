//! Subscriptions through the binary. `balances` tests them under kills and failovers.

#![allow(clippy::unwrap_used)]

mod handlers;
mod logs;
mod memory;
mod records;
mod restores;
mod scene;
mod setup;
