//! The protocol's error codes for the broker's own errors.

use pillion_wire::ErrorCode;

use crate::config::{ConfigError, DynamicConfigError};
use crate::partition::AppendError;
use crate::state::{SettingsChangeError, TopicChangeError};
use crate::storage::log::{LogError, MarkerError, SequenceError};

impl From<&AppendError> for ErrorCode {
    fn from(error: &AppendError) -> Self {
        match error {
            AppendError::Sequence(SequenceError::StaleEpoch { .. }) => Self::InvalidProducerEpoch,
            AppendError::Sequence(SequenceError::OutOfOrder { .. }) => Self::OutOfOrderSequenceNumber,
            AppendError::Sequence(SequenceError::TransactionOpen { .. }) => Self::InvalidTxnState,
            AppendError::Marker(MarkerError::StaleEpoch { .. }) => Self::InvalidProducerEpoch,
            AppendError::Marker(MarkerError::CoordinatorFenced { .. }) => Self::TransactionCoordinatorFenced,
            AppendError::TransactionEnded => Self::ConcurrentTransactions,
            AppendError::NotLeader => Self::NotLeaderOrFollower,
            AppendError::CommitsBlocked => Self::NotEnoughReplicas,
            AppendError::Deleted => Self::UnknownTopicOrPartition,
            AppendError::Log(_)
            | AppendError::Offline
            | AppendError::Unreadable(_)
            | AppendError::OutOfSpace
            | AppendError::ProducerLimit => Self::KafkaStorageError,
        }
    }
}

impl From<&LogError> for ErrorCode {
    fn from(error: &LogError) -> Self {
        match error {
            LogError::OffsetOutOfRange { .. } => Self::OffsetOutOfRange,
            LogError::Deleted => Self::UnknownTopicOrPartition,
            LogError::Io { .. }
            | LogError::Damaged { .. }
            | LogError::NotCached
            | LogError::Shortened { .. }
            | LogError::Offline(_) => Self::KafkaStorageError,
        }
    }
}

impl From<&TopicChangeError> for ErrorCode {
    fn from(error: &TopicChangeError) -> Self {
        match error {
            TopicChangeError::Exists(_) => Self::TopicAlreadyExists,
            TopicChangeError::Collides { .. } | TopicChangeError::DiffersInCase { .. } => Self::InvalidTopicException,
            TopicChangeError::Unknown => Self::UnknownTopicOrPartition,
            TopicChangeError::Config(_) => Self::InvalidConfig,
            TopicChangeError::Catalogue(error) if error.is_not_leader() => Self::NotController,
            TopicChangeError::Catalogue(_) | TopicChangeError::Log(_) | TopicChangeError::Io { .. } => {
                Self::KafkaStorageError
            }
        }
    }
}

impl From<&SettingsChangeError> for ErrorCode {
    fn from(error: &SettingsChangeError) -> Self {
        match error {
            SettingsChangeError::Config(DynamicConfigError::ReadOnly(_)) => Self::InvalidRequest,
            SettingsChangeError::Config(DynamicConfigError::NoList(_) | DynamicConfigError::Security(_)) => {
                Self::InvalidConfig
            }
            // A value that is none is an INVALID_REQUEST of a broker's, and an INVALID_CONFIG of a topic's.
            SettingsChangeError::Config(DynamicConfigError::Invalid(ConfigError::InvalidValue { .. })) => {
                Self::InvalidRequest
            }
            SettingsChangeError::Config(DynamicConfigError::Invalid(ConfigError::UnknownKey { .. })) => {
                Self::InvalidConfig
            }
            SettingsChangeError::Catalogue(error) if error.is_not_leader() => Self::NotController,
            SettingsChangeError::Catalogue(_) => Self::KafkaStorageError,
        }
    }
}
