//! Snapshots of captured tables.

mod options;

pub(crate) use options::SnapshotOptions;
