//! The enum labels in the schemas of keys.
//!
//! A key's schema is part of its bytes, and lists the labels of an enum column. So each key column keeps the labels with
//! which it was first seen, whatever happens to its type. A column is known by a hash of its topic and name.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The most bytes in the progress record, and those that one column takes there.
const BYTES_MAX: usize = 64 << 10;
const COLUMN_BYTES: usize = 11;

/// The key columns, by their comma-separated labels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyLabels(BTreeMap<String, BTreeSet<u32>>);

impl KeyLabels {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The labels of a column, which are `current` if it is new. `None` if there is no room to remember them.
    pub(super) fn pin(&mut self, column: u32, current: &str) -> Option<String> {
        if let Some((labels, _)) = self.0.iter().find(|(_, columns)| columns.contains(&column)) {
            return Some(labels.clone());
        }
        let more = COLUMN_BYTES + if self.0.contains_key(current) { 0 } else { current.len() };
        (self.bytes() + more <= BYTES_MAX).then(|| {
            self.0.entry(current.to_owned()).or_default().insert(column);
            current.to_owned()
        })
    }

    /// Adds what an earlier process has stored. It takes precedence, because keys were published with it.
    pub(super) fn restore(&mut self, stored: &KeyLabels) {
        self.retain(|column| stored.0.values().all(|columns| !columns.contains(column)));
        for (labels, columns) in &stored.0 {
            self.0.entry(labels.clone()).or_default().extend(columns);
        }
    }

    /// Forgets the other columns, but only when room is short, because their tables may be captured again.
    pub(super) fn make_room(&mut self, captured: &BTreeSet<u32>) {
        if self.bytes() > BYTES_MAX / 2 {
            self.retain(|column| captured.contains(column));
        }
    }

    fn retain(&mut self, keeps: impl Fn(&u32) -> bool) {
        self.0.retain(|_, columns| {
            columns.retain(&keeps);
            !columns.is_empty()
        });
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(|(labels, columns)| labels.len() + COLUMN_BYTES * columns.len()).sum()
    }
}
