//! What a broker's error says about a batch. Pure.

use pillion_wire::ErrorCode;

/// What an answer means for the batch it answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is in the log, now or from an earlier attempt.
    Written,
    /// It may succeed later.
    Retry {
        /// Whether this attempt may have put it into the log all the same.
        may_be_written: bool,
    },
    /// The broker's last sequence number is not the one before the batch's, or it does not know the producer.
    SequenceBroken,
    /// It is larger than the topic allows, and not in the log.
    TooLarge,
    /// Not written because of one of its records; the others would be taken without it.
    InvalidRecord,
    /// It will never succeed.
    Refused {
        /// Whether it may be in the log all the same.
        may_be_written: bool,
    },
}

/// The verdict of an error code.
pub(super) fn judge(code: ErrorCode) -> Verdict {
    match code {
        // A duplicate older than the five batches a broker remembers is answered without its offset.
        ErrorCode::None | ErrorCode::DuplicateSequenceNumber => Verdict::Written,
        // A leader that is replaced while an appended batch waits for its followers returns NOT_LEADER_OR_FOLLOWER.
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut
        | ErrorCode::NetworkException
        | ErrorCode::KafkaStorageError => Verdict::Retry { may_be_written: true },
        ErrorCode::OutOfOrderSequenceNumber
        | ErrorCode::UnknownProducerId
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::InvalidProducerIdMapping => Verdict::SequenceBroken,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => Verdict::TooLarge,
        ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp => Verdict::InvalidRecord,
        code if code.is_retriable() => Verdict::Retry { may_be_written: false },
        ErrorCode::UnknownServerError => Verdict::Refused { may_be_written: true },
        _ => Verdict::Refused { may_be_written: false },
    }
}
