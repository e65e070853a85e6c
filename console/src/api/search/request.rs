//! The parameters of a search, and the offsets that they select in each partition.

use std::ops::Range;

use serde::Deserialize;

use super::cursor::Cursor;
use super::lane::{Direction, Lane};
use crate::api::error::ApiError;
use crate::api::filter::{Filter, Subject};

/// The records of a page by default, and at most.
const LIMIT: usize = 50;
const LIMIT_MAX: usize = 200;

#[derive(Debug, Deserialize)]
pub(in crate::api) struct Request {
    pub(super) topic: String,
    /// All partitions if it is absent.
    partition: Option<i32>,
    #[serde(default)]
    from: Start,
    /// The first offset, with `from=offset`.
    offset: Option<i64>,
    /// The earliest timestamp in milliseconds since the Unix epoch, with `from=time`.
    time: Option<i64>,
    limit: Option<usize>,
    /// Text that the key contains.
    #[serde(default)]
    key: String,
    /// Whether `key` is the whole key, in any spelling that a timeline takes.
    #[serde(default)]
    exact: bool,
    /// Text that the value contains.
    #[serde(default)]
    value: String,
    /// `name`, or `name=text that its value contains`.
    #[serde(default)]
    header: String,
    /// The `resume` of the previous page.
    resume: Option<String>,
    /// The `tail` of an earlier response. With `from=latest`, it selects the records that were appended since.
    since: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Start {
    #[default]
    Latest,
    Earliest,
    Offset,
    Time,
}

/// The state of a partition when a page begins.
#[derive(Debug)]
pub(super) struct Log {
    pub(super) partition: i32,
    /// From the log start offset to the last stable offset.
    pub(super) offsets: Range<i64>,
    /// The first offset whose timestamp is at least [`Request::timestamp_min`].
    pub(super) timed_offset: Option<i64>,
    pub(super) has_open_transaction: bool,
}

impl Request {
    pub(super) fn wants(&self, partition: i32) -> bool {
        self.partition.is_none_or(|wanted| wanted == partition)
    }

    pub(super) fn limit(&self) -> usize {
        self.limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX)
    }

    pub(super) fn is_tail(&self) -> bool {
        self.from == Start::Latest && self.since.is_some()
    }

    pub(super) fn filter(&self) -> Filter {
        if self.exact && !self.key.is_empty() {
            Filter::new("", &self.value, &self.header).about(Subject::key(&self.key))
        } else {
            Filter::new(&self.key, &self.value, &self.header)
        }
    }

    pub(super) fn timestamp_min(&self) -> Result<Option<i64>, ApiError> {
        let missing = || ApiError::bad("from=time requires the parameter time, in milliseconds since the Unix epoch");
        (self.from == Start::Time).then(|| self.time.ok_or_else(missing)).transpose()
    }

    pub(super) fn lanes(&self, logs: &[Log]) -> Result<Vec<Lane>, ApiError> {
        let resume = parse_cursor("resume", self.resume.as_deref())?;
        let since = parse_cursor("since", self.since.as_deref())?.unwrap_or_default();
        let lane = |log: &Log| match self.from {
            Start::Latest => newest_first(log, resume.as_ref(), &since),
            Start::Earliest => oldest_first(log, resume.as_ref(), log.offsets.start),
            Start::Offset => oldest_first(log, resume.as_ref(), self.offset.unwrap_or(0)),
            Start::Time => oldest_first(log, resume.as_ref(), log.timed_offset.unwrap_or(log.offsets.end)),
        };
        Ok(logs.iter().map(lane).collect())
    }
}

/// A partition that the cursor lacks was added after the search began, and is read from `first`.
fn oldest_first(log: &Log, resume: Option<&Cursor>, first: i64) -> Lane {
    let place = resume.and_then(|cursor| cursor.get(log.partition));
    let start = place.map_or(first, |place| place.offset).max(log.offsets.start);
    Lane::new(log.partition, Direction::OldestFirst, start..log.offsets.end, place.and_then(|place| place.time))
}

/// A partition that `resume` lacks has only records that are newer than the search's first page.
fn newest_first(log: &Log, resume: Option<&Cursor>, since: &Cursor) -> Lane {
    let place = resume.and_then(|cursor| cursor.get(log.partition));
    let end = if resume.is_some() { place.map_or(0, |place| place.offset) } else { i64::MAX };
    // A log that ends before the tail's offset belongs to a recreated topic, so all of it is new.
    let followed = since.get(log.partition).map(|place| place.offset).filter(|offset| *offset <= log.offsets.end);
    let unread = followed.unwrap_or(0).max(log.offsets.start)..end.min(log.offsets.end);
    Lane::new(log.partition, Direction::NewestFirst, unread, place.and_then(|place| place.time))
}

fn parse_cursor(name: &str, text: Option<&str>) -> Result<Option<Cursor>, ApiError> {
    let invalid = || ApiError::bad(format!("{name} is invalid; pass the value of the previous response"));
    text.map(|text| Cursor::parse(text).ok_or_else(invalid)).transpose()
}
