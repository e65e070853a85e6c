//! Table capture: a change of an ordinary table becomes records in Debezium's format. Nothing here does I/O.

pub(crate) mod avro;
pub(crate) mod json;
pub(crate) mod mapping;
mod masks;
mod metadata;
mod names;
mod options;
mod patterns;
pub(crate) mod schema;
pub(crate) mod snapshot;
pub(crate) mod value;

pub use options::CaptureOptions;
