//! The table of the connector's settings. The router, table capture, and TLS and SASL have tables of their own.

use std::time::Duration;

use pillion_settings::Kind::{Int, List, Long, Text};
use pillion_settings::{Description, Form, Parser, Setting, Table, choice, exact_boolean, field, number, text};

use super::{
    ConfigError, ConnectorConfig, Delivery, EVENT_BYTES_MAX, OnError, OnFailure, debezium, kafka, recovery, schedule,
    source, tables,
};
use crate::postgres::Lsn;
use crate::postgres::quoting::{IDENTIFIER_LENGTH_MAX, is_slot_name};
use crate::router::{self, is_topic_name};

/// The cluster of a connector that neither names one nor runs beside a broker.
pub const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";

const COUNT: &str = "1 or more, or -1 for the broker's default";

type Row = Setting<ConnectorConfig, ConfigError>;

/// The `topic.creation.*` rows are only descriptions: such keys can name any group, so `TopicCreation` parses them.
#[rustfmt::skip]
pub(super) static SETTINGS: Table<ConnectorConfig, ConfigError> = Table::new(|| [vec![
    Row::new("bootstrap.servers", servers(), DEFAULT_BOOTSTRAP, field!(bootstrap_servers),
        "the Kafka cluster to publish to; `pillion run` uses its own broker by default"),
    Row::new("slot.name", text("1 to 63 characters from a-z 0-9 _").verbatim().matching(is_slot_name).deferred(),
        "pillion", field!(slot), "the name of the replication slot; default with capture=tables: pillion_tables"),
    Row::new("publication.name", identifier("1 to 63 bytes").verbatim(), "pillion_outbox", field!(publication),
        "the name of the publication that contains the tables; default with capture=tables: pillion_tables"),
    Row::custom("table.include.list", text("comma-separated [schema.]table names or regular expressions").kind(List).verbatim().form(Form::Patterns),
        "public.outbox", |config, _, list| tables::parse_list(&list).map(|tables| config.tables = tables),
        "the outbox tables, or the captured tables, which have no default"),
    Row::new("message.prefix", text("text, or none").verbatim(), "none", field!(message_prefix),
        "the prefix of the pg_logical_emit_message events to publish, such as outbox; any role that may call that function can send them"),
    Row::new("client.id", text("text").verbatim(), "pillion-cdc", field!(client_id),
        "the client id that the connector sends to the cluster"),
], kafka::SETTINGS.nested(field!(kafka)), vec![
    Row::new("outbox.retention.ms", retention(), "-1", field!(outbox_retention),
        "the time after their publication at which the process deletes outbox rows"),
], recovery::SETTINGS.nested(field!(recovery)), vec![
    Row::checked("topic.creation.groups", text("names").kind(List), "",
        "groups of topics with their own creation settings, as in Kafka Connect (KIP-158)"),
    Row::checked("topic.creation.default.partitions", text(COUNT).kind(Int), "-1",
        "the number of partitions for topics that the connector creates"),
    Row::checked("topic.creation.default.replication.factor", text(COUNT).kind(Int), "-1",
        "the replication factor for topics that the connector creates"),
    Row::new("delivery", choice(&[("exactly-once", Delivery::ExactlyOnce), ("at-least-once", Delivery::AtLeastOnce)]).verbatim(),
        "exactly-once", field!(delivery),
        "the delivery guarantee; exactly-once uses Kafka transactions and a progress record"),
    Row::new("on.error", choice(&[("wait", OnError::Wait), ("stop", OnError::Stop), ("skip", OnError::Skip), ("dead-letter", OnError::DeadLetter)]).verbatim(),
        "wait", field!(on_error),
        "the action for an event that cannot be published; wait holds back later events until its outbox row is corrected or given up, and makes a dead letter of what cannot be corrected; stop waits at that too"),
    Row::new("on.failure", choice(&[("stop", OnFailure::Stop), ("pause", OnFailure::Pause)]).verbatim(),
        "pause", field!(on_failure),
        "the action after a fatal error: stop exits; pause reports the error and retries the connector"),
    Row::new("dead.letter.topic", topic(), "outbox.dead-letter", field!(dead_letter_topic),
        "the topic of the dead letters; default with capture=tables: PREFIX.dead-letter"),
    Row::new("adopt.slot", exact_boolean(), "false", field!(adopt_slot),
        "whether to start from the slot's current position when no progress record is stored or the slot was recreated; earlier events are not published; use it for one start, then remove it"),
    Row::new("slot.start.lsn", position().optional(), "", field!(slot_start_lsn),
        "the lsn of Debezium's last offset; publishing starts after that row; use it for one start, then remove it"),
    Row::new("accept.timeline", exact_boolean(), "false", field!(accept_timeline),
        "whether to resume although the database was replaced, changed timeline or lost published commits; use it for one start, then remove it"),
], source::MODES.nested(field!(source_options)), vec![
    Row::new("commit.interval.ms", within::<u64>(0, 1000).duration(1), "0", field!(commit_interval),
        "the minimum time between two Kafka transaction commits, which limits disk syncs"),
], source::POLLING.nested(field!(source_options)), schedule::SETTINGS.nested(field!(schedule)), vec![
    Row::new("max.bytes.in.flight", bytes(), "8388608", field!(bytes_in_flight_max),
        "the maximum number of bytes sent but not yet acknowledged, which bounds memory use"),
    Row::new("max.event.bytes", within(1024, EVENT_BYTES_MAX as i128), "1047552", field!(event_bytes_max),
        "the largest event that pillion's own tables accept; a higher value also raises the topics' max.message.bytes, max.row.bytes and the subscriptions' max.record.bytes"),
    Row::new("max.row.bytes", within(1024, 1 << 30), "16777216", field!(row_bytes_max),
        "the maximum size of a row in bytes; on.error applies to a larger row"),
], debezium::CONVERTERS.nested(field!(converters))].into_iter().flatten().collect());

