//! The options of table snapshots.

use pillion_settings::{Kind, Parser, Setting, Table, choice_in_any_case, field, number};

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

/// `resync.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum ResyncMode {
    /// Stale tables are resynchronized, except where that could surprise the operator.
    #[default]
    Auto,
    Always,
    Report,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SnapshotOptions {
    pub(crate) mode: Mode,
    /// `incremental.snapshot.chunk.size`: the most rows in a chunk. Chunks are also limited in bytes.
    pub(crate) chunk_rows_max: Option<usize>,
    pub(super) resync: ResyncMode,
    /// Whether the user has listed `t` in `skipped.operations`.
    pub(crate) keeps_removed_rows: bool,
    /// Whether `skipped.operations` has `d`.
    pub(crate) skips_deletes: bool,
    /// Whether a truncate needs its record, which a compacted topic would refuse.
    pub(crate) needs_keyless_records: bool,
    /// Whether the user has asked for truncates, so that one without a record needs deletes whatever `resync.mode` says.
    pub(crate) owes_truncates: bool,
}

type Row = Setting<SnapshotOptions, OptionError>;

#[rustfmt::skip]
pub(crate) static SETTINGS: Table<SnapshotOptions, OptionError> = Table::new(|| vec![
    Row::new("snapshot.mode", mode(), "initial", field!(mode),
        "whether a table's existing rows are published when it is first captured; initial_only publishes no changes after that"),
    Row::new("incremental.snapshot.chunk.size", rows(), "", field!(chunk_rows_max),
        "the maximum number of rows that a snapshot reads at a time; chunks are also limited in bytes"),
    Row::new("resync.mode", resync_mode(), "auto", field!(resync),
        "whether a table whose records may differ from its rows is published again; auto only reports it with snapshot.mode=no_data, if its records may not fit on the brokers' disks, and if the connector began without tracking schema changes"),
]);

fn mode() -> Parser<Mode> {
    let current = [("initial", Mode::Initial), ("initial_only", Mode::InitialOnly), ("no_data", Mode::NoData)];
    // Debezium has removed these names, but older configurations have them.
    let removed = [("exported", Mode::Initial), ("never", Mode::NoData)];
    choice_in_any_case(&[&current[..], &removed[..]].concat())
        .expecting("initial, initial_only or no_data")
        .reporting("initial, initial_only or no_data. Use `pillion cdc snapshot TABLE` to repeat a snapshot")
}

fn resync_mode() -> Parser<ResyncMode> {
    choice_in_any_case(&[("auto", ResyncMode::Auto), ("always", ResyncMode::Always), ("report", ResyncMode::Report)])
}

fn rows() -> Parser<Option<usize>> {
    number(1..=i128::MAX).kind(Kind::Int).expecting("1 or more").reporting("a positive number of rows").optional()
}

impl SnapshotOptions {
    /// Whether tables are snapshotted without a request.
    pub(crate) fn reads_tables(&self) -> bool {
        self.mode != Mode::NoData
    }
}
