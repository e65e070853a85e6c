//! Kafka's protocol: connections read requests, the dispatch table calls their handlers, and responses leave in order.

pub(crate) mod connection;
pub(crate) mod dispatch;
mod error_codes;
mod features;
mod handlers;
pub(crate) mod network;
pub(crate) mod replica_set;
