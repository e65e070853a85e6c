//! Unstable and internal to pillion: stores the broker's consistent cuts in a directory or in S3, and restores them.
//!
//! ```text
//! <url>/<history>/chunks/<SHA-256>             a piece of a segment, compressed with zstd
//! <url>/<history>/manifests/<number>-<time>    one complete backup; written after its chunks
//! <url>/heartbeat, <url>/heartbeats/           changes while a broker runs
//! ```
//! A *history* is the sequence of one broker's backups. A broker writes only in its own, and also expires those that it was
//! restored from.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod chunk;
mod config;
mod destination;
mod download;
mod error;
mod expiry;
mod heartbeat;
mod history;
mod manifest;
mod memory;
mod pacing;
mod segment;
mod store;
mod upload;

pub use config::{BackupConfig, backup_settings};
pub use destination::Destination;
pub use download::{Verifier, restore, restore_times};
pub use error::BackupError;
pub use expiry::expire_ancestors;
pub use heartbeat::{Heartbeat, HeartbeatWriter};
pub use history::{Ancestor, Entry, History, Selection, fork, histories};
pub use manifest::{FORMAT_VERSION, Header, Manifest};
pub use memory::{MEMORY_BYTES, Reservation};
pub use pacing::Pacing;
pub use store::Store;
pub use upload::Uploader;

/// Receives the number of bytes that are done, and their total.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);
