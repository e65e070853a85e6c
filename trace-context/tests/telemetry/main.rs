//! Telemetry against a collector in the test process.

#![allow(clippy::unwrap_used)]

mod collector;
mod export;
mod http;
mod http_client;
mod logs;
mod metrics;
mod negotiation;
mod process;
mod record_tracer;
mod retries;
