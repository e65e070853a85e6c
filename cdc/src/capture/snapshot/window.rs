//! The streamed changes that a chunk may not have seen, and how they are applied to its rows.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;

use super::state::{KEY_BYTES_MAX, Key, encoded_bytes};
use crate::postgres::pgoutput::{Cell, Change, Column};

/// The memory for changes. Beyond it only their transaction ids are kept.
const BYTES_MAX: usize = 4 << 20;
const DROPPED_MAX: usize = 1 << 18;

/// A key as it is compared for equality. The stream has an old key exactly if its bytes differ from the new one's.
pub(super) type RowKey = Vec<Bytes>;

/// The transactions that an MVCC snapshot sees.
#[derive(Debug, Clone)]
pub(crate) struct Visibility {
    next: u32,
    /// Sorted.
    running: Vec<u32>,
}

impl Visibility {
    /// Parses `pg_current_snapshot()`, dropping the epochs, which the stream's ids lack.
    pub(crate) fn parse(text: &str) -> Option<Visibility> {
        let id = |text: &str| text.parse::<u64>().ok().map(|id| id as u32);
        let (next, running) = text.split_once(':')?.1.split_once(':')?;
        let mut running = running.split_terminator(',').map(id).collect::<Option<Vec<_>>>()?;
        running.sort_unstable();
        Some(Visibility { next: id(next)?, running })
    }

    /// Both the stream and the snapshot name top-level transactions only. A slot keeps its ids within 2^31 of the next.
    fn sees(&self, xid: u32) -> bool {
        xid.wrapping_sub(self.next).cast_signed() < 0 && self.running.binary_search(&xid).is_err()
    }
}

/// The changes of one table that the oldest unpublished chunk does not see. Later chunks see at least as much.
#[derive(Default)]
pub(super) struct Window {
    visibility: Option<Visibility>,
    entries: Vec<Entry>,
    bytes: usize,
    /// The transactions with a change that was not kept.
    dropped: Vec<u32>,
}

struct Entry {
    xid: u32,
    columns: Arc<[Column]>,
    change: Change,
    /// Whether its new row was withheld from the topic, so that a chunk has to contain it.
    is_withheld: bool,
    bytes: usize,
}

impl Window {
    /// Returns false if not even the transaction's id could be kept.
    pub(super) fn record(&mut self, xid: u32, columns: &[Column], change: &Change, is_withheld: bool) -> bool {
        if self.visibility.as_ref().is_some_and(|seen| seen.sees(xid)) || self.dropped.last() == Some(&xid) {
            return true;
        }
        let mut change = change.clone();
        let bytes = size_of::<Entry>() + change.rows_mut().map(|row| row_bytes(row)).sum::<usize>();
        if self.bytes + bytes > BYTES_MAX {
            self.dropped.push(xid);
            return self.dropped.len() < DROPPED_MAX;
        }
        for cell in change.rows_mut().flatten() {
            // A slice would keep the stream's whole read buffer in memory.
            if let Cell::Text(value) | Cell::Binary(value) = cell {
                *value = Bytes::copy_from_slice(value);
            }
        }
        let shared = self.entries.last().filter(|last| *last.columns == *columns).map(|last| Arc::clone(&last.columns));
        self.entries.push(Entry { xid, columns: shared.unwrap_or_else(|| columns.into()), change, is_withheld, bytes });
        self.bytes += bytes;
        true
    }

    /// Forgets the transactions that `visibility` sees.
    pub(super) fn advance(&mut self, visibility: &Visibility) {
        self.entries.retain(|entry| !visibility.sees(entry.xid));
        self.dropped.retain(|xid| !visibility.sees(*xid));
        self.bytes = self.entries.iter().map(|entry| entry.bytes).sum();
        self.visibility = Some(visibility.clone());
    }

    pub(super) fn published_changes(&self) -> impl Iterator<Item = (&[Column], &Change)> {
        self.entries.iter().filter(|entry| !entry.is_withheld).map(|entry| (&*entry.columns, &entry.change))
    }

