//! What a row has that no record can be made of: the reason a poison row is reported with.

use thiserror::Error;

/// Ends the advice for a large event.
pub(crate) const SIZE_LIMITS: &str = "To allow it, raise max.event.bytes, which raises the limits of the connector, its topics \
    and the subscriptions together unless they are set themselves";

/// What a row has that no record can be made of.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RouteError {
    /// The routing column is NULL.
    #[error("the column that route.by.field names (aggregatetype by default) is null")]
    NoRoute,
    /// The id is NULL.
    #[error("the column that table.field.event.id names (id by default) is null")]
    NoId,
    /// Kafka would refuse the topic.
    #[error(
        "`{topic}` is not a valid Kafka topic name; expected 1 to 249 characters from a-z A-Z 0-9 . _ -, other than . and .."
    )]
    IllegalTopic {
        /// The routed name, cut to 300 characters.
        topic: String,
    },
    /// A partition that is not a number of 0 to 2147483647.
    #[error("`{value}` in the partition column is not a partition number")]
    Partition {
        /// The column's text, cut to 100 characters.
        value: String,
    },
    /// A timestamp that is not one.
    #[error("`{value}` in the column that table.field.event.timestamp names is not a timestamp")]
    Timestamp {
        /// The column's text, cut to 100 characters.
        value: String,
    },
    /// Text that is not UTF-8 where a name is needed, or in an envelope.
    #[error("the {field} is not UTF-8")]
    NotUtf8 {
        /// Which.
        field: &'static str,
    },
    /// A bytea that is not `\x` and hexadecimal digits.
    #[error("a bytea column is not in hex format; set bytea_output = 'hex' for the connector's role")]
    Bytea,
    /// A payload to expand that begins like JSON and is invalid, or whose expansion exceeds the memory limit.
    #[error("table.expand.json.payload cannot expand the payload: {reason}")]
    Json {
        /// The parser's reason, or the limit.
        reason: String,
    },
    /// A value or an emitted message that was not kept.
    #[error("a value of {bytes} bytes makes the row larger than max.row.bytes. {SIZE_LIMITS}")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// A value was not sent, or is not valid in the database's encoding.
    #[error("column number {column} (counted from 0) is not valid text in the database's encoding, or was not sent")]
    NotText {
        /// Its index in the row.
        column: usize,
    },
    /// The row does not fit the table's description.
    #[error("the row has {found} columns, but its table has {expected}")]
    ColumnCount {
        /// As described.
        expected: usize,
        /// As received.
        found: usize,
    },
    /// An emitted message that is not a JSON object.
    #[error("the emitted message is not a JSON object of outbox columns: {reason}")]
    Message {
        /// The parser's reason.
        reason: String,
    },
    /// An emitted message outside of a transaction.
    #[error(
        "the message was emitted as non-transactional, so its transaction may have been rolled back; pass true as the first argument of pg_logical_emit_message"
    )]
    NotTransactional,
    /// An emitted message without an additional field.
    #[error("the emitted message has no member `{name}`, which table.fields.additional.placement names")]
    MissingMember {
        /// The member.
        name: String,
    },
}
