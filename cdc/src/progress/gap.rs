//! The record of a start at which a flag let the connector skip or repeat events.
//!
//! It is a header of each progress record until it is dismissed. So it is committed together with the position that
//! passes the gap, and it follows the connector to another process or member.

use std::ops::Range;

use parking_lot::Mutex;
use pillion_client::Header;
use pillion_trace_context::clock::now_ms;
use serde::{Deserialize, Serialize};

pub(super) const HEADER: &str = "accepted-gap";
const CAUSES_MAX: usize = 4;
/// These words are part of the stored format, because they distinguish the kinds of cause.
const RECOVERY_PREFIX: &str = "a recovery ran";
/// Every cause about an added table ends with these words.
const ADDED_TABLE_SUFFIX: &str = "added to the connector";
const JOIN_SUFFIX: &str = ", and any rows that were written while it was outside are not published";

/// The gaps that were accepted since the last dismissal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// Changes with each further gap, so that nobody dismisses one unseen.
    pub id: String,
    /// The time of the first, in milliseconds since 1970.
    pub time_ms: i64,
    /// The causes of the first and of the latest ones.
    pub causes: Vec<GapCause>,
    /// The periods whose rows were skipped, as far as they are known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_ms: Vec<Range<i64>>,
}

/// The cause of a gap. It is stored as the text that users see.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum GapCause {
    /// A recovery had doubts or risks.
    Recovery(String),
    /// A table had rows when it joined the publication.
    Join(String),
    /// The connector has moved past rows that it may not have published.
    Skip(String),
}

impl From<String> for GapCause {
    fn from(text: String) -> Self {
        if let Some(detail) = text.strip_prefix(RECOVERY_PREFIX) {
            Self::Recovery(detail.trim_start().to_owned())
        } else if let Some(detail) = text.strip_suffix(JOIN_SUFFIX) {
            Self::Join(detail.to_owned())
        } else {
            Self::Skip(text)
        }
    }
}

impl From<GapCause> for String {
    fn from(cause: GapCause) -> Self {
        match cause {
            GapCause::Recovery(detail) => format!("{RECOVERY_PREFIX} {detail}"),
            GapCause::Join(detail) => detail + JOIN_SUFFIX,
            GapCause::Skip(text) => text,
        }
    }
}

impl Gap {
    /// The texts of its causes.
    pub fn descriptions(&self) -> Vec<String> {
        self.causes.iter().cloned().map(String::from).collect()
    }

    /// Whether the connector may have moved past unpublished rows.
    pub(crate) fn has_skipped_rows(&self) -> bool {
        !self.skipped_ms.is_empty() || self.causes.iter().any(|cause| !matches!(cause, GapCause::Recovery(_)))
    }

    /// Whether the rows of an added table are unpublished, however old they are.
    pub fn has_added_table(&self) -> bool {
        self.causes.iter().any(|cause| matches!(cause, GapCause::Skip(text) if text.ends_with(ADDED_TABLE_SUFFIX)))
    }

    /// The gap of a progress record.
    pub(crate) fn of(headers: &[Header]) -> Option<Gap> {
        let shared = SharedGap::default();
        shared.resume(headers);
        shared.get()
    }
}

/// The gap of a running connector.
#[derive(Debug, Default)]
pub(super) struct SharedGap(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    gap: Option<Gap>,
    needs_commit: bool,
    /// Whether it is [stored in the database](super::recreated_slot) instead.
    is_in_database: bool,
}

impl SharedGap {
    pub(super) fn get(&self) -> Option<Gap> {
        self.0.lock().gap.clone()
    }

    /// Adds a gap, unless it is the last one again because its session ended before a commit.
    pub(super) fn accept(&self, cause: String) {
        self.accept_since(GapCause::Skip(cause), None);
    }

    /// As [`accept`](Self::accept), for a gap that skips the rows written from `since_ms` until now.
    pub(super) fn accept_since(&self, cause: GapCause, since_ms: Option<i64>) {
        let time_ms = now_ms();
        let mut state = self.0.lock();
        let gap =
            state.gap.get_or_insert(Gap { id: String::new(), time_ms, causes: Vec::new(), skipped_ms: Vec::new() });
        if gap.causes.last() == Some(&cause) {
            return;
        }
        if gap.causes.len() >= CAUSES_MAX {
            gap.causes.remove(1);
        }
        gap.id = format!("gap-{:08x}", rand::random::<u32>());
        gap.causes.push(cause);
        gap.skipped_ms.truncate(CAUSES_MAX - 1);
        gap.skipped_ms.extend(since_ms.map(|since_ms| since_ms..time_ms));
    }

