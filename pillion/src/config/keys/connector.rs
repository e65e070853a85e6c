//! The connector's keys, except those for TLS, SASL and captured tables.

use super::{
    AUTO_INIT, BOOTSTRAP_SERVERS, CAPTURE, CLIENT_ID, Change, DATABASE_NAME, DEFAULT_BOOTSTRAP, Key, POSTGRES_URL,
    PUBLICATION_NAME, Part, SLOT_NAME, TABLE_INCLUDE_LIST,
};

/// One row without a default; all of them take effect with the next start.
pub(super) const fn key(name: &'static str, kind: &'static str, expected: &'static str, purpose: &'static str) -> Key {
    Key { name, part: Part::Connector, kind, expected, default: None, change: Change::AtStart, purpose }
}

/// One row with a default.
pub(super) const fn with(key: Key, default: &'static str) -> Key {
    Key { default: Some(default), ..key }
}

pub(super) const SWITCH: &str = "true or false";
const COLUMN: &str = "a column name";
const TOPIC: &str = "a topic name";
const COUNT: &str = "1 or more, or -1 for the broker's default";

/// The rows: where from, where to, what is promised, then the router's under Debezium's names.
pub(super) const KEYS: &[Key] = &[
    key(
        POSTGRES_URL,
        "password",
        "postgresql://user:password@host:port/database",
        "the URL of the database that holds the outbox or the captured tables",
    ),
    with(
        key(
            CAPTURE,
            "text",
            "outbox or tables",
            "whether to publish the rows of an outbox, or the changes of ordinary tables",
        ),
        "outbox",
    ),
    key(
        "database.hostname",
        "text",
        "a host",
        "the database host; the database.* keys are Debezium's alternative to postgres.url",
    ),
    key("database.port", "int", "a port", "the database port, used with database.hostname"),
    key("database.user", "text", "a role", "the database role, used with database.hostname"),
    key("database.password", "password", "a password", "the password of database.user"),
    key(DATABASE_NAME, "text", "a database", "the database name, used with database.hostname"),
    with(
        key(
            AUTO_INIT,
            "boolean",
            SWITCH,
            "whether to create the outbox table, publication and slot if they are missing; in production, use `pillion outbox init` instead",
        ),
        "false",
    ),
    with(
        key(
            BOOTSTRAP_SERVERS,
            "list",
            "comma-separated host:port",
            "the Kafka cluster to publish to; `pillion run` uses its own broker by default",
        ),
        DEFAULT_BOOTSTRAP,
    ),
    with(
        key(
            SLOT_NAME,
            "text",
            "1 to 63 characters from a-z 0-9 _",
            "the name of the replication slot; default with capture=tables: pillion_tables",
        ),
        "pillion",
    ),
    with(
        key(
            PUBLICATION_NAME,
            "text",
            "1 to 63 bytes",
            "the name of the publication that contains the tables; default with capture=tables: pillion_tables",
        ),
        "pillion_outbox",
    ),
    with(
        key(
            TABLE_INCLUDE_LIST,
            "list",
            "comma-separated [schema.]table names or regular expressions",
            "the outbox tables, or the captured tables, which have no default",
        ),
        "public.outbox",
    ),
    with(
        key("message.prefix", "text", "text, or none", "the prefix of pg_logical_emit_message events to publish"),
        "outbox",
    ),
    with(key(CLIENT_ID, "text", "text", "the client id that the connector sends to the cluster"), "pillion-cdc"),
    with(
        key(
            "progress.topic.prefix",
            "text",
            "1 to 150 characters from a-z A-Z 0-9 . _ -, not ending in a digit",
            "the prefix of the progress topic's name; stored progress is moved when it changes",
        ),
        "__pillion-progress-",
    ),
    key(
        "max.request.size",
        "int",
        "65536 or more",
        "the maximum size of a Produce request in bytes; on.error applies to a larger row; default: 8 MiB, or one larger row",
    ),
    with(
        key(
            "transaction.timeout.ms",
            "int",
            "1000 or more",
            "the time after which the cluster aborts an open transaction",
        ),
        "10000",
    ),
    with(
        key(
            "producer.connections.max.idle.ms",
            "long",
            "milliseconds, or -1 for never",
            "the time after which the connector closes an unused connection to the cluster",
        ),
        "180000",
    ),
    key(
        "topic.creation.groups",
        "list",
        "names",
        "groups of topics with their own creation settings, as in Kafka Connect (KIP-158)",
    ),
    with(
        key(
            "topic.creation.default.partitions",
            "int",
            COUNT,
            "the number of partitions for topics that the connector creates",
        ),
        "-1",
    ),
    with(
        key(
            "topic.creation.default.replication.factor",
            "int",
            COUNT,
            "the replication factor for topics that the connector creates",
        ),
        "-1",
    ),
    with(
        key(
            "on.partitions.changed",
            "text",
            "stop or allow",
            "the action when a topic gains partitions, which moves keys to other partitions and can reorder their events",
        ),
        "stop",
    ),
    with(
        key(
            "delivery",
            "text",
            "exactly-once or at-least-once",
            "the delivery guarantee; exactly-once uses Kafka transactions and a progress record",
        ),
        "exactly-once",
    ),
    with(key("on.error", "text", "stop, skip or dead-letter", "the action for a row that cannot be published"), "stop"),
    with(
        key(
            "on.failure",
            "text",
            "stop or pause",
            "the action after a fatal error: stop exits; pause reports the error and retries the connector, and is the default in a replica set",
        ),
        "stop",
    ),
    with(
        key(
            "dead.letter.topic",
            "text",
            TOPIC,
            "the topic that receives rows with on.error=dead-letter; default with capture=tables: PREFIX.dead-letter",
        ),
        "outbox.dead-letter",
    ),
    with(
        key(
            "adopt.slot",
            "boolean",
            SWITCH,
            "whether to start from the slot's current position when no progress record is stored or the slot was recreated; earlier events are not published; use it for one start, then remove it",
        ),
        "false",
    ),
    key(
        "slot.start.lsn",
        "text",
        "0/DA6B708 or 229029640",
        "the lsn of Debezium's last offset; publishing starts after that row; use it for one start, then remove it",
    ),
    with(
        key(
            "accept.timeline",
            "boolean",
            SWITCH,
            "whether to resume although the database was replaced, changed timeline or lost published commits; use it for one start, then remove it",
        ),
        "false",
    ),
    with(
        key(
            "source.mode",
            "text",
            "replication or polling",
            "the way rows are read: from the WAL by logical replication, or by polling with SELECT",
        ),
        "replication",
    ),
    with(
        key(
            "snapshot",
            "text",
            "never or initial",
            "whether to publish the outbox rows that already exist at the first start",
        ),
        "never",
    ),
    with(
        key(
            "commit.interval.ms",
            "long",
            "0 to 10",
            "the minimum time between two Kafka transaction commits, which limits disk syncs; with the process's own broker, it applies only if it is set",
        ),
        "2",
    ),
    with(key("poll.interval.ms", "long", "1 to 3600000", "the time between two polls with source.mode=polling"), "500"),
    key(
        "polling.column",
        "text",
        COLUMN,
        "the column that orders the rows found by one poll; default: the event's timestamp or id",
    ),
    key("polling.transaction.column", "text", COLUMN, "an indexed xid8 column that lets a poll read only new rows"),
    with(
        key(
            "max.bytes.in.flight",
            "long",
            "65536 or more",
            "the maximum number of bytes sent but not yet acknowledged, which bounds memory use",
        ),
        "8388608",
    ),
    with(
        key(
            "max.row.bytes",
            "long",
            "1024 to 1073741824",
            "the maximum size of a row in bytes; on.error applies to a larger row",
        ),
        "16777216",
    ),
    with(key("table.field.event.id", "text", COLUMN, "the column with the event id, sent as the header id"), "id"),
    with(key("table.field.event.key", "text", COLUMN, "the column with the record key"), "aggregateid"),
    with(
        key("table.field.event.type", "text", COLUMN, "the column with the event type, sent as the header type"),
        "type",
    ),
    with(key("table.field.event.payload", "text", COLUMN, "the column with the record value"), "payload"),
    key(
        "table.field.event.timestamp",
        "text",
        COLUMN,
        "the column with the record timestamp; default: the commit time",
    ),
    key(
        "table.field.event.schema.version",
        "text",
        COLUMN,
        "the column with the schema version; it must exist, but has no effect because values have no schema",
    ),
    key(
        "table.fields.additional.placement",
        "list",
        "column:header|envelope|partition[:alias]",
        "additional columns to send with the payload; default: the event type as the header type",
    ),
    with(
        key(
            "table.fields.additional.error.on.missing",
            "boolean",
            SWITCH,
            "the older name of table.field.additional.missing",
        ),
        "true",
    ),
    with(key("route.by.field", "text", COLUMN, "the column whose value selects the topic"), "aggregatetype"),
    with(
        key(
            "route.topic.regex",
            "text",
            "a regular expression",
            "the pattern that must match the whole route.by.field value; a value that does not match is used as the topic name",
        ),
        "(?<routedByValue>.*)",
    ),
    with(
        key("route.topic.replacement", "text", "text with $1 or ${name}", "the template for the topic name"),
        "outbox.event.${routedByValue}",
    ),
    with(
        key(
            "table.field.additional.missing",
            "text",
            "error or ignore",
            "the action when a column in table.fields.additional.placement is missing",
        ),
        "error",
    ),
    with(
        key("route.tombstone.on.empty.payload", "boolean", SWITCH, "whether an empty payload becomes a null value"),
        "false",
    ),
    with(
        key("table.op.invalid.behavior", "text", "warn, error or fatal", "the action when an outbox row is updated"),
        "warn",
    ),
    with(
        key(
            "tracing.span.context.field",
            "text",
            COLUMN,
            "the column with the trace context; the table does not need to have it",
        ),
        "tracingspancontext",
    ),
    with(
        key(
            "tracing.with.context.field.only",
            "boolean",
            "true",
            "whether only rows with a trace context are traced; always true",
        ),
        "true",
    ),
    with(
        key(
            "table.expand.json.payload",
            "boolean",
            SWITCH,
            "whether to send the payload as Debezium's JsonConverter writes it, instead of the column's text",
        ),
        "false",
    ),
    with(
        key(
            "table.json.payload.null.behavior",
            "text",
            "ignore or optional_bytes",
            "the handling of null values in an expanded payload",
        ),
        "ignore",
    ),
];
