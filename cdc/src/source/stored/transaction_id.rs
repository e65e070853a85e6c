//! Which transaction wrote a row: as a number that never wraps around (`xid8`), and as SQL.
//!
//! A row says it in `xmin`, the lower 32 bits. The upper ones follow from what the next transaction's id is: a row that
//! is there was written by one of the last 2³² transactions before it. Rows older than 2³¹ transactions are frozen
//! (PostgreSQL documentation, 25.1.5) and keep their `xmin`, so a row that lies in its table for more than
//! 4,294,967,296 transactions looks young again: no column says that it is not. Prune the outbox before.

use crate::postgres::ControlError;
use crate::postgres::quoting::identifier;
use crate::setup::original_xmin;

/// Ids below are not transactions': rows with one of them are older than all others (`access/transam.h`).
const FIRST_NORMAL: u32 = 3;
/// SQL of type `int8` for the id that the next transaction will get.
pub(crate) const NEXT_TRANSACTION: &str =
    "(select x::text::int8 + age(x::xid) from pg_snapshot_xmax(pg_current_snapshot()) x)";

/// How a table tells the transaction ids of its rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TransactionIds {
    /// By `xmin`, seen from this next transaction id. No index can help: the table is read from end to end.
    Xmin {
        /// `pg_snapshot_xmax` of the snapshot the rows are read in.
        next: u64,
    },
    /// By the `xmin` that a row had before any update, in a table that [records it](original_xmin).
    Original {
        /// As for [`TransactionIds::Xmin`].
        next: u64,
    },
    /// By a column of type `xid8` with the default `pg_current_xact_id()`, which may have an index.
    ///
    /// The id is the lesser of the column and `xmin`. That is the column for rows inserted with its default, and `xmin`
    /// for rows older than the column, where it is NULL or has the id of the `ALTER TABLE`.
    Column {
        /// The column's name.
        name: String,
        /// As for [`TransactionIds::Xmin`].
        next: u64,
    },
}

impl TransactionIds {
    /// By `polling.transaction.column` if there is one.
    pub(crate) fn new(column: Option<&str>, next: u64) -> TransactionIds {
        column.map_or(TransactionIds::Xmin { next }, |name| TransactionIds::Column { name: name.to_owned(), next })
    }

    /// The lower 32 bits, as SQL of type `xid`. A column of type `xid8` is not consulted.
    pub(crate) fn xid(&self) -> String {
        match self {
            TransactionIds::Original { .. } => format!("({})", original_xmin::expression()),
            TransactionIds::Xmin { .. } | TransactionIds::Column { .. } => "xmin".to_owned(),
        }
    }

    /// The id, as SQL of type `int8`; 0 for one older than all others.
    pub(crate) fn value(&self) -> String {
        match self {
            TransactionIds::Xmin { next } | TransactionIds::Original { next } => {
                let xid = self.xid();
                let distance = distance(&xid, *next);
                format!(
                    "CASE WHEN {xid}::text::int8 >= {FIRST_NORMAL} THEN greatest({next} - {distance}, 0) ELSE 0 END"
                )
            }
            TransactionIds::Column { name, next } => {
                format!("least({}::text::int8, {})", identifier(name), TransactionIds::Xmin { next: *next }.value())
            }
        }
    }

    /// Whether the id is `bound` or later, as SQL.
    pub(crate) fn at_least(&self, bound: u64) -> String {
        match self {
            _ if bound == 0 => "true".to_owned(),
            TransactionIds::Xmin { .. } | TransactionIds::Original { .. } => format!("{} >= {bound}", self.value()),
            // The first part is implied by the second, and can use the index.
            TransactionIds::Column { name, .. } => {
                let name = identifier(name);
                format!("(({name} >= '{bound}'::xid8 OR {name} IS NULL) AND {} >= {bound})", self.value())
            }
        }
    }

    /// Whether the id is earlier than `bound`, as SQL.
    pub(crate) fn below(&self, bound: u64) -> String {
        format!("{} < {bound}", self.value())
    }

    /// Whether the id is one of `ids`, as SQL.
    pub(crate) fn one_of(&self, ids: impl Iterator<Item = u64>) -> String {
        let ids: Vec<String> = ids.map(|id| id.to_string()).collect();
        if ids.is_empty() {
            "false".to_owned()
        } else {
            format!("{} = ANY ('{{{}}}'::int8[])", self.value(), ids.join(","))
        }
    }
}

/// The latest transaction up to `next` that has this 32-bit id, or 0 if there is none.
pub(crate) fn widen(id: u32, next: u64) -> u64 {
    next.saturating_sub((next as u32).wrapping_sub(id).into())
}

/// SQL for the number of transactions by which `xid` precedes `next`, from 1 to 2³². [`full`] computes the same.
fn distance(xid: &str, next: u64) -> String {
    format!("((({} - {xid}::text::int8 - 1) & 4294967295) + 1)", next & u64::from(u32::MAX))
}

/// The id whose lower 32 bits are `xmin`, of a row that is there when the next transaction will be `next`; 0 for one
/// older than all others.
#[cfg(test)]
pub(super) fn full(next: u64, xmin: u32) -> u64 {
    if xmin < FIRST_NORMAL {
        return 0;
    }
    widen(xmin, next.saturating_sub(1))
}

/// `xmin` and `xmax` of a snapshot's text, `xmin:xmax:list` (PostgreSQL documentation, 9.26.8).
///
/// # Errors
/// With the text, when it is none.
pub(crate) fn parse_snapshot(text: &str) -> Result<(u64, u64), ControlError> {
    let mut parts = text.split(':');
    let mut number = || parts.next()?.parse::<u64>().ok();
    match (number(), number()) {
        (Some(xmin), Some(xmax)) if xmin <= xmax => Ok((xmin, xmax)),
        _ => Err(ControlError::Answer(text.chars().take(100).collect())),
    }
}

#[cfg(test)]
mod tests;
