//! The options of table snapshots.

use crate::router::OptionError;

/// `snapshot.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Mode {
    /// Each table is snapshotted when it is first captured.
    #[default]
    Initial,
    /// As `Initial`, but a table's changes are published only until its snapshot is complete.
    InitialOnly,
    /// A table is snapshotted only on request.
    NoData,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SnapshotOptions {
    pub(crate) mode: Mode,
    /// `incremental.snapshot.chunk.size`: the most rows in a chunk. Chunks are also limited in bytes.
    pub(crate) chunk_rows_max: Option<usize>,
}

impl SnapshotOptions {
    /// Sets one option and returns whether `name` is one of these.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<bool, OptionError> {
        let invalid = |expected| Err(OptionError::Value { name: name.to_owned(), value: value.to_owned(), expected });
        match (name, value.trim().to_ascii_lowercase().as_str()) {
            // Debezium has removed the last name of each list, but older configurations have it.
            ("snapshot.mode", "initial" | "exported") => self.mode = Mode::Initial,
            ("snapshot.mode", "no_data" | "never") => self.mode = Mode::NoData,
            ("snapshot.mode", "initial_only") => self.mode = Mode::InitialOnly,
            ("snapshot.mode", _) => {
                return invalid("initial, initial_only or no_data. Use `pillion cdc snapshot` to repeat a snapshot");
            }
            ("incremental.snapshot.chunk.size", rows) => match rows.parse() {
                Ok(rows @ 1..) => self.chunk_rows_max = Some(rows),
                _ => return invalid("a positive number of rows"),
            },
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether tables are snapshotted without a request.
    pub(crate) fn reads_tables(&self) -> bool {
        self.mode != Mode::NoData
    }
}
