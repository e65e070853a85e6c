//! Recognizes tables that would publish another table's masked or excluded data under their own name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{TableDetails, TableSet};
use crate::postgres::pgoutput::Column;
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError, TableName};

/// The most tables and column names that are remembered. Beyond them, only the current ones are.
const TABLES_MAX: usize = 10_000;
const NAMES_MAX: usize = 100_000;

/// The types that contain a row of one of the relations `$1`, as an array, domain, range or field, each with that relation.
const CONTAINERS: &str = "with recursive container (type, relation) as (
        select reltype, oid from pg_class where oid in (select unnest($1::oid[]))
        union select coalesce(c.reltype, d.objid), container.relation from container
        join pg_depend d on d.refclassid = 'pg_type'::regclass and d.refobjid = container.type
        left join pg_class c on d.classid = 'pg_class'::regclass and c.oid = d.objid
        where d.classid = 'pg_type'::regclass or c.reltype <> 0
    ) select type, relation from container";

/// Whether a table's column is masked or excluded.
pub(super) type Hiding = Box<dyn Fn(&TableName, &str) -> bool + Send + Sync>;

/// The tables that have hidden columns. They are remembered after a drop or rename, because a migration that swaps tables
/// leaves the name unused for a while.
pub(super) struct Originals {
    pub(super) hides: Hiding,
    /// The words of the options' entries. They name hidden columns that were dropped after a copy was made.
    words: Vec<String>,
    tables: BTreeMap<TableName, Original>,
    /// The names of their hidden columns.
    secrets: BTreeSet<String>,
}

struct Original {
    details: Arc<TableDetails>,
    /// The OIDs of the table and its partitions.
    members: Vec<u32>,
}

/// The types that contain a row of an original, each with that table's name.
pub(super) type Containers = BTreeMap<u32, TableName>;

impl Originals {
    pub(super) fn new(hides: Hiding, words: Vec<String>) -> Originals {
        Originals { hides, words, tables: BTreeMap::new(), secrets: BTreeSet::new() }
    }

    pub(super) fn observe(&mut self, tables: &TableSet) {
        if self.tables.len() > TABLES_MAX || self.secrets.len() > NAMES_MAX {
            (self.tables, self.secrets) = Default::default();
        }
        for table in &tables.catalog.tables {
            let (name, details) = (tables.name(table), tables.details(table.root()));
            let names = details.columns.iter().map(|column| &column.name).chain(&self.words);
            let hidden: Vec<String> = names.filter(|column| (self.hides)(name, column)).cloned().collect();
            if !hidden.is_empty() {
                let members = table.members.iter().map(|member| member.oid).collect();
                self.tables.insert(name.clone(), Original { details: Arc::clone(details), members });
                self.secrets.extend(hidden);
            }
        }
    }

    pub(super) async fn containers(&self, client: &Client) -> Result<Containers, ControlError> {
        let members = self.tables.iter().flat_map(|(name, table)| table.members.iter().map(move |oid| (*oid, name)));
        let (names, mut containers): (BTreeMap<u32, &TableName>, _) = (members.collect(), Containers::new());
        if !names.is_empty() {
            for row in client.query(CONTAINERS, &[&array(names.keys().copied())]).await? {
                let (type_id, relation) = (row.try_get(0)?, row.try_get(1)?);
                containers.extend(names.get(&relation).map(|name| (type_id, (*name).clone())));
            }
        }
        Ok(containers)
    }

    /// The cause and the fix, if the table `name` would expose an original's hidden data in one of its `columns`.
    pub(super) fn exposure(&self, containers: &Containers, name: &TableName, columns: &[Column]) -> Option<String> {
        let names: BTreeSet<&str> = columns.iter().map(|column| column.name.as_str()).collect();
        let is_suspect =
            |column: &&Column| containers.contains_key(&column.type_id) || self.secrets.contains(&column.name);
        let mut exposed = columns.iter().filter(is_suspect).filter(|column| !(self.hides)(name, &column.name));
        let cause = exposed.find_map(|Column { name: column, type_id, .. }| {
            if let Some(original) = containers.get(type_id) {
                return Some(format!(
                    "column {column} of table {name} holds rows of {original}, which has masked or excluded columns"
                ));
            }
            let mut alike = self.tables.iter().filter(|(_, original)| is_alike(&original.details, &names));
            let (original, _) = alike.find(|(original, _)| (self.hides)(original, column))?;
            Some(format!("table {name} looks like a copy of {original}, where column {column} is masked or excluded"))
        })?;
        Some(format!(
            "{cause}. Mask or exclude the column in {name} too, or add the table to table.exclude.list. To publish it as it is, name it in table.include.list"
        ))
    }
}

/// Whether one table has all columns of the other, or they share two thirds of the wider one's. Types do not count,
/// because a migration's shadow table may change them.
fn is_alike(original: &TableDetails, columns: &BTreeSet<&str>) -> bool {
    let shared = original.columns.iter().filter(|column| columns.contains(column.name.as_str())).count();
    let (one, other) = (original.columns.len(), columns.len());
    shared == one.min(other) || shared * 3 >= one.max(other) * 2
}
