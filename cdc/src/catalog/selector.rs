//! The tables that the entries of `table.include.list` select.

use std::collections::BTreeSet;

use futures_util::StreamExt;
use regex_lite::{Regex, RegexBuilder};
use tokio_postgres::SimpleQueryMessage;

use super::membership::REMEMBERED_MAX;
use crate::postgres::quoting::{array, literal};
use crate::postgres::{Client, ControlError, REPLICA_SET_TABLE, TableName};

/// Tables that can be an outbox: ordinary or partitioned, and not temporary or a system catalog.
const TABLES: &str =
    "select c.oid, n.nspname::text, c.relname::text from pg_class c join pg_namespace n on n.oid = c.relnamespace
    where c.relkind in ('r', 'p') and c.relpersistence <> 't' and n.nspname not in ('pg_catalog', 'information_schema')";

/// Pillion's own tables: scheduled events and subscriptions. Lower OIDs belong to PostgreSQL's objects.
const OWN_TABLES: &str = "select array(select objoid from pg_description where objoid >= 16384
    and classoid = 'pg_class'::regclass and objsubid = 0 and starts_with(description, 'pillion: ') limit 100000)";

/// The schemas in which pg_repack and pg_squeeze keep copies of the rows of the table that they rebuild.
const HELPER_SCHEMAS: [&str; 2] = ["repack", "squeeze"];

/// Whether an entry spells out the table's name, with or without an escaped dot.
pub(crate) fn is_named(entries: &[TableName], table: &TableName) -> bool {
    let name = table.to_string();
    entries.contains(table)
        || entries.iter().any(|entry| entry.to_string().replace("\\.", ".").eq_ignore_ascii_case(&name))
}

/// Debezium matches the whole of `schema.table`, ignoring case.
pub(crate) fn compile_pattern(text: &str) -> Result<Regex, regex_lite::Error> {
    // Compiled alone first: wrapping would balance the parentheses of `a)(b`.
    Regex::new(text)?;
    RegexBuilder::new(&format!("^(?:{text})$")).case_insensitive(true).build()
}

/// The entries, and the tables that each selected last time.
///
/// An entry that names an existing table exactly selects only that table. Any other is a regular expression. An entry
/// that no longer matches anything keeps its tables by OID, so a running connector follows a rename.
#[derive(Debug, Clone)]
pub(crate) struct Selector {
    entries: Vec<Entry>,
    /// The OIDs of pillion's own tables, which no pattern selects. The stream can still have rows of a dropped one.
    own: BTreeSet<u32>,
}

#[derive(Debug, Clone)]
struct Entry {
    name: TableName,
    pattern: Option<Regex>,
    is_exact: bool,
    selected: Vec<(u32, TableName)>,
}

impl Entry {
    fn matches(&self, table: &TableName) -> bool {
        let matches_pattern = |pattern: &Regex| !self.is_exact && pattern.is_match(&table.to_string());
        // A replica set's row contains a secret, so no pattern selects its table. A helper's schema has to be spelled out.
        let is_reserved = table.name == REPLICA_SET_TABLE
            || (HELPER_SCHEMAS.contains(&&*table.schema) && !self.name.to_string().starts_with(&table.schema));
        self.name == *table || (!is_reserved && self.pattern.as_ref().is_some_and(matches_pattern))
    }

    fn names(&self, table: &TableName) -> bool {
        is_named(std::slice::from_ref(&self.name), table)
    }

    async fn resolve(&mut self, client: &Client, own: &mut BTreeSet<u32>) -> Result<(), ControlError> {
        let by_name = format!("{TABLES} and n.nspname = $1 and c.relname = $2");
        let mut found = tables(client.query(&by_name, &[&self.name.schema, &self.name.name]).await?)?;
        let was_exact = std::mem::replace(&mut self.is_exact, !found.is_empty());
        if found.is_empty() && !was_exact {
            found = search(client, |table| self.matches(table)).await?;
            add_own_tables(client, own).await?;
            found.retain(|(oid, table)| !own.contains(oid) || self.names(table));
        }
        if found.is_empty() && !self.selected.is_empty() {
            let oids = array(self.selected.iter().map(|(oid, _)| *oid));
            found =
                tables(client.query(&format!("{TABLES} and c.oid = any($1::oid[]) order by 2, 3"), &[&oids]).await?)?;
            self.is_exact = was_exact;
            for (_, table) in found.iter().filter(|table| !self.selected.contains(table)) {
                tracing::warn!(
                    entry = %self.name,
                    %table,
                    "the outbox table was renamed and is still published; update table.include.list before the next start"
                );
            }
        }
        self.selected = found;
        Ok(())
    }
}

