//! The whole of pillion on real parts: its programs, a real Postgres, real Kafka clients, real OTLP.

#![allow(clippy::unwrap_used)]

mod audit;
mod avro;
mod broker_spans;
mod captured_tables;
mod clients;
mod collector;
mod command_line;
mod command_line_counts;
mod command_line_groups;
mod command_line_profiles;
mod command_line_running;
mod command_line_security;
mod command_line_setup;
mod console;
mod console_limits;
mod consumed;
mod debezium_files;
mod debezium_records;
mod deleted_topics;
mod demo;
mod dev;
mod input_files;
mod kills;
mod libpq;
mod log_verify;
mod looking_after;
mod managed_kafka;
mod migrations;
mod minimal_saga;
mod outbox_examples;
mod paused;
mod read_model;
mod replica_faults;
mod replica_set;
mod resync;
mod saga;
mod secured;
mod securing;
mod several_connectors;
mod shop;
mod sql_saga;
mod tool_limits;
mod trace;
mod transactions;
