//! The keys that the process reads itself. Their values depend on each other, so `typed` and `connectors` parse them.

use pillion_settings::Kind::{Int, List};
use pillion_settings::{Change, Form, Setting, Table, exact_boolean, password, text};

use super::{
    ADVERTISED_LISTENERS, AUTO_INIT, CLUSTER_POSTGRES, DATABASE_NAME, DEFAULT_DATA_DIR, DEFAULT_LISTENER,
    KAFKA_ENVIRONMENT, LISTENERS, LOG_DIRS, LOG_LEVEL, POSTGRES_URL, REPLICATION_URL, SIDECAR_ORDINAL,
};

type Row = Setting<()>;

#[rustfmt::skip]
pub(super) static BROKER: Table<()> = Table::new(|| vec![
    Row::checked(LOG_DIRS, text("one directory").form(Form::Path), DEFAULT_DATA_DIR,
        "the data directory for logs and topics; an existing Apache Kafka data directory is taken over"),
    Row::checked(LISTENERS, text("comma-separated [NAME://]HOST:PORT[=ADVERTISED]; port 0 picks a free port").kind(List),
        DEFAULT_LISTENER, "the addresses that the broker listens on. One without a protocol must be on loopback, where `pillion run` requires a login; PLAINTEXT://HOST:PORT is open"),
    Row::checked(ADVERTISED_LISTENERS, text("comma-separated NAME://HOST[:PORT]").kind(List), "",
        "the address that clients are given for each listener; by default, the address that it is bound to"),
    Row::checked(CLUSTER_POSTGRES, password("postgresql://user:password@host:port/database, with several hosts if they fail over"),
        "", "the database that decides which member of a replica set leads; without it, the broker is a single node"),
]);

#[rustfmt::skip]
pub(super) static IMAGES: Table<()> = Table::new(|| vec![
    Row::checked(KAFKA_ENVIRONMENT, exact_boolean(), "false",
        "whether the KAFKA_* and KAFKA_CFG_* variables and the defaults of Kafka's container images apply; PILLION_* variables and flags take precedence"),
]);

#[rustfmt::skip]
pub(super) static DATABASE: Table<()> = Table::new(|| vec![
    Row::checked(POSTGRES_URL, password("postgresql://user:password@host:port/database"), "",
        "the URL of the database that holds the outbox or the captured tables, with a login of the service that owns them"),
    Row::checked(REPLICATION_URL, password("postgresql://user:password@host:port"), "",
        "the login that reads the WAL on the server of postgres.url; without it, the login of postgres.url needs REPLICATION"),
    Row::checked("database.hostname", text("a host").form(Form::List(',')), "",
        "the database host; the database.* keys are Debezium's alternative to postgres.url"),
    Row::checked("database.port", text("a port").kind(Int).form(Form::List(',')), "", "the database port, used with database.hostname"),
    Row::checked("database.user", text("a role"), "", "the database role, used with database.hostname"),
    Row::checked("database.password", password("a password"), "", "the password of database.user"),
    Row::checked(DATABASE_NAME, text("a database"), "", "the database name, used with database.hostname"),
    Row::checked(AUTO_INIT, exact_boolean(), "false",
        "whether to create the outbox table, publication and slot if they are missing; in production, use `pillion setup` instead"),
]);

/// These go with `database.hostname`; `postgres.url` has libpq's parameters instead.
#[rustfmt::skip]
pub(super) static DATABASE_TLS: Table<()> = Table::new(|| vec![
    Row::checked("database.sslmode", text("disable, prefer, require, verify-ca or verify-full").form(Form::Choice), "",
        "libpq's sslmode for database.hostname"),
    Row::checked("database.sslrootcert", text("a PEM file, or system").form(Form::Path), "",
        "the CA certificates used to verify the database's certificate"),
    Row::checked("database.sslcert", text("a PEM file").form(Form::Path), "", "the client certificate for the database"),
    Row::checked("database.sslkey", text("a PEM file").form(Form::Path), "", "the private key for database.sslcert"),
]);

#[rustfmt::skip]
pub(super) static PROCESS: Table<()> = Table::new(|| vec![
    Row::checked(LOG_LEVEL, text("error, warn, info, debug or trace, optionally followed by comma-separated MODULE=LEVEL").form(Form::List(',')),
        "info",
        "the log filter, such as info,pillion_cdc=debug; PILLION_LOG and RUST_LOG take precedence").applied(Change::OnReload),
    Row::checked(SIDECAR_ORDINAL, text("a whole number from 0"), "",
        "the index of a sidecar's pod in its StatefulSet. If the start fails in pod 0, pillion responds to probes for 30 seconds \
         before it exits. In other pods, it only responds to probes"),
]);
