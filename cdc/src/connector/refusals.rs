//! Rows the cluster refused, remembered while they are read again.
//!
//! A refused record spoils the transaction it was sent in, so everything since the last commit is sent again; this
//! tells which row to treat differently then.

use std::hash::{BuildHasher, Hash, Hasher, RandomState};

use super::row::RowPosition;
use crate::postgres::Lsn;
use crate::postgres::pgoutput::Cell;
use crate::progress::Progress;

/// Refused rows remembered; more than a few at a time would mean that a topic's limits do not fit what is written.
const REFUSALS_MAX: usize = 10_000;

/// What was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    /// The cluster's reason.
    pub(super) reason: String,
    /// Whether the record that was made in its place was refused, too.
    pub(super) is_final: bool,
}

/// Refused rows: few, for each one costs a session.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    rows: Vec<(RowPosition, Refusal)>,
    /// The last row of a transaction that was given up because of one of its rows, not known which.
    searched_to: Option<(Lsn, u64)>,
    /// Whether the row may be in a snapshot's next chunk, which comes at another position each time.
    searches_chunk: bool,
    /// The position of a chunk that this session has sent and not committed.
    chunk: Option<(Lsn, u64)>,
    hasher: RandomState,
}

impl Refusals {
    /// Remembers a refused row, or that its substitute was refused.
    pub(super) fn add(&mut self, position: &RowPosition, reason: String) {
        if let Some((_, known)) = self.rows.iter_mut().find(|(known, _)| is_same(known, position)) {
            *known = Refusal { reason, is_final: true };
        } else if self.rows.len() < REFUSALS_MAX {
            // As a slice the id would keep all that was read with it in memory.
            let id = position.id.as_deref().map(bytes::Bytes::copy_from_slice);
            self.rows.push((RowPosition { id, ..position.clone() }, Refusal { reason, is_final: false }));
        }
    }

    /// Takes in a row that was read from its table: each session numbers those anew, so only its id tells which it is.
    pub(super) fn renumber(&mut self, position: &RowPosition) {
        for (known, _) in &mut self.rows {
            if known.id.is_some() && known.id == position.id && known.table == position.table {
                (known.commit_lsn, known.ordinal) = (position.commit_lsn, position.ordinal);
            }
        }
    }

    /// Forgets the positions of snapshot rows: a new session gets past those before it reads the rows again.
    pub(super) fn begin_session(&mut self) {
        self.chunk = None;
        for (known, _) in self.rows.iter_mut().filter(|(known, _)| known.is_snapshot_row()) {
            known.commit_lsn = Lsn::new(u64::MAX);
        }
    }

    /// The position of a row in the chunk at `chunk`. A row that has changed since it was refused is another row.
    pub(super) fn snapshot_row(&mut self, chunk: &RowPosition, row: &[Cell]) -> RowPosition {
        let mut hasher = self.hasher.build_hasher();
        for cell in row {
            if let Cell::Text(text) = cell {
                text.hash(&mut hasher);
            }
        }
        let position = chunk.of_snapshot_row(hasher.finish());
        self.chunk.get_or_insert((chunk.commit_lsn, chunk.ordinal));
        self.renumber(&position);
        position
    }

    /// Some row up to `last` was refused: until they are published each is watched.
    pub(super) fn search(&mut self, last: (Lsn, u64)) {
        self.searched_to = Some(last);
        self.searches_chunk |= self.chunk.is_some();
    }

    /// Whether the fate of this row matters.
    pub(super) fn is_searching(&self, position: &RowPosition) -> bool {
        self.searched_to.is_some() || (self.searches_chunk && position.is_snapshot_row())
    }

    /// What is known of a row.
    pub(super) fn of(&self, position: &RowPosition) -> Option<&Refusal> {
        self.rows.iter().find(|(known, _)| is_same(known, position)).map(|(_, refusal)| refusal)
    }

    /// Forgets the rows that are behind us.
    pub(super) fn forget_published(&mut self, progress: &Progress) {
        if self.searched_to.is_some_and(|(commit_lsn, ordinal)| progress.covers(commit_lsn, ordinal)) {
            self.searched_to = None;
        }
        if self.chunk.take_if(|(commit_lsn, ordinal)| progress.covers(*commit_lsn, *ordinal)).is_some() {
            self.searches_chunk = false;
        }
        self.rows.retain(|(row, _)| !progress.covers(row.commit_lsn, row.ordinal));
    }
}

/// An emitted message is asked about before its id is read.
fn is_same(known: &RowPosition, row: &RowPosition) -> bool {
    (known.commit_lsn, known.ordinal, &known.table) == (row.commit_lsn, row.ordinal, &row.table)
        && (row.id.is_none() || known.id == row.id)
}
