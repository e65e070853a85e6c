//! Subscriptions through the binary. `balances` tests them under kills and failovers.

#![allow(clippy::unwrap_used)]

mod handlers;
mod logs;
mod records;
mod scene;
mod setup;
