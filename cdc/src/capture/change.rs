//! A change of a captured table, or a row of its snapshot, as the stream hands it over.

use crate::postgres::Lsn;
use crate::postgres::pgoutput::{self, Cell, OldRow};

/// Rows, and their position in their transaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Change<'a> {
    pub(crate) rows: Rows<'a>,
    /// The change's own position in the WAL. The rows of a `COPY` can share one.
    pub(crate) lsn: Lsn,
    /// The change's number in its transaction, from 1.
    pub(crate) ordinal: u64,
    /// The number of its first record in the header `id`: 0, or a row's index in its snapshot chunk.
    pub(crate) number: u32,
}

/// An operation and its rows, which have one cell for each column of the layout.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Rows<'a> {
    Read(&'a [Cell]),
    Insert(&'a [Cell]),
    Update {
        old: Option<&'a OldRow>,
        new: &'a [Cell],
    },
    Delete(&'a OldRow),
    /// It becomes one record for each partition of the topic.
    Truncate {
        partitions: i32,
    },
}

impl<'a> Rows<'a> {
    /// The rows of a streamed change. Only a truncate uses the number of `partitions`.
    pub(crate) fn of(change: &'a pgoutput::Change, partitions: i32) -> Rows<'a> {
        match change {
            pgoutput::Change::Insert { new } => Rows::Insert(new),
            pgoutput::Change::Update { old, new } => Rows::Update { old: old.as_ref(), new },
            pgoutput::Change::Delete { old } => Rows::Delete(old),
            pgoutput::Change::Truncate => Rows::Truncate { partitions },
        }
    }

    /// Debezium's letter for the operation.
    pub(super) fn operation(self) -> &'static str {
        match self {
            Rows::Read(_) => "r",
            Rows::Insert(_) => "c",
            Rows::Update { .. } => "u",
            Rows::Delete(_) => "d",
            Rows::Truncate { .. } => "t",
        }
    }

    /// The row before and after the operation.
    pub(super) fn images(self) -> [Option<Image<'a>>; 2] {
        let before = |old: &'a OldRow| Image { cells: &old.cells, old: &[], is_key_only: old.is_key_only };
        let after = |cells, old: Option<&'a OldRow>| Image {
            cells,
            old: old.map_or(&[], |old| &old.cells),
            is_key_only: false,
        };
        match self {
            Rows::Read(new) | Rows::Insert(new) => [None, Some(after(new, None))],
            Rows::Update { old, new } => [old.map(before), Some(after(new, old))],
            Rows::Delete(old) => [Some(before(old)), None],
            Rows::Truncate { .. } => [None, None],
        }
    }
}

/// A row whose unchanged TOAST values are filled in from the old row, as far as that has them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Image<'a> {
    pub(super) cells: &'a [Cell],
    old: &'a [Cell],
    pub(super) is_key_only: bool,
}

impl<'a> Image<'a> {
    pub(super) fn cell(self, index: usize) -> &'a Cell {
        match self.cells.get(index) {
            // A TOASTed value is never null, so a null in the old row is a value that was not sent.
            Some(unchanged @ Cell::Unchanged) => {
                self.old.get(index).filter(|old| **old != Cell::Null).unwrap_or(unchanged)
            }
            cell => cell.unwrap_or(&Cell::Null),
        }
    }

    /// An estimate of the serialized size of the cell at `index`.
    pub(super) fn size(self, index: usize) -> usize {
        16 + if let Cell::Text(text) = self.cell(index) { text.len() } else { 0 }
    }
}
