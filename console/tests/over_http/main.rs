//! The console as browsers and scrapers meet it: over HTTP, looking at a real broker.

#![allow(clippy::unwrap_used)]

mod administration;
mod api;
mod boundaries;
mod deploy;
mod event_actions;
mod flow;
mod group_lag;
mod group_types;
mod login;
mod metrics;
mod partitions;
mod permissions;
mod record_pages;
mod records;
mod replica_set;
mod sagas;
mod scene;
mod search;
mod secured;
mod timeline;
mod tls;
mod traces;
