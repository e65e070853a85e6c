//! An SQL sink, which upserts and deletes by the columns of each record's key.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

use super::copy::Row;
use crate::consumed::Consumed;

/// The keys and rows of one table's records, by the numbers of their header `id`.
#[derive(Default)]
pub(super) struct Sink(BTreeMap<Vec<u64>, (Row, Option<Row>)>);

impl Sink {
    pub(super) fn add(&mut self, record: &Consumed, key: Row, row: Option<Row>) -> Result<()> {
        // Decimal numbers keep their order when they are read as hexadecimal ones.
        let id = record.header("id").context("the record has no id")?.split(['/', ':']);
        self.0.insert(id.map(|number| u64::from_str_radix(number, 16)).collect::<Result<_, _>>()?, (key, row));
        Ok(())
    }

    /// The result of applying the records in the order of their publication.
    pub(super) fn rows(&self) -> Vec<&Row> {
        let mut rows: Vec<&Row> = Vec::new();
        for (key, row) in self.0.values() {
            rows.retain(|stored| key.iter().any(|(column, value)| stored.get(column) != Some(value)));
            rows.extend(row);
        }
        rows
    }
}
