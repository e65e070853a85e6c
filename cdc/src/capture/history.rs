//! The names that columns have had.
//!
//! Options select columns by name, so a rename would take a column out of its mask, or out of the record key. The stream
//! describes columns only by name, but the catalog has their numbers, which a rename keeps. The names are
//! kept in memory; the progress record has the numbers of the selected columns, so that a restart does not forget them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use md5::{Digest, Md5};
use parking_lot::Mutex;

use super::options::{CaptureOptions, qualified};
use super::patterns::Pattern;
use crate::catalog::{CapturedTable, TableDetails};
use crate::postgres::TableName;

/// The most tables, and the most names per table. Beyond them the oldest are forgotten.
const TABLES_MAX: usize = 10_000;
const NAMES_MAX: usize = 4096;
/// The most columns in the progress record, which every commit carries.
const STORED_MAX: usize = 16_384;

/// For each entry of a mask, of `column.exclude.list` and of `message.key.columns`, by a hash of its text: the numbers of
/// the columns that it has matched, by table OID. Editing an entry releases its columns, and no others.
pub(crate) type SelectedColumns = BTreeMap<u32, BTreeMap<u32, BTreeSet<i16>>>;

/// Column names by table OID. Clones share it, so that it outlives a session.
#[derive(Debug, Clone, Default)]
pub(super) struct History(Arc<Mutex<BTreeMap<u32, Names>>>);

/// The numbers of a table's columns, each with every name `schema.table.column` that it has had.
#[derive(Debug, Clone, Default)]
pub(super) struct Names(Vec<(i16, String)>);

impl History {
    /// Adds a table's current names, and returns all that it has had. Only tables with a selected column are kept.
    pub(super) fn observe(
        &self,
        name: &TableName,
        details: &TableDetails,
        is_selected: impl Fn(&str) -> bool,
    ) -> Names {
        let mut tables = self.0.lock();
        let Names(mut names) = tables.remove(&details.oid).unwrap_or_default();
        for entry in details.columns.iter().map(|column| (column.number, qualified(name, &column.name))) {
            if !names.contains(&entry) {
                names.push(entry);
            }
        }
        names.drain(..names.len().saturating_sub(NAMES_MAX));
        if names.iter().any(|(_, name)| is_selected(name)) {
            if tables.len() >= TABLES_MAX {
                tables.pop_first();
            }
            tables.insert(details.oid, Names(names.clone()));
        }
        Names(names)
    }

    /// Whether any column has had a selected name.
    pub(super) fn contains(&self, is_selected: impl Fn(&str) -> bool) -> bool {
        self.0.lock().values().flat_map(|names| &names.0).any(|(_, name)| is_selected(name))
    }
}

impl Names {
    /// The selected name of a column that is not among `described` under any selected name.
    pub(super) fn missing(&self, described: &[String], is_selected: impl Fn(&str) -> bool) -> Option<&str> {
        let selected: Vec<_> = self.0.iter().filter(|(_, name)| is_selected(name)).collect();
        let is_described = |number| selected.iter().any(|(other, name)| *other == number && described.contains(name));
        selected.iter().find(|(number, _)| !is_described(*number)).map(|(_, name)| name.as_str())
    }

    /// A column of `described` that is not secret by its name but may be a secret column, and the name of that column.
    pub(super) fn exposed<'a>(
        &'a self,
        described: &'a [String],
        is_secret: impl Fn(&str) -> bool,
    ) -> Option<(&'a str, &'a str)> {
        let secrets: Vec<_> = self.0.iter().filter(|(_, name)| is_secret(name)).collect();
        described.iter().filter(|column| !secrets.is_empty() && !is_secret(column)).find_map(|column| {
            let numbers: Vec<i16> = self.0.iter().filter(|(_, name)| name == column).map(|entry| entry.0).collect();
            let former = match numbers.is_empty() {
                // The catalog never had this name, so it could be that of any secret column that is not described.
                true => self.missing(described, &is_secret),
                false => secrets.iter().find(|(number, _)| numbers.contains(number)).map(|(_, name)| name.as_str()),
            };
            Some((column.as_str(), former?))
        })
    }
}

impl CaptureOptions {
    /// Adds the columns that an earlier process has stored, and returns whether any of them was not known.
    pub(crate) fn restore_selected_columns(&self, stored: &SelectedColumns) -> bool {
        let (mut tables, mut is_news) = (self.history.0.lock(), false);
        for pattern in self.column_patterns() {
            for (oid, numbers) in stored.get(&hash(pattern)).into_iter().flatten() {
                let Names(names) = tables.entry(*oid).or_default();
                for number in numbers {
                    if !names.iter().any(|(known, name)| known == number && pattern.matches(name)) {
                        // An entry matches its own text, which therefore stands in for the column's earlier name.
                        names.push((*number, pattern.text.clone()));
                        is_news = true;
                    }
                }
            }
        }
        is_news
    }

    /// The columns to store: those of `tables`, and all that were selected earlier.
    pub(crate) fn selected_columns(&self, tables: &[CapturedTable]) -> SelectedColumns {
        let is_selected = |column: &str| self.column_patterns().any(|pattern| pattern.matches(column));
        for table in tables {
            self.history.observe(&table.name, &table.details, is_selected);
        }
        let (history, mut selected) = (self.history.0.lock(), SelectedColumns::new());
        let names = history.iter().rev().flat_map(|(oid, names)| names.0.iter().map(move |entry| (*oid, entry)));
        let mut matches = names.flat_map(|(oid, (number, name))| {
            self.column_patterns().filter(|pattern| pattern.matches(name)).map(move |pattern| (pattern, oid, *number))
        });
        for (pattern, oid, number) in matches.by_ref().take(STORED_MAX) {
            selected.entry(hash(pattern)).or_default().entry(oid).or_default().insert(number);
        }
        if matches.next().is_some() {
            tracing::warn!(
                "more than {STORED_MAX} columns are masked, excluded or chosen as keys, so a restart may miss that one of the others was renamed. Use column.include.list, or several connectors"
            );
        }
        selected
    }

    fn column_patterns(&self) -> impl Iterator<Item = &Pattern> {
        let masks = self.masks.rules.iter().flat_map(|rule| &rule.columns);
        masks.chain(&self.columns.exclude).chain(&self.key_patterns)
    }
}

fn hash(pattern: &Pattern) -> u32 {
    let hash = Md5::digest(&pattern.text);
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
}
