//! In a first snapshot, a row's history begins once, with `r` or with `c`.
//!
//! A change of a row that the scan has yet to reach is withheld, because the row's `r` will contain it. Inserts are
//! published as long as their keys fit in the state, and the scan then skips those rows.
//!
//! Once the scan has started, this needs the keys' order. Only the server knows that of text and of most other types, so
//! the changes of such tables are all published from then on.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::state::{Key, Position};
use super::window::{self, RowKey, column_indexes};
use crate::postgres::pgoutput::{Cell, Change, Column};

/// A first snapshot.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct First {
    /// The rows ahead of the scan whose history began with `c`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) begun: BTreeSet<Key>,
    /// Whether the topic has records.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_published: bool,
    /// Whether an insert from before the scan's start may be published in place of an `r`. It may not if the table was
    /// altered after it, which no fingerprint would show.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) trusts_backlog: bool,
}

/// The keys that the scan has yet to read.
pub(super) struct Unread<'a> {
    types: Vec<u32>,
    /// The key's indexes in the row.
    pub(super) indexes: Vec<usize>,
    position: Option<&'a Position>,
    is_started: bool,
}

/// How a change is published.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) withholds_old: bool,
    pub(super) withholds_new: bool,
    /// The changes of [`First::begun`].
    pub(super) ended: Option<Key>,
    pub(super) begun: Option<Key>,
}

impl<'a> Unread<'a> {
    /// `is_started`: the stream has passed the scan's start, so a chunk may not see a change.
    pub(super) fn new(
        columns: &[Column],
        key: &[String],
        position: Option<&'a Position>,
        is_started: bool,
    ) -> Option<Self> {
        let indexes = column_indexes(columns, key.iter())?;
        Some(Unread {
            types: indexes.iter().map(|index| columns[*index].type_id).collect(),
            indexes,
            position,
            is_started,
        })
    }

    /// False if that is not known.
    pub(super) fn contains(&self, key: &RowKey) -> bool {
        let compare = |bound: &Key| {
            let mut orders = self
                .types
                .iter()
                .zip(key)
                .zip(bound)
                .map(|((id, one), other)| Some(rank(*id, one)?.cmp(&rank(*id, other.as_bytes())?)));
            orders.try_fold(Ordering::Equal, |order, next| Some(order.then(next?)))
        };
        match self.position {
            None => !self.is_started || self.types.iter().zip(key).all(|(id, value)| rank(*id, value).is_some()),
            Some(Position { cursor, end, .. }) => {
                cursor.as_ref().and_then(compare) == Some(Ordering::Greater)
                    && end.as_ref().is_none_or(|end| compare(end).is_some_and(Ordering::is_le))
            }
        }
    }
}

impl First {
    /// `may_grow`: whether [`begun`](Self::begun) may grow.
    pub(super) fn plan(&self, unread: &Unread<'_>, change: &Change, may_grow: bool) -> Plan {
        let Some((old, new)) = window::keys(change, &unread.indexes) else { return Plan::default() };
        let ended = old.as_deref().and_then(window::text_key).filter(|key| self.begun.contains(key));
        let withholds_old = ended.is_none() && old.as_ref().is_some_and(|key| unread.contains(key));
        if old == new {
            return Plan { withholds_old, withholds_new: withholds_old, ..Plan::default() };
        }
        let is_unread = new.as_ref().is_some_and(|key| unread.contains(key));
        let is_whole =
            !matches!(change, Change::Insert { new } | Change::Update { new, .. } if new.contains(&Cell::Unchanged));
        let may_begin = may_grow && is_whole && !withholds_old && (is_unread || unread.is_unordered());
        let begun = new.as_deref().filter(|_| may_begin).and_then(window::text_key);
        Plan { withholds_old, withholds_new: is_unread && begun.is_none(), ended, begun }
    }
}

impl Unread<'_> {
    fn is_unordered(&self) -> bool {
        !self.types.iter().all(|id| [BOOL, INT8, INT2, INT4, DATE, TIMESTAMP, TIMESTAMPTZ, UUID].contains(id))
    }
}

impl Plan {
    /// Reduces `change` to the part that is published, and returns whether there is one.
    pub(super) fn apply(&self, change: &mut Change) -> bool {
        match (self.withholds_old, self.withholds_new, &mut *change) {
            (false, false, _) => return true,
            (false, true, Change::Update { old: Some(old), .. }) => *change = Change::Delete { old: old.clone() },
            (true, false, Change::Update { old: Some(old), new }) => {
                for (cell, old) in new
                    .iter_mut()
                    .zip(&old.cells)
                    .filter(|(cell, old)| **cell == Cell::Unchanged && **old != Cell::Null)
                {
                    cell.clone_from(old);
                }
                *change = Change::Insert { new: std::mem::take(new) };
            }
            _ => return false,
        }
        true
    }
}

const BOOL: u32 = 16;
const INT8: u32 = 20;
const INT2: u32 = 21;
const INT4: u32 = 23;
const DATE: u32 = 1082;
const TIMESTAMP: u32 = 1114;
const TIMESTAMPTZ: u32 = 1184;
const UUID: u32 = 2950;

/// A value that sorts as the server sorts `text`, which is in the stream's format: ISO dates, in UTC.
fn rank(type_id: u32, text: &[u8]) -> Option<(i64, &[u8])> {
    let number = |digits: &[u8]| std::str::from_utf8(digits).ok()?.parse::<i64>().ok();
    match type_id {
        INT2 | INT4 | INT8 => Some((number(text)?, &[])),
        BOOL | UUID => Some((0, text)),
        DATE | TIMESTAMP | TIMESTAMPTZ => match text {
            b"infinity" => Some((i64::MAX, &[])),
            b"-infinity" => Some((i64::MIN, &[])),
            _ => {
                let (year, rest) = text.split_at(text.iter().position(|byte| *byte == b'-')?);
                Some((if rest.ends_with(b" BC") { -number(year)? } else { number(year)? }, rest))
            }
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_rank_in_the_servers_order() {
        let timestamps = [
            "-infinity",
            "0044-03-15 00:00:00+00 BC",
            "0001-01-01 00:00:00+00 BC",
            "0001-01-01 00:00:00+00",
            "2020-01-01 00:00:01+00",
            "2020-01-01 00:00:01.05+00",
            "2020-01-01 00:00:01.5+00",
            "10000-01-01 00:00:00+00",
            "infinity",
        ];
        for (id, ascending) in
            [(INT8, &["-10", "-9", "0", "9", "10"][..]), (BOOL, &["f", "t"]), (TIMESTAMPTZ, &timestamps)]
        {
            assert!(
                ascending.iter().map(|text| rank(id, text.as_bytes()).unwrap()).is_sorted_by(|one, other| one < other)
            );
        }
    }
}
