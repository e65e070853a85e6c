//! The transaction since which every row that the connector has passed was published or has a dead letter.
//!
//! A position does not show that: the connector may have started after a row, or skipped it. `outbox.retention.ms`
//! deletes only rows that the mark covers.
//!
//! The mark is a header of each progress record. A run that cannot vouch for its rows, such as one with `on.error=skip`
//! or of an earlier release, omits the header, so the next run begins a new mark.

use parking_lot::Mutex;
use pillion_client::Header;
use pillion_trace_context::clock::now_ms;
use serde::{Deserialize, Serialize};

use super::publication_times::PublicationTimes;

pub(super) const HEADER: &str = "published-since";

/// A row's commit LSN and ordinal.
pub(crate) type LetterPosition = (u64, u64);

/// The mark of a connector. All fields are stored.
///
/// The events named below are methods of [`ProgressHeaders`](super::headers::ProgressHeaders). `resume` loads the stored
/// mark. `started` creates one, as does `recovering` for an empty broker, and `started_without_mark` removes it. A mark
/// *restarts* when rows may have been skipped: at `snapshot_lost_position`, `polling_assumed_published`, `letters_lost`,
/// and a `recovering` that may skip rows. It is *rebased* when `recovering` finds a server with another history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The first covered transaction, as an id with its epoch. It is set at creation. A restart or a rebase moves it.
    /// So does a recovery after tables have rejoined the publication, if `covers_all` is set and `has_joined` is not.
    pub(crate) since: i64,
    /// Whether no table has an earlier row, or a snapshot publishes those too. A new mark has it if an initial
    /// snapshot or a recovery publishes every row, and otherwise `earlier_rows_gone` sets it. A restart clears it, and so
    /// does a rebase if `has_joined` is set.
    #[serde(rename = "has_snapshot", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) covers_all: bool,
    /// Whether a table has joined since, whose earlier rows are not covered. `pruning_found_join` sets it, and a rebase
    /// clears it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_joined: bool,
    /// A hash of the settings that select the rows. It is set at creation, and never changes.
    pub(crate) scope: u32,
    /// The dead letters under this mark. `letter_sent` adds one, `letters_lost` subtracts some, and a rebase clears them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) letters: Option<SentLetters>,
    /// The rows that precede `since`. `earlier_rows_counted` sets it, and a restart or a rebase clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) earlier: Option<EarlierRows>,
    /// The times by which rows had been published. `publication_observed` adds one, and a rebase clears them.
    #[serde(default, skip_serializing_if = "PublicationTimes::is_empty")]
    pub(crate) published: PublicationTimes,
}

impl Mark {
    /// The mark of a progress record. One that cannot be read counts as missing.
    pub(crate) fn of(headers: &[Header]) -> Option<Mark> {
        let header = headers.iter().find(|header| &*header.key == HEADER)?;
        serde_json::from_slice(header.value.as_deref()?).ok()
    }
}

/// The rows that preceded a mark when pruning first counted them. An update hides that a row is one of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EarlierRows {
    pub(crate) count: i64,
    /// The time of the latest, in milliseconds since 1970.
    pub(crate) until_ms: i64,
    /// The number of updates in the tables' statistics.
    #[serde(default)]
    pub(crate) updates: i64,
}

/// The dead letters that were sent under a mark. If their topic has fewer, a row without a letter may be unpublished.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SentLetters {
    pub(crate) count: u64,
    pub(crate) first: LetterPosition,
    pub(crate) last: LetterPosition,
    /// A time by which the last had been sent.
    #[serde(default = "now_ms")]
    pub(crate) last_ms: i64,
    /// The same for the lost letters that `count` no longer includes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lost_ms: Option<i64>,
}

/// The mark of a running connector.
#[derive(Debug, Default)]
pub(super) struct SharedMark(Mutex<Option<Mark>>);

impl SharedMark {
    pub(super) fn get(&self) -> Option<Mark> {
        self.0.lock().clone()
    }

    pub(super) fn set(&self, mark: Option<Mark>) {
        *self.0.lock() = mark;
    }

    /// The header for the next progress record.
    pub(super) fn header(&self) -> Option<Header> {
        Some(Header { key: HEADER.into(), value: Some(serde_json::to_vec(&self.get()?).ok()?.into()) })
    }

    /// Counts a letter, unless it is being sent again.
    pub(super) fn add_letter(&self, position: LetterPosition) {
        let mut mark = self.0.lock();
        let Some(Mark { letters, .. }) = &mut *mark else { return };
        match letters {
            Some(sent) if position <= sent.last => {}
            Some(sent) => (sent.count, sent.last, sent.last_ms) = (sent.count + 1, position, now_ms()),
            None => {
                *letters =
                    Some(SentLetters { count: 1, first: position, last: position, last_ms: now_ms(), lost_ms: None })
            }
        }
    }

    /// Changes the mark that began at transaction `since`, unless it has restarted meanwhile.
    pub(super) fn update(&self, since: i64, change: impl FnOnce(&mut Mark)) {
        if let Some(mark) = self.0.lock().as_mut().filter(|mark| mark.since == since) {
            change(mark);
        }
    }

    pub(super) fn note_joined(&self) {
        self.0.lock().iter_mut().for_each(|mark| mark.has_joined = true);
    }

    /// Moves a mark that covers every row to transaction `since`, after a recovery has published the rows in between. A
    /// change of the publication during the gap then keeps no row.
    pub(super) fn extend(&self, since: i64) {
        if let Some(mark) = self.0.lock().as_mut().filter(|mark| mark.covers_all && !mark.has_joined) {
            mark.since = since;
        }
    }

    /// Continues at transaction `since` on a server where the earlier transaction ids and positions mean nothing.
    pub(super) fn rebase(&self, since: i64) {
        if let Some(mark) = &mut *self.0.lock() {
            *mark = Mark {
                since,
                covers_all: mark.covers_all && !mark.has_joined,
                has_joined: false,
                letters: None,
                earlier: None,
                published: PublicationTimes::default(),
                ..*mark
            };
        }
    }

    /// Stops vouching for the rows before transaction `since`, and for `lost_letters` of their letters.
    pub(super) fn restart(&self, since: i64, lost_letters: u64) {
        let mut mark = self.0.lock();
        let Some(mark) = &mut *mark else { return };
        (mark.since, mark.covers_all, mark.earlier) = (since, false, None);
        if let Some(sent) = &mut mark.letters
            && lost_letters > 0
        {
            (sent.count, sent.lost_ms) = (sent.count.saturating_sub(lost_letters), Some(sent.last_ms));
        }
    }
}

/// The position of a connector's dead letter. `header` returns the value of one of its headers.
pub(crate) fn letter_position<'a>(header: impl Fn(&str) -> Option<&'a [u8]>) -> Option<LetterPosition> {
    let text = |name| str::from_utf8(header(name)?).ok();
    let lsn: crate::postgres::Lsn = text("pillion.dead-letter.lsn")?.parse().ok()?;
    Some((lsn.as_u64(), text("pillion.dead-letter.ordinal")?.parse().ok()?))
}
