//! PostgreSQL's types and text output as Debezium's schemas and values.

mod options;

pub(crate) use options::TypeOptions;