impl Selector {
    pub(crate) fn new(entries: &[TableName]) -> Selector {
        let entry = |name: &TableName| Entry {
            name: name.clone(),
            pattern: compile_pattern(&name.to_string()).ok(),
            is_exact: false,
            selected: Vec::new(),
        };
        Selector { entries: entries.iter().map(entry).collect(), own: BTreeSet::new() }
    }

    /// Whether an entry selects a table of this name.
    pub(crate) fn matches(&self, table: &TableName) -> bool {
        self.entries.iter().any(|entry| entry.matches(table))
    }

    /// Whether an entry spells out this name.
    pub(super) fn names(&self, table: &TableName) -> bool {
        self.entries.iter().any(|entry| entry.names(table))
    }

    /// Whether a relation is one of pillion's own tables, and no entry names it.
    pub(super) async fn skips(&mut self, client: &Client, oid: u32, name: &TableName) -> Result<bool, ControlError> {
        add_own_tables(client, &mut self.own).await?;
        Ok(self.own.contains(&oid) && !self.names(name))
    }

    /// Returns the OIDs of the selected tables in the order of the entries, and the entries that select nothing.
    pub(super) async fn resolve(&mut self, client: &Client) -> Result<(Vec<u32>, Vec<TableName>), ControlError> {
        let (mut oids, mut unmatched) = (Vec::new(), Vec::new());
        for entry in &mut self.entries {
            entry.resolve(client, &mut self.own).await?;
            if entry.selected.is_empty() {
                unmatched.push(entry.name.clone());
            }
            for (oid, _) in &entry.selected {
                if !oids.contains(oid) {
                    oids.push(*oid);
                }
            }
        }
        Ok((oids, unmatched))
    }

    /// As [`resolve`](Self::resolve), for hundreds of entries: it takes at most two queries, and follows no rename. An
    /// entry that has named a table never becomes a regular expression.
    pub(super) async fn resolve_at_once(
        &mut self,
        client: &Client,
        is_excluded: impl Fn(&TableName) -> bool,
    ) -> Result<(Vec<(u32, TableName)>, Vec<TableName>), ControlError> {
        let row = |entry: &Entry| format!(", ({}, {})", literal(&entry.name.schema), literal(&entry.name.name));
        let names: String = self.entries.iter().map(row).collect();
        let by_name = format!("{TABLES} and (n.nspname::text, c.relname::text) in (values ('', ''){names})");
        let mut found = tables(client.query(&by_name, &[]).await?)?;
        for entry in &mut self.entries {
            entry.is_exact |= found.iter().any(|(_, table)| *table == entry.name);
        }
        if self.entries.iter().any(|entry| !entry.is_exact) {
            found = search(client, |table| self.matches(table)).await?;
            add_own_tables(client, &mut self.own).await?;
            found.retain(|(oid, table)| !self.own.contains(oid) || self.names(table));
        }
        found.retain(|(_, table)| !is_excluded(table));
        let unmatched = self.entries.iter().filter(|entry| !found.iter().any(|(_, table)| entry.matches(table)));
        let unmatched = unmatched.map(|entry| entry.name.clone()).collect();
        Ok((found, unmatched))
    }
}

async fn add_own_tables(client: &Client, own: &mut BTreeSet<u32>) -> Result<(), ControlError> {
    let current: Vec<u32> = client.query_one(OWN_TABLES, &[]).await?.try_get(0)?;
    if own.len() > REMEMBERED_MAX {
        own.clear();
    }
    own.extend(current);
    Ok(())
}

/// Streams the database's table names, of which there may be very many.
async fn search(client: &Client, matches: impl Fn(&TableName) -> bool) -> Result<Vec<(u32, TableName)>, ControlError> {
    let mut messages = std::pin::pin!(client.simple_query_raw(&format!("{TABLES} order by 2, 3")).await?);
    let mut found = Vec::new();
    while let Some(message) = messages.next().await {
        let SimpleQueryMessage::Row(row) = message? else { continue };
        let text = |index: usize| row.get(index).unwrap_or_default().to_owned();
        let table = TableName { schema: text(1), name: text(2) };
        if matches(&table) {
            found.push((text(0).parse().map_err(|_| ControlError::Answer(text(0)))?, table));
        }
    }
    Ok(found)
}

fn tables(rows: Vec<tokio_postgres::Row>) -> Result<Vec<(u32, TableName)>, ControlError> {
    rows.iter().map(|row| Ok((row.try_get(0)?, TableName { schema: row.try_get(1)?, name: row.try_get(2)? }))).collect()
}
