//! Everything about a table's records that can be computed before its first row: topic, key, columns and templates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::change::{Change, Image, Rows};
use super::column::Column;
use super::envelope::{Templates, is_envelope_field};
use super::error::LayoutError;
use super::options::{CaptureOptions, qualified};
use super::rewind::rewind;
use super::template::Subject;
use super::transforms::{FieldEdits, Plan};
use crate::catalog::{CapturedTable, ColumnDetails, Identity, TableDetails};
use crate::postgres::TableName;
use crate::postgres::pgoutput::{self, Cell, DescribedRelation, Needed, Relation, ReplicaIdentity};
use crate::router::is_topic_name;

/// A table as the stream and the catalog describe it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Table<'a> {
    /// The name under which it is captured.
    pub(crate) name: &'a TableName,
    pub(crate) relation: &'a DescribedRelation,
    /// The catalog's description, which may be newer than `relation`.
    pub(crate) details: &'a TableDetails,
}

/// The form of the records of one description of a table.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(super) options: Arc<CaptureOptions>,
    pub(super) name: TableName,
    /// `schema.table`, its name in transaction metadata.
    pub(super) collection: Arc<str>,
    pub(super) relation: DescribedRelation,
    pub(super) details: TableDetails,
    topic: Arc<str>,
    pub(super) columns: Vec<Column>,
    /// The indexes of the key's columns, in the key's order.
    pub(super) key: Vec<usize>,
    /// A key column that the description lacks. The key is then empty, and changes follow `on.error`.
    pub(super) missing_key: Option<String>,
    pub(super) templates: Templates,
    pub(super) database: String,
    /// The header `__debezium.context.runId`, which [`Capture::layout`](super::Capture::layout) sets.
    pub(super) run_id: Bytes,
    pub(super) value_edits: FieldEdits,
}

/// The unchanged TOAST values of a new row that `unavailable.value.mode=reselect` reads from the table.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Reselect<'a> {
    /// Each column's index in the row, and its name.
    pub(crate) columns: Vec<(usize, &'a str)>,
    pub(crate) needed: Vec<Needed>,
    /// The columns of the replica identity, which select the row, and their values as text.
    pub(crate) key: Vec<(&'a str, &'a Bytes)>,
}

/// One event of a change: an update of the key is a delete and a create.
#[derive(Debug, Clone, Copy)]
pub(super) struct Event<'a> {
    pub(super) operation: &'static str,
    pub(super) before: Option<Image<'a>>,
    pub(super) after: Option<Image<'a>>,
    /// The row with the other key, if the key has changed.
    pub(super) counterpart: Option<Image<'a>>,
}

impl Layout {
    pub(super) fn new(options: &Arc<CaptureOptions>, database: &str, table: &Table<'_>) -> Result<Layout, LayoutError> {
        let (Table { name, relation, .. }, details) = (*table, rewind(table));
        let plan = options.plan(name);
        let options = &options.for_plan(&plan);
        let (key, missing_key) = match (
            check_renames(options, &plan, table, &details)?,
            key_indexes(options, &Table { details: &details, ..*table }),
        ) {
            (Some(column), _) | (None, Err(column)) => (Vec::new(), Some(column)),
            (None, Ok(key)) => (key, None),
        };
        let mut columns = Vec::with_capacity(relation.key_flags.len());
        for (index, (column, is_flagged)) in relation.relation.columns.iter().zip(&relation.key_flags).enumerate() {
            let mut known = details.column(&column.name).cloned();
            if key.contains(&index) {
                let column_name = qualified(name, &column.name);
                if let Some(rule) = options.masks.rule(&column_name) {
                    return Err(LayoutError::MaskedKey { option: rule.option.clone(), column: column_name });
                }
                // A key's schema is part of its bytes, so it must not turn optional because the catalog has moved on.
                let is_nullable = !is_flagged || relation.replica_identity == ReplicaIdentity::Full;
                known.get_or_insert_with(|| ColumnDetails { is_nullable, ..ColumnDetails::default() });
            }
            let former = options.history.former_types(column, &details);
            columns.push(Column::new(name, column, known.as_ref(), former.as_ref().unwrap_or(&details.types), options));
        }
        let topic = options.unrouted_topic(name);
        for index in &key {
            let column = &mut columns[*index];
            let first = details.column(&column.name).and_then(|known| options.with_first_default(&topic, known));
            let described = &relation.relation.columns[*index];
            let first = first.map(|known| Column::new(name, described, Some(&known), &details.types, options).schema);
            let schema = first.as_ref().unwrap_or(&column.schema);
            column.key_schema = options.key_schema(&topic, &column.name, schema).or(first).map(Box::new);
        }
        for (column, described) in columns.iter_mut().zip(&relation.relation.columns) {
            column.propagate_type(name, described, &details.types, options);
        }
        apply_plan(options, &plan, name, &mut columns)?;
        Ok(Layout {
            templates: Templates::new(options, database, name, &plan, &columns, &key)?,
            options: Arc::clone(options),
            name: name.clone(),
            collection: format!("{}.{}", name.schema, name.name).into(),
            relation: relation.clone(),
            details,
            missing_key,
            topic: plan.topic.into(),
            value_edits: plan.value,
            columns,
            key,
            database: database.to_owned(),
            run_id: Bytes::new(),
        })
    }

