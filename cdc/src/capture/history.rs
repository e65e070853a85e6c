//! The names that columns have had, and what is remembered of their types.
//!
//! Options select columns by name, so a rename would take a column out of its mask, or out of the record key. The stream
//! describes columns only by name, but the catalog has their numbers, which a rename keeps. The names are
//! kept in memory; the progress record has the numbers of the selected columns, so that a restart does not forget them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use md5::{Digest, Md5};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::error::LayoutError;
use super::former_types::{FormerTypes, StoredTypes, chain};
use super::key_labels::KeyLabels;
use super::layout::default_key;
use super::options::{CaptureOptions, Format, qualified};
use super::patterns::Pattern;
use super::schema::Schema;
use crate::catalog::{CapturedTable, ColumnDetails, TableDetails, TypeCatalog, TypeKind};
use crate::postgres::TableName;
use crate::postgres::pgoutput::Column;

const KEY_OPTION: &str = "message.key.columns";
/// The most tables, and the most names per table. Beyond them the oldest are forgotten.
const TABLES_MAX: usize = 10_000;
const NAMES_MAX: usize = 4096;
/// The most columns and partitions in the progress record, which every commit carries.
const STORED_MAX: usize = 16_384;

/// What the entries of the column options have matched, as the progress record stores it. An entry is known by a hash of
/// its text, so editing it releases its columns, and no others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SelectedColumns {
    /// For each entry that has matched, the numbers of its columns by table OID; none for `column.include.list`.
    entries: BTreeMap<u32, BTreeMap<u32, BTreeSet<i16>>>,
    /// For each partitioned table by OID, its [`Partitioned`]. Each partition is the difference from the previous OID.
    partitioned: BTreeMap<u32, (Secrets, Vec<u32>)>,
    #[serde(default, skip_serializing_if = "KeyLabels::is_empty")]
    key_labels: KeyLabels,
    /// The same for the key columns' default expressions.
    #[serde(default, skip_serializing_if = "KeyLabels::is_empty")]
    key_defaults: KeyLabels,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    types: StoredTypes,
}

impl SelectedColumns {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.key_labels.is_empty() && self.key_defaults.is_empty() && self.types.is_empty()
    }
}

/// The hashes of an entry and of the name of a column that it hides. Partitions have their own column numbers.
type Secrets = BTreeSet<(u32, u32)>;

/// Clones share it, so that it outlives a session.
#[derive(Debug, Clone, Default)]
pub(super) struct History(Arc<Mutex<Known>>);

#[derive(Debug, Default)]
struct Known {
    /// Column names by table OID.
    tables: BTreeMap<u32, Names>,
    partitioned: BTreeMap<u32, Partitioned>,
    /// The hashes of the entries that have matched a column.
    matched: BTreeSet<u32>,
    key_labels: KeyLabels,
    key_defaults: KeyLabels,
    types: FormerTypes,
}

