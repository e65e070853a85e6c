//! A request to start or stop a snapshot, as the JSON content of a logical message.
//!
//! Any role can emit one, so it carries only values, which are quoted when they are used.

use serde::{Deserialize, Serialize};

use super::state::{KEY_BYTES_MAX, Key, encoded_bytes};
use crate::catalog::CapturedTable;

/// The prefix of the logical message.
pub(crate) const REQUEST_PREFIX: &str = "pillion.snapshot";
const BYTES_MAX: usize = 4 * KEY_BYTES_MAX;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Request {
    /// The slot of the connector that it is addressed to.
    pub(crate) slot: String,
    /// `schema.table`, without quotes. With `resync` or `dismiss`, it may be empty for all stale tables.
    pub(crate) table: String,
    /// The first and the last key to read.
    pub(crate) from: Option<Key>,
    pub(crate) to: Option<Key>,
    #[serde(default)]
    pub(crate) stop: bool,
    /// Also deletes the keys of rows that no longer exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) resync: bool,
    /// Ends the report about a stale table, and publishes nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dismiss: bool,
}

impl Request {
    pub(crate) fn decode(content: &[u8]) -> Result<Request, &'static str> {
        let request = (content.len() <= BYTES_MAX).then(|| serde_json::from_slice(content).ok()).flatten();
        request.ok_or(
            "it is not a JSON object with `slot`, `table`, and optionally `from`, `to`, `stop`, `resync` or `dismiss`",
        )
    }

    pub(crate) fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Whether it is about `table`, by the name in its topic or by its current one.
    pub(crate) fn names(&self, table: &CapturedTable) -> bool {
        [&table.name, &table.details.name].iter().any(|name| name.to_string() == self.table)
    }

    /// Checks what can be checked without the server, for a key of so many `columns`.
    pub(crate) fn check_keys(&self, columns: usize) -> Result<(), &'static str> {
        for key in self.from.iter().chain(&self.to) {
            if key.is_empty() || key.len() > columns {
                return Err("a bound must have at least one value, and at most one for each column of the key");
            }
            if encoded_bytes(key) > KEY_BYTES_MAX || key.iter().any(|value| value.contains('\0')) {
                return Err("a bound must be at most 4 KiB long and contain no NUL character");
            }
        }
        Ok(())
    }
}