/// The settings of the connector and of its router, in the order of the manual.
pub fn connector_settings() -> impl Iterator<Item = &'static Description> {
    SETTINGS.descriptions().chain(router::SETTINGS.descriptions())
}

/// The error for a value that a row cannot parse.
pub(super) fn unparsable(row: &Description, value: &str) -> ConfigError {
    let needs_number = matches!(row.kind, Int | Long) && value.trim().parse::<i128>().is_err();
    let reason = match row.reported() {
        expected if needs_number && !expected.contains("whole number") => {
            format!("expected a whole number ({expected})")
        }
        expected => format!("expected {expected}"),
    };
    let is_quoted_trimmed = matches!(row.name, "source.mode" | "snapshot" | "poll.interval.ms" | "slot.start.lsn");
    ConfigError::Value {
        name: row.name,
        value: if is_quoted_trimmed { value.trim() } else { value }.to_owned(),
        reason,
    }
}

/// The error for a stored value that is out of range.
pub(super) fn problem(row: &Row, config: &ConnectorConfig) -> Option<ConfigError> {
    let value = row.invalid_value(config)?;
    Some(ConfigError::Value { name: row.name, value, reason: format!("expected {}", row.reported()) })
}

fn retention() -> Parser<Option<Duration>> {
    Parser::new(Long, "1000 or more, or -1 for never", |text| match text.trim().parse::<i64>().ok()? {
        -1 => Some(None),
        millis => (millis >= 1000).then(|| Some(Duration::from_millis(millis.unsigned_abs()))),
    })
}

/// A long whose range `validate` checks.
pub(super) fn within<T: std::str::FromStr + std::fmt::Display + 'static>(min: i128, max: i128) -> Parser<T> {
    number(min..=max).kind(Long).expecting(&format!("{min} to {max}")).deferred()
}

/// A size that is large enough for a typical record or a progress record.
pub(super) fn bytes() -> Parser<usize> {
    const MIN: i128 = 64 * 1024;
    within(MIN, i128::MAX).expecting(&format!("{MIN} or more"))
}

/// A name in PostgreSQL.
pub(super) fn identifier(expected: &str) -> Parser<String> {
    text(expected).matching(|name| (1..=IDENTIFIER_LENGTH_MAX).contains(&name.len()) && !name.contains('\0')).deferred()
}

fn topic() -> Parser<String> {
    let reported = "1 to 249 characters from a-z A-Z 0-9 . _ -";
    text("a topic name").reporting(reported).verbatim().matching(is_topic_name).deferred()
}

fn servers() -> Parser<Vec<String>> {
    let parse = |list: &str| Some(list.split(',').map(|server| server.trim().to_owned()).collect::<Vec<_>>());
    let parser = Parser::new(List, "comma-separated host:port", parse).shown(|servers| servers.join(","));
    parser
        .reporting("a comma-separated list of host:port")
        .matching(|list| !list.split(',').any(str::is_empty))
        .deferred()
}

/// A WAL position as PostgreSQL prints it, or as the number of bytes that Debezium writes.
fn position() -> Parser<Lsn> {
    Parser::new(Text, "0/DA6B708 or 229029640", |text| text.parse().map(Lsn::new).ok().or_else(|| text.parse().ok()))
        .reporting("a WAL position, such as 0/DA6B708 or 229029640")
}
