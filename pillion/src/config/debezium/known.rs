//! The keys of Debezium's PostgreSQL connector, of Kafka Connect and of Kafka's producer that need no other key to be
//! understood. Debezium's are those of version 3.6.

use pillion_cdc::ConnectorConfig;

use super::transforms::is_router_option;
use crate::config::keys::{self, Part, fits};

/// How one key is handled.
pub(super) enum Handling {
    /// It is this key of pillion's.
    Setting(&'static str),
    /// It is this key of pillion's, but the value cannot be used.
    Unusable(&'static str, &'static str),
    /// It does not change the records.
    Ignored,
    /// It does not change the records, but the operator should know the difference.
    IgnoredWith(&'static str),
    /// Debezium does not know it either, and ignores it. It may be a misspelling.
    Unknown,
    /// It may change the records or the security of a connection.
    Refused(&'static str),
}

pub(super) const UNCERTAIN: &str = "pillion does not know this key and cannot determine whether it changes Debezium's \
                       connection or output; correct it, or remove it if it has no effect";
const TABLES_ONLY: &str = "a file with the outbox event router does not capture ordinary tables; remove this key";
const COLUMNS: &str = "pillion publishes the router's columns unchanged; remove this key if it affects none of them";
const TABLES: &str = "name the outbox tables in table.include.list, and remove this key";
const SNAPSHOT: &str = "pillion's snapshot includes every row of every outbox table; remove this key";
const PLUGINS: &str = "Java plugins cannot be run; remove this key if the records are correct without them";
const PARTITIONS: &str = "pillion partitions by the key's murmur2 hash, as Kafka does by default; remove this key";
const PEM: &str = "pillion reads unencrypted PEM files only; convert the file with openssl, and remove this key";
const STOPS: &str = "on.error decides about a row that pillion cannot publish; by default, it waits at an outbox row and makes a dead letter of a captured change";

/// Keys that are refused, the values with which they are ignored instead, and the reason. The first that fits counts.
const REFUSED: &[(&str, &[&str], &str)] = &[
    ("field.name.adjustment.mode", &["none"], COLUMNS),
    ("sanitize.field.names", &["false"], COLUMNS),
    ("column.whitelist", &[], COLUMNS),
    ("column.blacklist", &[], COLUMNS),
    ("column.mask.*", &[], COLUMNS),
    ("column.truncate.*", &[], COLUMNS),
    ("table.exclude.list", &[], TABLES),
    ("table.blacklist", &[], TABLES),
    ("snapshot.include.collection.list", &[], SNAPSHOT),
    ("snapshot.select.statement.overrides*", &[], SNAPSHOT),
    ("snapshot.query.mode", &["select_all"], SNAPSHOT),
    ("converters", &[], PLUGINS),
    ("post.processors", &[], PLUGINS),
    ("*.encoding", &["utf8", "utf-8"], "pillion writes text as UTF-8; remove this key"),
    ("extended.headers.enabled", &["false"], "pillion sends no __debezium.context headers; set it to false"),
    ("provide.transaction.metadata", &["false"], "pillion writes no transaction topic; set it to false"),
    (
        "message.prefix.include.list",
        &[],
        "pillion writes no .message topic; it routes messages that are outbox rows, by message.prefix. Remove this key",
    ),
    ("slot.stream.params", &[], "pillion chooses pgoutput's options itself; remove this key"),
    (
        "database.initial.statements",
        &[],
        "pillion does not run custom SQL statements; use ALTER ROLE … SET, and remove this key",
    ),
    ("database.ssl", &[], "use database.sslmode instead of this key"),
    ("database.sslpassword", &[], PEM),
    (
        "database.sslfactory",
        &["org.postgresql.ssl.LibPQFactory", "org.postgresql.ssl.NonValidatingFactory"],
        "Java classes cannot be run; use database.sslmode and database.sslrootcert instead of this key",
    ),
    (
        "producer.override.partitioner.class",
        &["org.apache.kafka.clients.producer.internals.DefaultPartitioner"],
        PARTITIONS,
    ),
    ("producer.override.partitioner.ignore.keys", &["false"], PARTITIONS),
    ("producer.override.interceptor.classes", &[], PLUGINS),
    (
        "producer.override.sasl.*.class",
        &[
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler",
        ],
        "pillion runs no Java classes; use PLAIN, SCRAM, a client certificate or the sasl.oauthbearer.* keys",
    ),
    (
        "producer.override.*.serializer",
        &[
            "org.apache.kafka.common.serialization.StringSerializer",
            "org.apache.kafka.common.serialization.ByteArraySerializer",
        ],
        PLUGINS,
    ),
];

/// Keys that concern only Kafka Connect, Debezium's own bookkeeping, or topics other than the outbox's.
const IGNORED: &[&str] = &[
    "admin.override.*",
    "column.propagate.source.type",
    "config.action.reload",
    "config.providers*",
    "connection.validation.timeout.ms",
    "consumer.override.*",
    "converter.*",
    "custom.*",
    "database.ApplicationName",
    "database.connectTimeout",
    "database.exclude.list",
    "database.history*",
    "database.include.list",
    "database.query.timeout.ms",
    "database.server.*",
    "database.socketTimeout",
    "database.tcpKeepAlive",
    "database.whitelist",
    "datatype.propagate.source.type",
    "errors.*",
    "event.converting.failure.handling.mode",
    "event.processing.failure.handling.mode",
    "exactly.once.support",
    "executor.shutdown.timeout.ms",
    "flush.lsn.source",
    "guardrail.*",
    "header.converter.*",
    "heartbeat.*",
    "include.schema.*",
    "include.unknown.datatypes",
    "incremental.snapshot.*",
    "internal.*",
    "key.converter.*",
    "legacy.snapshot.max.threads",
    "lsn.flush.*",
    "max.batch.size",
    "max.queue.size*",
    "memory.management.*",
    "message.key.columns",
    "message.prefix.exclude.list",
    "name",
    "notification.*",
    "offset.*",
    "offsets.storage.topic",
    "openlineage.*",
    "predicates*",
    "publish.via.partition.root",
    "query.fetch.size",
    "queue.provider.type",
    "read.only",
    "record.processing.*",
    "replica.identity.autoset.values",
    "retriable.restart.connector.wait.ms",
    "schema.history.*",
    "schema.name.adjustment.mode",
    "schema.refresh.mode",
    "signal.*",
    "skip.messages.without.change",
    "skipped.operations",
    "slot.drop.on.stop",
    "slot.failover",
    "slot.max.retries",
    "slot.retry.delay.ms",
    "snapshot.*",
    "sourceinfo.struct.maker",
    "statistics.metrics.enabled",
    "status.update.interval.ms",
    "streaming.delay.ms",
    "table.ignore.builtin",
    "task.*",
    "tasks.max*",
    "tombstones.on.delete",
    "topic.cache.size",
    "topic.creation.enable",
    "topic.delimiter",
    "topic.heartbeat.*",
    "topic.naming.strategy",
    "topic.prefix",
    "topic.transaction",
    "transaction.boundary*",
    "transaction.metadata.factory",
    "transforms.*",
    "unavailable.value.placeholder",
    "value.converter.*",
    "xmin.fetch.interval.ms",
    "*.plugin.version",
];

/// The connector's name for `connections.max.idle.ms`, which is a key of the broker's.
const IDLE_TIMEOUT: &str = "producer.connections.max.idle.ms";

/// The connector's keys for producer settings, beside those of TLS and SASL.
const PRODUCER_SETTINGS: [&str; 5] =
    [keys::BOOTSTRAP_SERVERS, keys::CLIENT_ID, "max.request.size", "transaction.timeout.ms", IDLE_TIMEOUT];

/// Decides about one of Kafka Connect's keys.
pub(super) fn handling(key: &str, value: &str) -> Handling {
    if let Some((_, harmless, reason)) = REFUSED.iter().find(|(pattern, ..)| fits(key, pattern)) {
        let is_harmless = harmless.iter().any(|harmless| harmless.eq_ignore_ascii_case(value));
        return if is_harmless { Handling::Ignored } else { Handling::Refused(reason) };
    }
    let value = value.to_lowercase();
    match key {
        "skipped.operations" if value.split(',').any(|operation| operation.trim() == "c") => {
            return Handling::Refused("pillion publishes every INSERT; remove c from the list");
        }
        "slot.drop.on.stop" if value == "true" => {
            return Handling::IgnoredWith(
                "pillion keeps its slot. Set it to false before you stop Debezium for a takeover",
            );
        }
        "errors.tolerance" if value != "none" => return Handling::IgnoredWith(STOPS),
        "event.processing.failure.handling.mode" if value != "fail" => return Handling::IgnoredWith(STOPS),
        "database.sslkey" if [".pk8", ".der", ".p12", ".pfx"].iter().any(|extension| value.ends_with(extension)) => {
            let reason = "pillion reads a PEM key, not the JDBC driver's DER or PKCS #12; convert it with openssl";
            return Handling::Unusable("database.sslkey", reason);
        }
        _ => {}
    }
    if let Some(setting) = key.strip_prefix("producer.override.") {
        return producer_setting(setting);
    }
    // Debezium ignores a router's option that lacks the transform's prefix.
    if IGNORED.iter().any(|pattern| fits(key, pattern)) || is_router_option(key) {
        return Handling::Ignored;
    }
    match keys::find(key) {
        Some((key, _)) if key == keys::CAPTURE || ConnectorConfig::is_table_option(key) => {
            Handling::Refused(TABLES_ONLY)
        }
        Some((key, Part::Connector | Part::Process)) => Handling::Setting(key),
        Some((_, Part::Broker)) => Handling::IgnoredWith("a connector's file cannot set the broker's keys; use --set"),
        // Debezium passes the first two to its JDBC driver, and the last are Debezium Server's.
        None if ["database.", "driver.", "debezium."].iter().any(|prefix| key.starts_with(prefix)) => {
            Handling::Refused(UNCERTAIN)
        }
        None => Handling::Unknown,
    }
}

/// Apart from those that are refused, a producer's settings tune delivery and do not change the records.
fn producer_setting(setting: &str) -> Handling {
    let is_security = ["security.", "sasl.", "ssl."].iter().any(|prefix| setting.starts_with(prefix));
    match keys::find(if setting == "connections.max.idle.ms" { IDLE_TIMEOUT } else { setting }) {
        Some((key, Part::Connector)) if is_security || PRODUCER_SETTINGS.contains(&key) => Handling::Setting(key),
        _ if setting == "compression.type" => Handling::Setting("producer.compression.type"),
        _ if is_security && !matches!(setting, "ssl.protocol" | "ssl.enabled.protocols") => {
            Handling::Refused("pillion does not support this TLS or SASL setting (docs/configuration.md); remove it")
        }
        _ => Handling::Ignored,
    }
}
