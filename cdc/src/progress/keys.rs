//! The outbox tables whose events have had a key. The key column is optional, but a rename must not remove the keys.

use std::collections::BTreeSet;

use pillion_client::Header;

pub(super) const HEADER: &str = "keyed-v1";
/// Every progress record has their names.
const TABLES_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct KeyedTables {
    keyed: BTreeSet<String>,
    /// A table whose events this process has published without a key.
    pub(super) keyless: Option<String>,
}

impl KeyedTables {
    pub(super) fn add(&mut self, table: &str) {
        if self.keyed.len() < TABLES_MAX {
            self.keyed.insert(table.to_owned());
        }
    }

    pub(super) fn contains(&self, table: &str) -> bool {
        self.keyed.contains(table)
    }

    pub(super) fn resume(&mut self, headers: &[Header]) {
        let value = headers.iter().find(|header| &*header.key == HEADER).and_then(|header| header.value.as_deref());
        self.keyed = value.and_then(|value| serde_json::from_slice(value).ok()).unwrap_or_default();
    }

    pub(super) fn header(&self) -> Header {
        Header { key: HEADER.into(), value: serde_json::to_vec(&self.keyed).ok().map(Into::into) }
    }
}
