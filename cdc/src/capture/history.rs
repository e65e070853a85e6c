//! The names that columns have had while the process runs.
//!
//! Options select columns by name, so a rename would take a column out of its mask, or out of the record key. The stream
//! describes columns only by name, but the catalog has their numbers, which a rename keeps.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::options::qualified;
use crate::catalog::TableDetails;
use crate::postgres::TableName;

/// The most tables, and the most names per table. Beyond them the oldest are forgotten.
const TABLES_MAX: usize = 10_000;
const NAMES_MAX: usize = 4096;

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