/// A partitioned table with secret columns. A partition that is detached takes them along, under another table name.
#[derive(Debug, Default)]
struct Partitioned {
    secrets: Secrets,
    /// The OIDs of its current and former partitions.
    partitions: BTreeSet<u32>,
}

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
        let tables = &mut self.0.lock().tables;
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

    /// The types of a described column, if `details` lacks them because its type was dropped.
    pub(super) fn former_types(&self, column: &Column, details: &TableDetails) -> Option<TypeCatalog> {
        let is_dropped = details.types.get(column.type_id).is_none();
        is_dropped.then(|| self.0.lock().types.catalog(column.type_id, details.column(&column.name), &details.types))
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
    /// Notes which entries match the columns of `tables`, and which partitions have secret columns.
    pub(super) fn observe_tables(&self, tables: &[CapturedTable]) {
        for tables in tables.chunk_by(|one, other| Arc::ptr_eq(&one.details.types, &other.details.types)) {
            self.history.0.lock().types.observe(&tables[0].details.types);
        }
        for table in tables {
            let is_selected = |column: &str| self.tracked_patterns().any(|pattern| pattern.matches(column));
            self.history.observe(&table.name, &table.details, is_selected);
            let mut known = self.history.0.lock();
            let mut secrets = BTreeSet::new();
            for column in &table.details.columns {
                let name = qualified(&table.name, &column.name);
                let matching = self.entries().filter(|(_, pattern)| pattern.matches(&name));
                known.matched.extend(matching.map(|(_, pattern)| hash(&pattern.text)));
                let hiding = self.secret_patterns().filter(|pattern| table.is_partitioned && pattern.matches(&name));
                secrets.extend(hiding.map(|pattern| (hash(&pattern.text), hash(&column.name))));
            }
            if !secrets.is_empty() {
                let partitioned = known.partitioned.entry(table.details.oid).or_default();
                partitioned.secrets.extend(secrets);
                partitioned.partitions.extend(&table.partitions);
                while partitioned.partitions.len() > STORED_MAX {
                    partitioned.partitions.pop_first();
                }
            }
        }
    }

    /// Notes the name that the stream gives a type.
    pub(crate) fn name_type(&self, id: u32, name: String) {
        self.history.0.lock().types.name(id, name);
    }

    /// A column's schema in the keys of `topic`, if its enum labels differ there from those of `schema`.
    pub(super) fn key_schema(&self, topic: &str, column: &str, schema: &Schema) -> Option<Schema> {
        let mut schema = self.keys_have_schemas().then(|| schema.clone())?;
        let labels = schema.labels_mut()?;
        *labels =
            self.history.0.lock().key_labels.pin(key_column(topic, column), labels).filter(|first| first != labels)?;
        Some(schema)
    }

    /// A key column with the default that the keys of `topic` first had, if it has another one now.
    pub(super) fn with_first_default(&self, topic: &str, column: &ColumnDetails) -> Option<ColumnDetails> {
        let current = self.keys_have_schemas().then(|| column.default.as_deref().unwrap_or_default())?;
        // All sequences give the same schema, so they share an entry.
        let current = if current.starts_with("nextval(") { "nextval()" } else { current };
        let first = self.history.0.lock().key_defaults.pin(key_column(topic, &column.name), current)?;
        (first != current).then(|| ColumnDetails { default: Some(first).filter(|it| !it.is_empty()), ..column.clone() })
    }

    fn keys_have_schemas(&self) -> bool {
        !matches!(self.formats()[0], Format::Json { with_schema: false, .. })
    }

    /// Remembers the labels of the tables' key columns before their first record.
    fn pin_key_labels(&self, tables: &[CapturedTable]) {
        let mut enums = Vec::new();
        for CapturedTable { name, details, .. } in tables.iter().filter(|_| self.keys_have_schemas()) {
            let columns: Vec<&str> = details.columns.iter().map(|column| column.name.as_str()).collect();
            for column in
                self.key_columns(name, &columns, default_key(details)).iter().filter_map(|key| details.column(key))
            {
                if let Some(TypeKind::Enum { labels }) =
                    chain(column.type_id, |id| details.types.get(id)).last().map(|base| &base.1.kind)
                {
                    enums.push((key_column(&self.topic(name), &column.name), name, labels));
                }
            }
        }
        let known = &mut self.history.0.lock().key_labels;
        known.make_room(&enums.iter().map(|(column, ..)| *column).collect());
        for (column, table, labels) in enums {
            if known.pin(column, &labels.join(",")).is_none() {
                tracing::warn!(%table, "the enum labels of the table's key do not fit into the progress record, so a new label would change the keys' bytes. Add the column to column.text.list, or use keys without schemas");
            }
        }
    }

    /// The entries that have never matched a column.
    pub(crate) fn unused_entries(&self) -> Vec<LayoutError> {
        let known = self.history.0.lock();
        let unused = self.entries().filter(|(_, pattern)| !known.matched.contains(&hash(&pattern.text)));
        let error = |(option, pattern): (&str, &Pattern)| LayoutError::UnusedPattern {
            option: option.to_owned(),
            pattern: pattern.text.clone(),
            form: if option == KEY_OPTION { "schema.table:column" } else { "schema.table.column" },
        };
        unused.map(error).collect()
    }

    /// The entry that hid a column of this name while the table `oid` was a partition.
    pub(super) fn entry_before_detach(&self, oid: u32, column: &str) -> Option<&str> {
        let known = self.history.0.lock();
        let mut parents = known.partitioned.values().filter(|parent| parent.partitions.contains(&oid));
        let hid =
            |parent: &Partitioned, pattern: &Pattern| parent.secrets.contains(&(hash(&pattern.text), hash(column)));
        parents
            .find_map(|parent| self.secret_patterns().find(|pattern| hid(parent, pattern)))
            .map(|pattern| &*pattern.text)
    }

    /// Adds what an earlier process has stored.
    pub(crate) fn restore_selected_columns(&self, stored: &SelectedColumns) {
        let mut known = self.history.0.lock();
        known.key_defaults.restore(&stored.key_defaults);
        known.key_labels.restore(&stored.key_labels);
        known.types.restore(&stored.types);
        let entries: BTreeSet<u32> = self.entries().map(|(_, pattern)| hash(&pattern.text)).collect();
        known.matched.extend(stored.entries.keys().filter(|entry| entries.contains(entry)));
        for pattern in self.tracked_patterns() {
            for (oid, numbers) in stored.entries.get(&hash(&pattern.text)).into_iter().flatten() {
                let Names(names) = known.tables.entry(*oid).or_default();
                for number in numbers {
                    if !names.iter().any(|(known, name)| known == number && pattern.matches(name)) {
                        // An entry matches its own text, which therefore stands in for the column's earlier name.
                        names.push((*number, pattern.text.clone()));
                    }
                }
            }
        }
        for (oid, (secrets, steps)) in &stored.partitioned {
            let secrets: Vec<_> = secrets.iter().filter(|(entry, _)| entries.contains(entry)).collect();
            if !secrets.is_empty() {
                let (partitioned, mut partition) = (known.partitioned.entry(*oid).or_default(), 0_u32);
                partitioned.secrets.extend(secrets);
                for step in steps {
                    partition = partition.wrapping_add(*step);
                    partitioned.partitions.insert(partition);
                }
            }
        }
    }

    /// The columns to store: those of `tables`, and all that were selected earlier. The newest tables come first.
    pub(crate) fn selected_columns(&self, tables: &[CapturedTable]) -> SelectedColumns {
        self.observe_tables(tables);
        self.pin_key_labels(tables);
        let (known, mut stored, mut count) = (self.history.0.lock(), SelectedColumns::default(), 0);
        stored.key_defaults = known.key_defaults.clone();
        (stored.key_labels, stored.types) = (known.key_labels.clone(), known.types.stored());
        let mut fits = |more: usize| {
            count += more;
            count <= STORED_MAX
        };
        stored.entries.extend(known.matched.iter().map(|entry| (*entry, BTreeMap::new())));
        for (oid, Names(names)) in known.tables.iter().rev() {
            for (number, name) in names {
                for pattern in self.tracked_patterns().filter(|pattern| pattern.matches(name) && fits(1)) {
                    stored.entries.entry(hash(&pattern.text)).or_default().entry(*oid).or_default().insert(*number);
                }
            }
        }
        for (oid, Partitioned { secrets, partitions }) in known.partitioned.iter().rev() {
            if fits(secrets.len() + partitions.len()) {
                let steps = partitions.iter().zip([&0].into_iter().chain(partitions)).map(|(oid, last)| oid - last);
                stored.partitioned.insert(*oid, (secrets.clone(), steps.collect()));
            }
        }
        if !fits(0) {
            tracing::warn!(
                "the column options cover more than {STORED_MAX} columns and partitions, so a restart may miss that one of the others was renamed or detached. Use column.include.list, or several connectors"
            );
        }
        stored
    }

    /// The entries of all column options, each with its option's name.
    fn entries(&self) -> impl Iterator<Item = (&str, &Pattern)> {
        let masks = self.masks.rules.iter().map(|rule| (&*rule.option, &rule.columns));
        let lists = [
            ("column.exclude.list", &self.columns.exclude),
            ("column.include.list", &self.columns.include),
            ("column.text.list", &self.text_columns),
            (KEY_OPTION, &self.key_patterns),
        ];
        masks.chain(lists).flat_map(|(option, patterns)| patterns.iter().map(move |pattern| (option, pattern)))
    }

    /// The distinct words in the entries that mask or exclude columns.
    pub(crate) fn secret_words(&self) -> Vec<String> {
        let words =
            self.secret_patterns().flat_map(|pattern| pattern.text.split(|c: char| !c.is_alphanumeric() && c != '_'));
        words.filter(|word| !word.is_empty()).map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn secret_patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.masks.rules.iter().flat_map(|rule| &rule.columns).chain(&self.columns.exclude)
    }

    /// The entries whose columns must not escape by a rename.
    fn tracked_patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.secret_patterns().chain(&self.key_patterns).chain(self.transforms.named_columns(None))
    }
}

fn key_column(topic: &str, column: &str) -> u32 {
    hash(&format!("{topic} {column}"))
}

fn hash(text: &str) -> u32 {
    let hash = Md5::digest(text);
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
}
