//! The transaction since which every row that the connector has passed was published or has a dead letter.
//!
//! A position does not show that: the connector may have started after a row, or skipped it. `outbox.retention.ms`
//! deletes only rows that the mark covers.
//!
//! The mark is a header of each progress record. A run that cannot vouch for its rows, such as one with `on.error=skip`
//! or of an earlier release, omits the header, so the next run begins a new mark.

use std::sync::Arc;

use parking_lot::Mutex;
use pillion_client::Header;
use serde::{Deserialize, Serialize};

const HEADER: &str = "published-since";

/// A row's commit LSN and ordinal.
pub(crate) type LetterPosition = (u64, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// A transaction id with its epoch.
    pub(crate) since: i64,
    /// Whether no table has an earlier row, or a snapshot publishes those too.
    #[serde(rename = "has_snapshot", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) covers_all: bool,
    /// A hash of the settings that select the rows.
    pub(crate) scope: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) letters: Option<SentLetters>,
}

/// The dead letters that were sent under a mark. If their topic has fewer, a row without a letter may be unpublished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SentLetters {
    pub(crate) count: u64,
    pub(crate) first: LetterPosition,
    pub(crate) last: LetterPosition,
}

/// The mark of a running connector. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedMark(Arc<Mutex<Option<Mark>>>);

impl SharedMark {
    pub(crate) fn get(&self) -> Option<Mark> {
        *self.0.lock()
    }

    pub(crate) fn set(&self, mark: Option<Mark>) {
        *self.0.lock() = mark;
    }

    /// Takes the mark of a progress record. One that cannot be read counts as missing.
    pub(crate) fn resume(&self, headers: &[Header]) {
        let header = headers.iter().find(|header| &*header.key == HEADER);
        self.set(header.and_then(|header| serde_json::from_slice(header.value.as_deref()?).ok()));
    }

    /// The header for the next progress record.
    pub(crate) fn header(&self) -> Option<Header> {
        Some(Header { key: HEADER.into(), value: Some(serde_json::to_vec(&self.get()?).ok()?.into()) })
    }

    /// Counts a letter, unless it is being sent again.
    pub(crate) fn add_letter(&self, position: LetterPosition) {
        let mut mark = self.0.lock();
        let Some(Mark { letters, .. }) = &mut *mark else { return };
        match letters {
            Some(sent) if position <= sent.last => {}
            Some(sent) => (sent.count, sent.last) = (sent.count + 1, position),
            None => *letters = Some(SentLetters { count: 1, first: position, last: position }),
        }
    }

    /// Notes that no row precedes transaction `since`, unless the mark has restarted meanwhile.
    pub(crate) fn cover_all(&self, since: i64) {
        if let Some(mark) = self.0.lock().as_mut().filter(|mark| mark.since == since) {
            mark.covers_all = true;
        }
    }

    /// Stops vouching for the rows before transaction `since`, and for `lost_letters` of their letters.
    pub(crate) fn restart(&self, since: i64, lost_letters: u64) {
        let mut mark = self.0.lock();
        let Some(mark) = &mut *mark else { return };
        (mark.since, mark.covers_all) = (since, false);
        if let Some(sent) = &mut mark.letters {
            sent.count = sent.count.saturating_sub(lost_letters);
        }
    }
}

/// The position of a connector's dead letter. `header` returns the value of one of its headers.
pub(crate) fn letter_position<'a>(header: impl Fn(&str) -> Option<&'a [u8]>) -> Option<LetterPosition> {
    let text = |name| str::from_utf8(header(name)?).ok();
    let lsn: crate::postgres::Lsn = text("pillion.dead-letter.lsn")?.parse().ok()?;
    Some((lsn.as_u64(), text("pillion.dead-letter.ordinal")?.parse().ok()?))
}
