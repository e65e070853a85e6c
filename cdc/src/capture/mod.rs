//! Table capture: a change of an ordinary table becomes records in Debezium's format. Nothing here does I/O.

pub(crate) mod json;
pub(crate) mod mapping;
pub(crate) mod schema;
pub(crate) mod snapshot;
pub(crate) mod value;
