//! Backups and restores through the binary. The broker's own tests check the consistency of the cut.

#![allow(clippy::unwrap_used)]

mod destination;
mod empty_set;
mod empty_volume;
mod format;
mod groups;
mod histories;
mod lost_disk;
mod pacing;
mod project;
mod s3;
mod scene;
mod wal;
