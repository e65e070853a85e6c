//! One partition's acknowledgements in a request, and the checks that need no state.

use pillion_wire::ErrorCode;
use pillion_wire::messages::share_fetch::AcknowledgementBatch;

use super::Refusal;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    /// Extends the lock (KIP-1222).
    Renew,
}

/// The outcome of the offsets `first..=last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Acknowledgement {
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) outcome: Outcome,
}

/// Turns a request's batches into ascending ranges that do not overlap. `is_renewal` is the request's `IsRenewAck`.
///
/// # Errors
/// Kafka's error for the first malformed batch.
pub(crate) fn parse(batches: &[AcknowledgementBatch], is_renewal: bool) -> Result<Vec<Acknowledgement>, Refusal> {
    let invalid = |message| Err((ErrorCode::InvalidRequest, message));
    let mut parsed: Vec<Acknowledgement> = Vec::new();
    for AcknowledgementBatch { first_offset, last_offset, acknowledge_types } in batches {
        let (first, last, types) = (*first_offset, *last_offset, acknowledge_types.len() as i64);
        let previous = parsed.last().map_or(-1, |previous| previous.last);
        if first < 0 || first > last || first < previous {
            return invalid("acknowledgement batches must have ascending offsets and must not overlap");
        }
        if first == previous {
            return Err((ErrorCode::InvalidRecordState, "an offset is acknowledged twice"));
        }
        if types == 0 || (types > 1 && types - 1 != last - first) {
            return invalid("an acknowledgement batch needs one type, or one type for each offset");
        }
        for (index, code) in (0..).zip(acknowledge_types) {
            let outcome = match code {
                0 => Outcome::Gap,
                1 => Outcome::Accept,
                2 => Outcome::Release,
                3 => Outcome::Reject,
                4 if is_renewal => Outcome::Renew,
                4 => return invalid("a request that renews locks must set IsRenewAck"),
                _ => return invalid("unknown acknowledgement type"),
            };
            let (first, last) = if types == 1 { (first, last) } else { (first + index, first + index) };
            match parsed.last_mut() {
                Some(before) if before.outcome == outcome && before.last == first - 1 => before.last = last,
                _ => parsed.push(Acknowledgement { first, last, outcome }),
            }
        }
    }
    Ok(parsed)
}
