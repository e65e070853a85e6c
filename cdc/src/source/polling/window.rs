//! Which rows are read together, in a form that outlives the process. Pure.
//!
//! A window holds the rows that were committed between two looks at the database: those that one snapshot sees and the
//! one before did not. What a snapshot sees is kept as [`Seen`]: every transaction below a horizon, and some above it.
//! Two of them say exactly which rows a window has, also when it is read again later.
//!
//! - No row is lost: whenever its transaction commits, it is in exactly one difference of two snapshots. A cursor over
//!   an id or a timestamp loses rows, for both are drawn before the commit: the row with id 7 may be committed after
//!   the row with id 9 was read, and nobody asks for 7 again.
//! - Windows are in commit order: a row of a later one was committed after this one's snapshot.
//! - A horizon alone (`pg_snapshot_xmin`, as the lower end of the next window) would lose none either, but what
//!   committed above it before a row below it would come after it, and one long transaction would hold up everything.
//! - The horizon is never beyond a transaction whose row was seen: ids that were given out and came to nothing are
//!   given out again after a crash of the server.
//! - The transactions above the horizon are named by what the rows have (`xmin`), not by the snapshot's own list: a row
//!   written under a savepoint has the id of the subtransaction, which that list leaves out.

use std::collections::BTreeSet;
use std::fmt::Write;

use thiserror::Error;

use crate::postgres::Lsn;
use crate::progress::Progress;
use crate::source::stored::TransactionIds;

/// Most transactions above the horizon that are kept: some 60 KB in a progress record. With more, which takes one
/// transaction that stays open while so many others commit, polling waits for it.
pub(crate) const AHEAD_MAX: usize = 20_000;

/// First word of a window's text: without an [`Origin`], and with one.
const FORMAT_1: &str = "polling1";
const FORMAT_2: &str = "polling2";

/// The transactions whose rows a snapshot sees.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Seen {
    /// Every transaction before this one.
    pub(crate) horizon: u64,
    /// And these, none of them before the horizon.
    pub(crate) ahead: BTreeSet<u64>,
}

impl Seen {
    /// What a snapshot sees whose oldest open transaction is `open`, when `latest` is the latest transaction of all rows
    /// it sees and `ahead` are those at or above `open`.
    pub(crate) fn next(&self, open: u64, latest: u64, ahead: impl IntoIterator<Item = u64>) -> Seen {
        let horizon = open.min(latest.saturating_add(1)).max(self.horizon);
        Seen { horizon, ahead: ahead.into_iter().filter(|id| *id >= horizon).collect() }
    }

    /// Whether it covers no transaction that can have written a row.
    pub(crate) fn is_nothing(&self) -> bool {
        self.horizon <= 1 && self.ahead.is_empty()
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        id < self.horizon || self.ahead.contains(&id)
    }

    /// Whether it covers a row, as SQL.
    pub(crate) fn condition(&self, ids: &TransactionIds) -> String {
        format!("({} OR {})", ids.below(self.horizon), ids.one_of(self.ahead.iter().copied()))
    }
}

/// What a window's transaction ids refer to. They mean nothing in another database, table or history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The database's OID.
    pub(crate) database: u32,
    /// The server's timeline; 0 if the role cannot read it.
    pub(crate) timeline: u32,
    /// The OIDs of the outbox tables.
    pub(crate) tables: Vec<u32>,
    /// The window's rows, by which a server on another timeline is verified.
    pub(crate) digest: Digest,
    /// `polling.transaction.column`.
    pub(crate) column: Option<String>,
}

/// A number of rows, and the wrapping sum of their hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Digest {
    pub(crate) rows: u64,
    pub(crate) hash: u64,
}

impl Origin {
    /// The origin in a progress record; `None` if it has no window, or one of format 1.
    pub(crate) fn of(progress: &Progress) -> Option<Origin> {
        Window::parse(progress.snapshot.as_deref()?).ok()?.origin
    }

    fn to_text(&self) -> String {
        let Origin { database, timeline, tables, digest: Digest { rows, hash }, column } = self;
        let tables: Vec<String> = tables.iter().map(u32::to_string).collect();
        format!("{database} {timeline} {} {rows} {hash} {}", tables.join(","), column.as_deref().unwrap_or_default())
    }

