//! The codec through its public interface, against Kafka's own bytes, another codec and hostile input.

mod bounds;
mod captured_bytes;
mod differential;
#[path = "../every_message/mod.rs"]
mod every_message;
mod hostile_batches;
mod tagged_fields;
mod version_rules;