    pub(crate) fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    pub(crate) fn has_key(&self) -> bool {
        !self.key.is_empty()
    }

    /// The Avro schemas that need their ids before the first record is built.
    pub(crate) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        let key = self.templates.key.as_ref().and_then(|key| key.subject());
        key.into_iter().chain(self.templates.value.subject())
    }

    /// Whether the change counts as an event of its transaction, which it does unless the options skip it.
    pub(crate) fn publishes(&self, change: &Change<'_>) -> bool {
        self.events(change.rows).next().is_some()
    }

    /// The values to read from the table before the change's records are built, if there are any.
    pub(crate) fn reselect<'a>(&'a self, change: &Change<'a>) -> Option<Reselect<'a>> {
        let after = self.options.reselects.then(|| self.events(change.rows).find_map(|event| event.after))??;
        let columns: Vec<_> = self.unavailable(after).collect();
        let identity = self.columns.iter().enumerate().filter(|(index, _)| self.relation.key_flags[*index]);
        let key = identity.map(|(index, column)| match after.cell(index) {
            Cell::Text(text) => Some((column.name.as_str(), text)),
            _ => None,
        });
        let key: Vec<_> = if columns.is_empty() { return None } else { key.collect::<Option<_>>()? };
        let needed = columns.iter().map(|(index, _)| self.columns[*index].needed()).collect();
        (!key.is_empty()).then_some(Reselect { columns, needed, key })
    }

    /// The columns of a new row that become the placeholder.
    pub(super) fn unavailable(&self, after: Image<'_>) -> impl Iterator<Item = (usize, &str)> {
        let columns = self.columns.iter().enumerate();
        let missing = columns.filter(move |(index, column)| *after.cell(*index) == Cell::Unchanged && column.is_read());
        missing.map(|(index, column)| (index, column.name.as_str()))
    }

    /// The required columns that are null in the change, because they were declared `NOT NULL` after it.
    pub(super) fn null_columns(&self, rows: Rows<'_>) -> impl Iterator<Item = &str> {
        let whole = rows.images().into_iter().flatten().filter(|image| !image.is_key_only);
        let cells = whole.flat_map(|image| image.cells.iter().zip(&self.columns));
        let nulls = cells.filter(|(cell, column)| matches!(cell, Cell::Null) && !column.schema.is_optional);
        nulls.map(|(_, column)| column.name.as_str())
    }

    /// The events of a change that the options do not skip.
    pub(super) fn events<'a>(&self, rows: Rows<'a>) -> impl Iterator<Item = Event<'a>> {
        let [before, after] = rows.images();
        let event = Event { operation: rows.operation(), before, after, counterpart: None };
        let differs = |index: usize| before.zip(after).is_some_and(|(old, new)| old.cell(index) != new.cell(index));
        let is_unchanged = || {
            let mut published = self.columns.iter().enumerate().filter(|(_, column)| column.is_published);
            before.zip(after).is_some_and(|(old, _)| !old.is_key_only) && !published.any(|(index, _)| differs(index))
        };
        let events = match rows {
            Rows::Update { .. } if self.key.iter().copied().any(differs) => [
                Some(Event { operation: "d", before, after: None, counterpart: after }),
                Some(Event { operation: "c", before: None, after, counterpart: before }),
            ],
            Rows::Update { .. } if self.options.skips_unchanged && is_unchanged() => [None, None],
            Rows::Truncate { .. } if self.options.flatten.is_enabled => [None, None],
            _ => [Some(event), None],
        };
        events.into_iter().flatten().filter(|event| !self.options.skips(event.operation))
    }
}

