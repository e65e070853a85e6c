//! What a running pillion shows of itself over HTTP: `/metrics`, `/healthz`, `/readyz`, and a page with its JSON API.
//!
//! ```text
//! browser, Prometheus, kubelet ─ server ─ guard ─┬─ health ──┐
//!                                                ├─ metrics ─┼─ watched: the broker's and connectors' own numbers
//!                                                ├─ api ─────┤
//!                                                └─ assets   ├─ client: topics, records and groups of any cluster
//!                                                            ├─ traces: recent spans, in `pillion dev` and the demo
//!                                                            └─ saga_service: sagas, of the service that keeps them
//! ```
//! Invariants: it never holds up what it watches; every answer, list and wait has a bound, and all requests
//! together stay within the console's share of the memory budget (`memory.rs`); nothing is changed unless
//! a setting allows it, and then only by a page of its own. With a login, the guard gives each request a
//! view of `watched` and a client that are restricted to its user, and handlers have no other.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
mod assets;
mod changes;
mod config;
pub mod documents;
mod event_actions;
mod exposition;
mod guard;
mod health;
mod history;
mod hosts;
mod login;
mod memory;
mod metrics;
mod open_letters;
pub mod problems;
mod process;
mod saga_service;
mod schedule;
mod server;
mod traces;
mod transport;
mod viewer;
mod watched;

pub use api::timeline;
pub use config::{ConsoleConfig, ConsoleConfigError, console_settings};
pub use exposition::{Kind as MetricKind, Metric};
pub use health::service::{Idle, StartCondition};
pub use metrics::declared::{METRIC_SECTIONS, MetricSection};
pub use server::{Console, ConsoleError, log_start_warnings, serve_routes};
pub use traces::TraceStore;
pub use traces::advice::TraceAdvice;
pub use watched::{Cluster, Watched, WatchedConnector};