    /// Updates the rows that were changed, removes those that were deleted or got another key, and adds the withheld
    /// ones that the chunk `covers`. Returns `None` if that is not possible, or if the chunk was read for the row `moved`
    /// and does not see its move yet. The rows must then be discarded.
    pub(super) fn apply(
        &self,
        columns: &[Column],
        key: &[usize],
        rows: &mut Vec<Vec<Cell>>,
        moved: Option<&Key>,
        covers: impl Fn(&RowKey) -> bool,
    ) -> Option<()> {
        if !self.dropped.is_empty() || self.entries.is_empty() {
            return self.dropped.is_empty().then_some(());
        }
        let mut by_key: HashMap<RowKey, usize> =
            rows.iter().enumerate().filter_map(|(index, row)| Some((row_key(row, key, None)?, index))).collect();
        for entries in self.entries.chunk_by(|a, b| Arc::ptr_eq(&a.columns, &b.columns)) {
            // A partition may have its columns in another order.
            let sent = &entries[0].columns;
            let sources = columns.iter().map(|column| sent.iter().position(|other| other == column));
            let sources = sources.collect::<Option<Vec<_>>>().filter(|sources| sources.len() == sent.len())?;
            let key: Vec<usize> = key.iter().map(|index| sources[*index]).collect();
            for Entry { change, is_withheld, .. } in entries {
                match (change, keys(change, &key)?) {
                    (Change::Update { new, .. }, (Some(old_key), Some(new_key))) if old_key == new_key => {
                        let Some(index) = by_key.get(&old_key) else { continue };
                        for (cell, source) in rows[*index].iter_mut().zip(&sources) {
                            new.get(*source).filter(|new| **new != Cell::Unchanged).inspect(|new| cell.clone_from(new));
                        }
                    }
                    (_, (_, Some(new_key))) if moved.is_some_and(|moved| new_key.iter().eq(moved)) => return None,
                    (_, (old_key, new_key)) => {
                        let removed = old_key.iter().chain(&new_key).filter_map(|key| by_key.remove(key));
                        removed.for_each(|index| rows[index].clear());
                        if let Change::Insert { new } | Change::Update { new, .. } = change
                            && let Some(new_key) = new_key.filter(|key| *is_withheld && covers(key))
                        {
                            let cell =
                                |source: &usize| new.get(*source).filter(|cell| **cell != Cell::Unchanged).cloned();
                            by_key.insert(new_key, rows.len());
                            rows.push(sources.iter().map(cell).collect::<Option<_>>()?);
                        }
                    }
                }
            }
        }
        rows.retain(|row| !row.is_empty());
        Some(())
    }
}

/// The row's key before and after `change`; `None` for a truncation, and if the change lacks a value of the key.
pub(super) fn keys(change: &Change, key: &[usize]) -> Option<(Option<RowKey>, Option<RowKey>)> {
    Some(match change {
        Change::Insert { new } => (None, Some(row_key(new, key, None)?)),
        Change::Update { old, new } => {
            let old = old.as_ref().map_or(new, |old| &old.cells);
            (Some(row_key(old, key, None)?), Some(row_key(new, key, Some(old))?))
        }
        Change::Delete { old } => (Some(row_key(&old.cells, key, None)?), None),
        Change::Truncate => return None,
    })
}

fn row_key(row: &[Cell], key: &[usize], old: Option<&[Cell]>) -> Option<RowKey> {
    let value =
        |index: &usize| match row.get(*index).filter(|cell| **cell != Cell::Unchanged).or_else(|| old?.get(*index))? {
            Cell::Text(value) | Cell::Binary(value) => Some(value.clone()),
            _ => None,
        };
    key.iter().map(value).collect()
}

/// A row's key, if it is valid text and small enough for the progress record.
pub(crate) fn stored_key(row: &[Cell], key: &[usize]) -> Option<Key> {
    text_key(&row_key(row, key, None)?)
}

pub(super) fn text_key(values: &[Bytes]) -> Option<Key> {
    let text = |value: &Bytes| (value.len() <= KEY_BYTES_MAX).then(|| String::from_utf8(value.to_vec()).ok())?;
    values.iter().map(text).collect::<Option<Key>>().filter(|key| encoded_bytes(key) <= KEY_BYTES_MAX)
}

pub(crate) fn column_indexes<'a>(columns: &[Column], names: impl Iterator<Item = &'a String>) -> Option<Vec<usize>> {
    names.map(|name| columns.iter().position(|column| column.name == *name)).collect()
}

/// The memory that a row takes, approximately.
pub(crate) fn row_bytes(row: &[Cell]) -> usize {
    let length = |cell: &Cell| if let Cell::Text(value) | Cell::Binary(value) = cell { value.len() } else { 0 };
    size_of::<Vec<Cell>>() + size_of_val(row) + row.iter().map(length).sum::<usize>()
}