/// Marks the columns that the transforms hide, and refuses a plan that does not fit the table.
fn apply_plan(
    options: &CaptureOptions,
    plan: &Plan,
    table: &TableName,
    columns: &mut [Column],
) -> Result<(), LayoutError> {
    if !is_topic_name(&plan.topic) {
        return Err(LayoutError::IllegalTopic(table.clone(), plan.topic.clone()));
    }
    let (edits, is_flattened) = (&plan.value, options.flatten.is_enabled);
    for column in columns.iter_mut().filter(|column| column.is_published) {
        let field = options.adjustments()[1].field_name(&column.name);
        column.is_hidden = is_flattened && edits.hides(&field);
        if !is_flattened && edits.names_as_hidden(&field) && !is_envelope_field(&field) {
            return Err(LayoutError::NestedField(qualified(table, &column.name)));
        }
    }
    if !is_flattened && ["after", "op"].into_iter().any(|field| edits.hides(field) || edits.name(field) != Some(field))
    {
        return Err(LayoutError::EnvelopeField(table.clone()));
    }
    Ok(())
}

/// Refuses a table in which a rename or a detach may have taken a column out of a mask or the exclude list. Returns a column of
/// `message.key.columns` that the description lacks. `earlier` are the table's rewound details.
fn check_renames(
    options: &CaptureOptions,
    plan: &Plan,
    table: &Table<'_>,
    earlier: &TableDetails,
) -> Result<Option<String>, LayoutError> {
    let hidden: Vec<_> = options.transforms.named_columns(Some(plan)).filter(|_| options.flatten.is_enabled).collect();
    let is_secret = |column: &str| {
        options.masks.rule(column).is_some()
            || options.columns.excludes(column)
            || hidden.iter().any(|pattern| pattern.matches(column))
    };
    let is_key = |column: &str| options.key_patterns.iter().any(|pattern| pattern.matches(column));
    let names = options.history.observe(table.name, table.details, |column| is_secret(column) || is_key(column));
    let described = table.relation.relation.columns.iter().map(|column| qualified(table.name, &column.name));
    let mut described: Vec<String> = described.collect();
    if let Some((column, former)) = names.exposed(&described, is_secret) {
        return Err(LayoutError::RenamedSecret { column: column.to_owned(), former: former.to_owned() });
    }
    for (column, name) in table.relation.relation.columns.iter().zip(&described) {
        if let Some(entry) = options.entry_before_detach(table.details.oid, &column.name).filter(|_| !is_secret(name)) {
            return Err(LayoutError::DetachedSecret { column: name.clone(), entry: entry.to_owned() });
        }
    }
    for (now, then) in table.details.columns.iter().zip(&earlier.columns) {
        if now.name != then.name && is_key(&qualified(table.name, &then.name)) {
            described.push(qualified(table.name, &now.name));
        }
    }
    Ok(names.missing(&described, is_key).map(str::to_owned))
}

/// The indexes of the key's columns in the described relation, or the name of one that it lacks.
fn key_indexes(options: &CaptureOptions, table: &Table<'_>) -> Result<Vec<usize>, String> {
    let Table { name, relation, details } = *table;
    let columns: Vec<&str> = relation.relation.columns.iter().map(|column| column.name.as_str()).collect();
    let mut default = default_key(details).to_vec();
    // The identity flags show the key as it was at the time of the change, and the catalog only its order.
    let flags_show_key = match relation.replica_identity {
        ReplicaIdentity::Default => true,
        ReplicaIdentity::Index => details.primary_key.is_empty(),
        ReplicaIdentity::Full | ReplicaIdentity::Nothing => false,
    };
    if flags_show_key && relation.key_flags.contains(&true) {
        let flagged = columns.iter().zip(&relation.key_flags).filter(|(_, is_flagged)| **is_flagged);
        let mut flagged: Vec<String> = flagged.map(|(column, _)| (*column).to_owned()).collect();
        flagged.sort_by_key(|column| default.iter().position(|known| known == column).unwrap_or(usize::MAX));
        default = flagged;
    }
    let index = |key: &String| columns.iter().position(|column| column == key).ok_or_else(|| qualified(name, key));
    options.key_columns(name, &columns, &default).iter().map(index).collect()
}

