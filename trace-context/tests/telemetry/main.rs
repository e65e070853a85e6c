//! Telemetry against a collector in the test process.

#![allow(clippy::unwrap_used)]

mod collector;
mod direct_span;
mod export;
mod http;
mod http_client;
mod logs;
mod metrics;
mod negotiation;
mod process;
mod retries;
