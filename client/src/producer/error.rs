//! What can go wrong with a record on its way.

use std::sync::Arc;
use std::time::Duration;

use pillion_wire::ErrorCode;
use pillion_wire::records::RecordsError;
use thiserror::Error;

use crate::connection::ConnectionError;
use crate::error::detail;
use crate::transaction::AbortCause;

/// A record that was not delivered, or a producer that cannot go on.
#[derive(Debug, Clone, Error)]
pub enum ProduceError {
    /// The record can never fit.
    #[error(
        "a record of {bytes} bytes is larger than the {limit} bytes that max.request.size and buffer.memory allow; raise the smaller setting, or send a smaller record"
    )]
    RecordTooLarge {
        /// Bytes it takes at most.
        bytes: usize,
        /// The largest record that fits into this producer's memory and into a request.
        limit: usize,
    },
    /// The broker takes no record of this size.
    #[error(
        "a batch with only this record has {bytes} bytes, which is too large for topic {topic}; raise the topic's max.message.bytes, or send a smaller record"
    )]
    RecordRefused {
        /// Bytes of the batch that held it alone.
        bytes: usize,
        /// The topic's name.
        topic: String,
    },
    /// The topic has no such partition.
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition {
        /// The topic's name.
        topic: String,
        /// The partition asked for.
        partition: i32,
    },
    /// The broker refused the batch for good.
    #[error("producing to {topic}-{partition} failed with {code}{}", detail(.message))]
    Broker {
        /// The topic's name.
        topic: String,
        /// The partition's number.
        partition: i32,
        /// Kafka's error.
        code: ErrorCode,
        /// The broker's explanation, where it gave one.
        message: Option<String>,
    },
    /// The topic cannot be produced to.
    #[error("cannot produce to topic {topic}: {code}")]
    Topic {
        /// The topic's name.
        topic: String,
        /// Kafka's error.
        code: ErrorCode,
    },
    /// Not delivered in time.
    #[error("the record was not delivered within {waited:?}{}", last_attempt(.last))]
    DeliveryTimeout {
        /// The delivery timeout.
        waited: Duration,
        /// Whether an attempt may have been written although no answer came.
        may_be_written: bool,
        /// The last failure, if there was one.
        last: Option<String>,
    },
    /// The batch could not be built.
    #[error("the record batch cannot be built")]
    Records(#[source] Arc<RecordsError>),
    /// The request could not be sent or its answer not be read, and trying again would not help.
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    /// Sequence numbers and log no longer agree and a batch may have been written: going on could lose or repeat
    /// records. Every later `send` fails, too; make a new producer and start from what was confirmed.
    #[error(
        "{topic}-{partition} returned {code} after an attempt whose outcome is unknown; this error is fatal for the producer"
    )]
    Fatal {
        /// The topic's name.
        topic: String,
        /// The partition's number.
        partition: i32,
        /// What the broker answered.
        code: ErrorCode,
    },
    /// The record's transaction is aborted: readers of committed records will never see it.
    #[error("the record's transaction was aborted")]
    TransactionAborted {
        /// Why.
        #[source]
        source: Arc<AbortCause>,
    },
    /// No producer id could be had.
    #[error("the broker did not assign a producer id: {code}{}", crate::error::missing_acl("InitProducerId", *.code))]
    NoProducerId {
        /// Kafka's error.
        code: ErrorCode,
    },
    /// The producer or its client was shut down.
    #[error("the producer is closed")]
    Closed,
}

impl ProduceError {
    /// Kafka's error code, where a broker gave one or where one says the same.
    #[must_use]
    pub fn error_code(&self) -> Option<ErrorCode> {
        match self {
            Self::Broker { code, .. }
            | Self::Topic { code, .. }
            | Self::Fatal { code, .. }
            | Self::NoProducerId { code } => Some(*code),
            Self::RecordTooLarge { .. } | Self::RecordRefused { .. } => Some(ErrorCode::MessageTooLarge),
            Self::UnknownPartition { .. } => Some(ErrorCode::UnknownTopicOrPartition),
            Self::DeliveryTimeout { .. } => Some(ErrorCode::RequestTimedOut),
            Self::Connection(error) => error.error_code(),
            Self::TransactionAborted { source } => source.error_code(),
            Self::Records(_) | Self::Closed => None,
        }
    }
}

fn last_attempt(last: &Option<String>) -> String {
    last.as_ref().map_or_else(String::new, |text| format!("; last error: {text}"))
}