/// The key without `message.key.columns`: the primary key, else the identity's index, else the first unique index by name.
pub(crate) fn default_key(details: &TableDetails) -> &[String] {
    let index = details.unique_indexes.iter().min_by_key(|index| (!index.is_identity, &index.name));
    index.filter(|_| details.primary_key.is_empty()).map_or(&details.primary_key, |index| &index.columns)
}

/// The description that the stream would send for a table now.
pub(crate) fn describe(table: &CapturedTable) -> DescribedRelation {
    let identity = match table.details.identity {
        Identity::Full => table.columns.iter().map(|column| column.name.clone()).collect(),
        _ => table.details.identity_index().map(|index| index.columns.clone()).unwrap_or_default(),
    };
    let TableName { schema, name } = table.name.clone();
    DescribedRelation {
        relation: Relation { id: table.details.oid, schema, name, columns: table.columns.clone() },
        replica_identity: match table.details.identity {
            Identity::Default => ReplicaIdentity::Default,
            Identity::Nothing => ReplicaIdentity::Nothing,
            Identity::Full => ReplicaIdentity::Full,
            Identity::Index => ReplicaIdentity::Index,
        },
        key_flags: table.columns.iter().map(|column| identity.contains(&column.name)).collect(),
    }
}

impl CaptureOptions {
    /// The part of each of `columns` that the table's records need; empty if they need everything.
    pub(crate) fn needed(&self, name: &TableName, details: &TableDetails, columns: &[pgoutput::Column]) -> Vec<Needed> {
        let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
        let key = self.key_columns(name, &names, default_key(details));
        let needed = |column: &pgoutput::Column| {
            if !self.hides(name, &column.name) || key.contains(&column.name) {
                return Needed::All;
            }
            let former = self.history.former_types(column, details);
            Column::new(name, column, None, former.as_ref().unwrap_or(&details.types), self).needed()
        };
        let needed: Vec<Needed> = columns.iter().map(needed).collect();
        if needed.iter().all(|needed| *needed == Needed::All) { Vec::new() } else { needed }
    }

    #[cfg(test)]
    pub(super) fn check_tables(&self, tables: &[CapturedTable]) -> Vec<LayoutError> {
        self.table_errors(tables).into_iter().map(|(_, error)| error).chain(self.unused_entries()).collect()
    }

    /// Checks the options against the tables, and remembers the columns' names, so that a later rename is noticed. Each
    /// error has its table's OID. Of two tables that would share a topic, the later one has the error.
    pub(crate) fn table_errors(&self, tables: &[CapturedTable]) -> Vec<(u32, LayoutError)> {
        self.observe_tables(tables);
        let (options, mut errors, mut topics) = (Arc::new(self.clone()), Vec::new(), BTreeMap::new());
        for table in tables {
            let described = Table { name: &table.name, relation: &describe(table), details: &table.details };
            let missing = |column| LayoutError::MissingKey { table: table.name.clone(), column };
            errors.extend(
                Layout::new(&options, "", &described)
                    .map_or_else(Some, |layout| layout.missing_key.map(missing))
                    .map(|error| (table.details.oid, error)),
            );
            // Tables may share a topic only because a router says so.
            let topic = self.unrouted_topic(&table.name);
            if let Some(other) = topics.insert(topic.clone(), &table.name).filter(|other| **other != table.name) {
                errors.push((table.details.oid, LayoutError::SharedTopic(other.clone(), table.name.clone(), topic)));
            }
        }
        errors
    }

    /// The topics in which compaction keeps every row of these tables: each has one table, whose key is unique, and gets no
    /// record without a key.
    pub(crate) fn compactable_topics(&self, tables: &[CapturedTable]) -> BTreeSet<String> {
        if self.keyless_truncate_fix().is_some() {
            return BTreeSet::new();
        }
        let (options, mut topics) = (Arc::new(self.clone()), BTreeMap::new());
        for table in tables {
            let described = Table { name: &table.name, relation: &describe(table), details: &table.details };
            let is_unique = Layout::new(&options, "", &described).is_ok_and(|layout| layout.has_unique_key());
            topics
                .entry(self.topic(&table.name))
                .and_modify(|is_compactable| *is_compactable = false)
                .or_insert(is_unique);
        }
        topics.into_iter().filter_map(|(topic, is_compactable)| is_compactable.then_some(topic)).collect()
    }
}
