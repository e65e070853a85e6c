//! Debezium's keys for TLS to Postgres. They go with `database.hostname`; `postgres.url` has libpq's parameters instead.

use super::{Change, Key, Part};

const fn key(name: &'static str, expected: &'static str, purpose: &'static str) -> Key {
    Key { name, part: Part::Connector, kind: "text", expected, default: None, change: Change::AtStart, purpose }
}

/// The rows.
pub(super) const KEYS: &[Key] = &[
    key(
        "database.sslmode",
        "disable, prefer, require, verify-ca or verify-full",
        "libpq's sslmode for database.hostname",
    ),
    key(
        "database.sslrootcert",
        "a PEM file, or system",
        "the CA certificates used to verify the database's certificate",
    ),
    key("database.sslcert", "a PEM file", "the client certificate for the database"),
    key("database.sslkey", "a PEM file", "the private key for database.sslcert"),
];
