//! Which of the client's errors pass by themselves, which are one record's, and which need a person.

use pillion_client::{
    AbortCause, AdminError, ClientError, ErrorCode, ProduceError, TransactionError, TransactionErrorClass,
};
use pillion_trace_context::causes;

use crate::progress::ReadingError;
use crate::publish::PublishError;
use crate::router::SIZE_LIMITS;

pub(super) fn of_client(error: ClientError) -> PublishError {
    if error.needs_other_settings() {
        return PublishError::Refused(error.into());
    }
    of_code(error.error_code(), error)
}

pub(super) fn of_admin(error: AdminError) -> PublishError {
    if is_refused_setting(&error) { PublishError::Refused(error.into()) } else { of_code(error.error_code(), error) }
}

/// Whether a topic needs another configuration, of ours or of the broker's. A replication factor may be impossible only
/// as long as a broker is down.
pub(super) fn is_refused_setting(error: &AdminError) -> bool {
    let code = error.error_code();
    matches!(code, Some(ErrorCode::InvalidPartitions | ErrorCode::InvalidConfig | ErrorCode::PolicyViolation))
}

pub(super) fn of_produce(error: ProduceError) -> PublishError {
    match error {
        _ if matches!(error.error_code(), Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge))
            && !matches!(error, ProduceError::TransactionAborted { .. }) =>
        {
            PublishError::RecordRefused(format!("{}. {SIZE_LIMITS}", causes::text(&error)).into())
        }
        ProduceError::UnknownPartition { .. } | ProduceError::Records(_) => PublishError::RecordRefused(error.into()),
        ProduceError::TransactionAborted { ref source } => of_abort(&source.clone(), error),
        _ => of_code(error.error_code(), error),
    }
}

/// `error` tells of a transaction that was aborted for `cause`.
fn of_abort<E: std::error::Error + Send + Sync + 'static>(cause: &AbortCause, error: E) -> PublishError {
    let AbortCause::Record(record) = cause else { return PublishError::Unavailable(error.into()) };
    match of_produce(record.clone()) {
        // Which record it was, its own acknowledgement tells.
        PublishError::RecordRefused(_) => PublishError::TransactionRefused(error.into()),
        refused @ PublishError::Refused(_) => refused,
        _ => PublishError::Unavailable(error.into()),
    }
}

pub(super) fn of_transaction(error: TransactionError) -> PublishError {
    if let TransactionError::Aborted { source, .. } = &error
        && matches!(**source, AbortCause::Record(_))
    {
        return of_abort(&source.clone(), error);
    }
    // The broker has refused an abort, because the request whose response was lost had decided the commit.
    if let TransactionError::OutcomeUnknown { source: Some(source), .. } = &error
        && source.error_code() == Some(ErrorCode::InvalidTxnState)
    {
        let reason = "a commit was not acknowledged, so the connector resumes from its stored progress";
        return PublishError::Unavailable(reason.into());
    }
    if error.error_code() == Some(ErrorCode::TopicAuthorizationFailed) {
        return PublishError::Refused(error.into());
    }
    match error.class() {
        TransactionErrorClass::InvalidConfiguration => PublishError::Refused(error.into()),
        // Fenced, too: we hold the slot, so whoever fenced us no longer has it, or will not for long.
        _ => PublishError::Unavailable(error.into()),
    }
}

pub(super) fn of_reading(error: ReadingError) -> PublishError {
    match &error {
        ReadingError::Record { .. } | ReadingError::Moved { .. } => PublishError::Refused(error.into()),
        ReadingError::Client { source, .. } => of_code(source.error_code(), error),
        ReadingError::Offsets { source, .. } => of_code(source.error_code(), error),
        ReadingError::TimedOut { .. } => PublishError::Unavailable(error.into()),
    }
}

fn of_code<E: std::error::Error + Send + Sync + 'static>(code: Option<ErrorCode>, error: E) -> PublishError {
    match code {
        // The producer halves a batch that is refused for one of its records, until that one is alone.
        Some(
            ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidTopicException
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp,
        ) => PublishError::RecordRefused(error.into()),
        Some(
            ErrorCode::TopicAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed
            | ErrorCode::SaslAuthenticationFailed
            | ErrorCode::UnsupportedSaslMechanism
            | ErrorCode::UnsupportedVersion,
        ) => PublishError::Refused(error.into()),
        _ => PublishError::Unavailable(error.into()),
    }
}