    fn parse(text: &str) -> Option<Origin> {
        let mut words = text.splitn(6, ' ');
        Some(Origin {
            database: words.next()?.parse().ok()?,
            timeline: words.next()?.parse().ok()?,
            tables: words.next()?.split_terminator(',').map(|oid| oid.parse().ok()).collect::<Option<_>>()?,
            digest: Digest { rows: words.next()?.parse().ok()?, hash: words.next()?.parse().ok()? },
            column: Some(words.next()?.to_owned()).filter(|column| !column.is_empty()),
        })
    }
}

/// One window.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Window {
    /// Its number, higher than the one before: the place of an LSN, which rows do not have.
    pub(crate) number: u64,
    /// What was seen before it.
    pub(crate) before: Seen,
    /// What is seen with it.
    pub(crate) after: Seen,
    /// `None` in a record of format 1.
    pub(crate) origin: Option<Origin>,
}

/// A text that is no window's.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the progress record is not from a polling connector. Use another slot.name for polling")]
pub(crate) struct WindowError;

impl Window {
    /// The position of its pseudo transaction.
    pub(crate) fn position(&self) -> Lsn {
        Lsn::new(self.number)
    }

    /// The position behind it.
    pub(crate) fn end(&self) -> Lsn {
        Lsn::new(self.number.saturating_add(1))
    }

    /// Whether a row is in it, as SQL.
    pub(crate) fn condition(&self, ids: &TransactionIds) -> String {
        let mut condition = ids.at_least(self.before.horizon);
        if !self.before.ahead.is_empty() {
            let _ = write!(condition, " AND NOT {}", ids.one_of(self.before.ahead.iter().copied()));
        }
        let _ = write!(condition, " AND {}", self.after.condition(ids));
        condition
    }

    /// For the progress record: `polling2 <number> <before> <after> <database> <timeline> <table>,… <rows> <hash>
    /// <column>`. `<before>` and `<after>` are `<horizon>[:<gap>,…]`, where a gap leads from the horizon or the previous id
    /// to the next one. `polling1` ends after `<after>`.
    pub(crate) fn to_text(&self) -> String {
        let mut text = format!("{} {}", if self.origin.is_some() { FORMAT_2 } else { FORMAT_1 }, self.number);
        for seen in [&self.before, &self.after] {
            let _ = write!(text, " {}", seen.horizon);
            let mut last = seen.horizon;
            for (index, id) in seen.ahead.iter().enumerate() {
                let _ = write!(text, "{}{}", if index == 0 { ':' } else { ',' }, id - last);
                last = *id;
            }
        }
        if let Some(origin) = &self.origin {
            let _ = write!(text, " {}", origin.to_text());
        }
        text
    }

    /// What [`to_text`](Self::to_text) made.
    ///
    /// # Errors
    /// [`WindowError`] for any other text.
    pub(crate) fn parse(text: &str) -> Result<Window, WindowError> {
        let mut words = text.splitn(5, ' ');
        let format = words.next();
        let number = words.next().and_then(|word| word.parse().ok()).ok_or(WindowError)?;
        let mut seen = || words.next().and_then(parse_seen).ok_or(WindowError);
        let (before, after) = (seen()?, seen()?);
        let origin = match (format, words.next()) {
            (Some(FORMAT_1), None) => None,
            (Some(FORMAT_2), Some(origin)) => Some(Origin::parse(origin).ok_or(WindowError)?),
            _ => return Err(WindowError),
        };
        Ok(Window { number, before, after, origin })
    }
}

fn parse_seen(word: &str) -> Option<Seen> {
    let (horizon, gaps) = word.split_once(':').unwrap_or((word, ""));
    let horizon = horizon.parse().ok()?;
    let mut seen = Seen { horizon, ahead: BTreeSet::new() };
    let mut last: u64 = horizon;
    for gap in gaps.split(',').filter(|gap| !gap.is_empty()) {
        last = last.checked_add(gap.parse().ok()?)?;
        seen.ahead.insert(last);
        if seen.ahead.len() > AHEAD_MAX {
            return None;
        }
    }
    Some(seen)
}

#[cfg(test)]
mod tests;
