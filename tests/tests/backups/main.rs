//! Backups and restores through the binary. The broker's own tests check the consistency of the cut.

#![allow(clippy::unwrap_used)]

mod destination;
mod format;
mod histories;
mod lost_disk;
mod s3;
mod scene;
mod wal;