    /// Removes the reports of tables that joined the publication, if a recovery from `since_ms` publishes their rows.
    pub(super) fn fill_joins(&self, since_ms: i64) {
        let mut state = self.0.lock();
        let Some(gap) = &mut state.gap else { return };
        let has_other_skips = gap.causes.iter().any(|cause| matches!(cause, GapCause::Skip(_)));
        if has_other_skips || gap.skipped_ms.iter().any(|period| period.start < since_ms) {
            return;
        }
        gap.causes.retain(|cause| !matches!(cause, GapCause::Join(_)));
        gap.skipped_ms.clear();
        state.gap.take_if(|gap| gap.causes.is_empty());
    }

    /// Takes the gap that the database has, unless this process knows one.
    pub(super) fn resume_from_database(&self, stored: Option<Gap>) {
        let mut state = self.0.lock();
        (state.gap, state.is_in_database) = (state.gap.take().or(stored), true);
    }

    pub(super) fn is_in_database(&self) -> bool {
        self.0.lock().is_in_database
    }

    /// Removes the gap if it has this id, and asks for a commit.
    pub(super) fn dismiss(&self, id: &str) -> Option<Gap> {
        let mut state = self.0.lock();
        let gap = state.gap.take_if(|gap| gap.id == id)?;
        state.needs_commit = !state.is_in_database;
        Some(gap)
    }

    /// Undoes a dismissal that was not committed in time.
    pub(super) fn restore(&self, gap: Gap) {
        let mut state = self.0.lock();
        state.gap.get_or_insert(gap);
        state.needs_commit = true;
    }

    /// Has even an idle connector store the gap.
    pub(super) fn request_commit(&self) {
        self.0.lock().needs_commit = true;
    }

    /// Whether a change waits for the next progress record.
    pub(super) fn needs_commit(&self) -> bool {
        self.0.lock().needs_commit
    }

    /// Takes the gap of a progress record.
    pub(super) fn resume(&self, headers: &[Header]) {
        let value = headers.iter().find(|header| &*header.key == HEADER).and_then(|header| header.value.as_deref());
        let read = value.map(serde_json::from_slice).transpose();
        let is_unreadable = read.is_err();
        *self.0.lock() = State { gap: read.unwrap_or_default(), ..State::default() };
        if is_unreadable {
            self.accept("the record of an earlier gap cannot be read".to_owned());
        }
    }

    /// The header for the next progress record.
    pub(super) fn header(&self) -> Option<Header> {
        let mut state = self.0.lock();
        state.needs_commit = false;
        Some(Header { key: HEADER.into(), value: Some(serde_json::to_vec(state.gap.as_ref()?).ok()?.into()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_carried_by_the_progress_until_its_latest_id_is_dismissed() {
        let (first, second) = (SharedGap::default(), SharedGap::default());
        first.accept("0".to_owned());
        second.resume(&Vec::from_iter(first.header()));
        second.accept("0".to_owned());
        assert_eq!(second.get(), first.get());
        (1..9).for_each(|cause| second.accept(cause.to_string()));
        assert_eq!(second.dismiss(&first.get().unwrap().id), None);
        assert_eq!(second.dismiss(&second.get().unwrap().id).unwrap().descriptions(), ["0", "6", "7", "8"]);
        assert!(second.needs_commit() && second.header().is_none() && !second.needs_commit());
    }

    #[test]
    fn the_causes_of_earlier_releases_keep_their_meaning_and_text() {
        let joined = "t joined, and any rows that were written while it was outside are not published";
        for (text, cause) in [
            ("a recovery ran because of this", GapCause::Recovery("because of this".to_owned())),
            (joined, GapCause::Join("t joined".to_owned())),
            ("events were skipped", GapCause::Skip("events were skipped".to_owned())),
        ] {
            assert_eq!(serde_json::from_value::<GapCause>(text.into()).unwrap(), cause);
            assert_eq!(serde_json::to_value(cause).unwrap(), text);
        }
    }

    #[test]
    fn an_unreadable_header_is_still_a_gap() {
        let gap = SharedGap::default();
        gap.resume(&[Header { key: HEADER.into(), value: Some("[".into()) }]);
        assert!(gap.get().is_some());
    }
}
