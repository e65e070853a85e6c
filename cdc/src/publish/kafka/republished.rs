//! The header of a copy that `outbox republish` or a repair has published.
//!
//! A copy has another producer than the connector's records, so only this header tells a recovery whose it is. Its value is
//! the time at which the row was read, a space, and the connector's transactional id.

use pillion_client::{ConsumedRecord, Header};
use pillion_trace_context::clock::now_ms;

const NAME: &str = "pillion.republished";

pub(super) fn header(source: &str) -> Header {
    Header { key: NAME.into(), value: Some(format!("{} {source}", now_ms()).into()) }
}

/// The time at which the outbox of `source` had the record's row, if the record is a copy of such a row.
pub(crate) fn copied_at_ms(record: &ConsumedRecord, source: &str) -> Option<i64> {
    let value = record.headers.iter().find(|header| *header.key == *NAME)?.value.as_deref()?;
    let (time_ms, owner) = str::from_utf8(value).ok()?.split_once(' ')?;
    time_ms.parse().ok().filter(|_| owner == source)
}
