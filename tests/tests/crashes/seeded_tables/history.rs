//! What happened to one table according to the database, and the check of its topic against that.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tokio_postgres::Client;

use super::topics::{Event, Record};

/// A row's values as text, without its nulls.
pub(super) type Row = BTreeMap<String, String>;

pub(super) fn row(object: &Value) -> Row {
    let values = object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    values
        .map(|(name, value)| (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        .collect()
}

/// The primary key of a table's row.
pub(super) fn key(table: &str, row: &Row) -> String {
    let columns: &[&str] = if table == "parted" { &["region", "id"] } else { &["id"] };
    columns.iter().map(|&column| row.get(column).map_or("null", String::as_str)).collect::<Vec<_>>().join(" ")
}

/// A committed change. A key update is a delete and a create, and a truncation has the empty key.
#[derive(Debug, Clone)]
pub(super) struct Change {
    pub(super) position: i64,
    pub(super) operation: char,
    pub(super) key: String,
    pub(super) row: Option<Row>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct History {
    pub(super) changes: Vec<Change>,
    /// The changes after this position must be published. Earlier ones may be.
    pub(super) captured_after: i64,
    /// The WAL position before the last request for a snapshot of the whole table.
    pub(super) requested_after: u64,
    /// The table's rows and columns in the end.
    pub(super) rows: BTreeMap<String, Row>,
    pub(super) columns: BTreeSet<String>,
}

impl History {
    /// Reads the changes and the final state of a table.
    pub(super) async fn load(&mut self, client: &Client, table: &str) -> Result<()> {
        let parse = |text: Option<&str>| text.map(|text| row(&serde_json::from_str(text).unwrap()));
        let journal =
            "SELECT position, operation, old_row::text, new_row::text FROM journal WHERE table_name = $1 ORDER BY 1";
        for entry in client.query(journal, &[&table]).await? {
            let mut push =
                |operation, key, row| self.changes.push(Change { position: entry.get(0), operation, key, row });
            let (old, new) = (parse(entry.get(2)).map(|old| key(table, &old)), parse(entry.get(3)));
            match (old, new) {
                (None, None) => push('t', String::new(), None),
                (Some(old), Some(new)) if old == key(table, &new) => push('u', old, Some(new)),
                (old, new) => {
                    old.into_iter().for_each(|old| push('d', old, None));
                    new.into_iter().for_each(|new| push('c', key(table, &new), Some(new)));
                }
            }
        }
        for found in client.query(&format!("SELECT to_jsonb(t)::text FROM {table} t"), &[]).await? {
            self.rows.extend(parse(found.get(0)).map(|row| (key(table, &row), row)));
        }
        let columns = "SELECT attname::text FROM pg_attribute WHERE attrelid = $1::text::regclass";
        self.columns = client.query(columns, &[&table]).await?.iter().map(|column| column.get(0)).collect();
        Ok(())
    }

    /// Checks a table's records, given by partition, against its changes and its rows.
    pub(super) fn check(&self, partitions: &[Vec<Record>]) -> Result<()> {
        let records = merge(partitions)?;
        let mut by_key: BTreeMap<&str, (Vec<&Change>, Vec<&Record>)> = BTreeMap::new();
        self.changes.iter().for_each(|change| by_key.entry(&change.key).or_default().0.push(change));
        records.iter().for_each(|record| by_key.entry(&record.key).or_default().1.push(record));
        let (truncations, published_truncations) = by_key.get("").cloned().unwrap_or_default();
        for (key, (mut changes, mut records)) in by_key {
            if !key.is_empty() {
                changes.extend(&truncations);
                records.extend(&published_truncations);
            }
            changes.sort_by_key(|change| change.position);
            records.sort_by_key(|record| record.id);
            self.check_key(&changes, &records)
                .with_context(|| format!("key {key:?}\n{}", listing(&changes, &records)))?;
        }
        self.check_replay(&records)
    }

    /// The streamed records must be the key's last changes, and each snapshot record the row as of its place among them.
    fn check_key(&self, changes: &[&Change], records: &[&Record]) -> Result<()> {
        let streamed = records.iter().filter_map(|record| record.event.as_ref()).filter(|event| event.operation != 'r');
        let mut applied = changes.len().checked_sub(streamed.count()).context("there are more events than changes")?;
        ensure!(changes[..applied].iter().all(|change| change.position <= self.captured_after), "an event is missing");
        let mut records = records.iter();
        while let Some(Record { id, event, .. }) = records.next() {
            let event = event.as_ref().with_context(|| format!("the tombstone {id:?} follows no delete"))?;
            if event.operation == 'r' {
                let current = changes[..applied].last().and_then(|change| change.row.clone());
                let mut current = current.with_context(|| format!("{id:?} is a snapshot of a deleted row"))?;
                current.retain(|column, _| event.columns.contains(column));
                ensure!(event.row == current, "the snapshot record {id:?} is stale");
                continue;
            }
            let mut expected = changes[applied].row.clone().unwrap_or_default();
            expected.retain(|column, _| !event.unavailable.contains(column));
            ensure!(
                (event.operation, &event.row) == (changes[applied].operation, &expected),
                "{id:?} is the wrong event"
            );
            applied += 1;
            if event.operation == 'd' {
                ensure!(records.next().is_some_and(|next| next.event.is_none()), "{id:?} has no tombstone");
            }
        }
        Ok(())
    }

    /// Applies the records as a consumer would, which keeps the values that an event reports as unavailable.
    fn check_replay(&self, records: &[&Record]) -> Result<()> {
        let mut rows: HashMap<&str, (u64, Row)> = HashMap::new();
        let mut deleted = Row::new();
        for Record { id, key, event } in records {
            let Some(Event { operation, row, unavailable, .. }) = event else { continue };
            let previous = rows.remove(key.as_str()).map(|(_, row)| row).unwrap_or_default();
            match operation {
                't' => rows.clear(),
                'd' => deleted = previous,
                _ => {
                    // A create lacks values only after the delete of the row's former key.
                    let known = if *operation == 'c' { &deleted } else { &previous };
                    let kept = known.iter().filter(|(column, _)| unavailable.contains(column));
                    rows.insert(key, (id.0, row.iter().chain(kept).map(|(k, v)| (k.clone(), v.clone())).collect()));
                }
            }
        }
        for (key, expected) in &self.rows {
            let (position, mut row) =
                rows.remove(key.as_str()).with_context(|| format!("the replay lacks key {key:?}"))?;
            row.retain(|column, _| self.columns.contains(column));
            ensure!(&row == expected, "the replay has {} instead of {}", brief(&row), brief(expected));
            ensure!(position >= self.requested_after, "the requested snapshot lacks key {key:?}");
        }
        ensure!(rows.is_empty(), "the replay has the deleted keys {:?}", rows.keys());
        Ok(())
    }
}

/// Puts the records in the order of their ids, with one record for each truncation.
fn merge(partitions: &[Vec<Record>]) -> Result<Vec<&Record>> {
    let (mut merged, mut homes) = (Vec::new(), HashMap::new());
    let truncations = |records: &[Record]| -> Vec<(u64, u64)> {
        records.iter().filter(|record| record.key.is_empty()).map(|record| (record.id.0, record.id.1)).collect()
    };
    for (partition, records) in partitions.iter().enumerate() {
        if let Some(pair) = records.windows(2).find(|pair| pair[0].id >= pair[1].id) {
            bail!("the id {:?} follows {:?} in partition {partition}", pair[1].id, pair[0].id);
        }
        ensure!(truncations(records) == truncations(&partitions[0]), "the partitions have different truncations");
        for record in records.iter().filter(|record| partition == 0 || !record.key.is_empty()) {
            ensure!(
                *homes.entry(&record.key).or_insert(partition) == partition,
                "{:?} is in two partitions",
                record.key
            );
            merged.push(record);
        }
    }
    merged.sort_by_key(|record| record.id);
    Ok(merged)
}

fn brief(row: &Row) -> String {
    row.iter().map(|(column, value)| format!("{column}={value:.8}")).collect::<Vec<_>>().join(" ")
}

fn listing(changes: &[&Change], records: &[&Record]) -> String {
    let changes = changes.iter().map(|Change { position, operation, row, .. }| {
        format!("journal {position}: {operation} {}\n", row.as_ref().map(brief).unwrap_or_default())
    });
    let records = records.iter().map(|Record { id, event, .. }| match event {
        Some(event) => format!("topic {id:X?}: {} {} {:?}\n", event.operation, brief(&event.row), event.unavailable),
        None => format!("topic {id:X?}: tombstone\n"),
    });
    changes.chain(records).collect()
}
