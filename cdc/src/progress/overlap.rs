//! What a slot sends again, held against what was published of it. Pure.
//!
//! A slot behind the progress is ordinary: Postgres forgets its newest position in a crash. But a database that was
//! restored from a copy looks the same once it has written enough, and then other rows stand at the positions that count
//! as published. So the stream must bring the last published row where it stood, and no row between that and the
//! progress' end. Invariant: until it has, the slot is told nothing, so that those other rows can still be had.
//!
//! The same workload can write the same ids at the same positions again, so the commit time is compared too.

use bytes::Bytes;
use thiserror::Error;

use super::Progress;
use crate::postgres::Lsn;

/// The stream is not the one that was published.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Divergence {
    /// The last published row is another one now.
    #[error("the last published row had id {was}, but the row at its position now has id {is}")]
    OtherEvent {
        /// Its id as the progress record has it.
        was: String,
        /// Its id as Postgres sent it.
        is: String,
    },
    /// It is not where it was: the transaction whose commit record starts here.
    #[error("the last published row, committed at {0}, is not in the server's WAL")]
    Missing(Lsn),
    /// A transaction with rows, committed here, where there was none.
    #[error("the server's WAL has rows committed at {0}, where it had none before")]
    Unpublished(Lsn),
}

/// The part of a session's stream that was published already.
#[derive(Debug)]
pub(crate) struct Overlap {
    published: Progress,
    /// Whether the last published row is still to come.
    awaits_last_row: bool,
    /// The last published row's commit time, unless an earlier release wrote the progress.
    commit_time_micros: Option<i64>,
    /// Whether the transaction at that row's position has another commit time.
    is_replaced: bool,
}

impl Overlap {
    /// Of a stream that begins at `confirmed`; `None` where it repeats nothing, or no row is known to hold it against.
    pub(crate) fn of(published: &Progress, commit_time_micros: Option<i64>, confirmed: Lsn) -> Option<Overlap> {
        // Rows read from the table have no place in the log.
        let knows_a_row = published.commit_lsn > Lsn::ZERO && !published.is_read_from_table();
        let awaits_last_row = published.commit_lsn >= confirmed;
        (knows_a_row && (awaits_last_row || confirmed < published.end_lsn)).then(|| Overlap {
            published: published.clone(),
            awaits_last_row,
            commit_time_micros,
            is_replaced: false,
        })
    }

    /// Takes the beginning of a transaction.
    pub(crate) fn begin(&mut self, commit_lsn: Lsn, commit_time_micros: i64) {
        self.is_replaced |= commit_lsn == self.published.commit_lsn
            && self.commit_time_micros.is_some_and(|published| published != commit_time_micros);
    }

    /// Takes in a row, by its transaction's commit and its ordinal there.
    pub(crate) fn row(&mut self, row: (Lsn, u64), id: impl FnOnce() -> Option<Bytes>) -> Result<(), Divergence> {
        let last = (self.published.commit_lsn, self.published.ordinal);
        if row > last && self.published.covers(row.0, row.1) {
            return Err(Divergence::Unpublished(row.0));
        }
        if row == last {
            if let (Some(was), Some(is)) = (&self.published.last_event_id, id())
                && *was != is
            {
                let text = |id: &Bytes| String::from_utf8_lossy(&id[..id.len().min(100)]).into_owned();
                return Err(Divergence::OtherEvent { was: text(was), is: text(&is) });
            }
            self.awaits_last_row = false;
        }
        Ok(())
    }

    /// Takes in a transaction's end. The last row's counts for that row, whose table may be no outbox any more.
    pub(crate) fn committed(&mut self, commit_lsn: Lsn) {
        self.awaits_last_row &= commit_lsn != self.published.commit_lsn;
    }

    /// Whether the overlap is behind a stream that has brought everything committed before `position`.
    pub(crate) fn is_over_at(&self, position: Lsn) -> Result<bool, Divergence> {
        match self.awaits_last_row {
            _ if self.is_replaced => Err(Divergence::Missing(self.published.commit_lsn)),
            true if position > self.published.commit_lsn => Err(Divergence::Missing(self.published.commit_lsn)),
            true => Ok(false),
            false => Ok(position >= self.published.end_lsn),
        }
    }
}
