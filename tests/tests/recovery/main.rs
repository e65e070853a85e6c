//! Data directories that come back: from copies of all kinds, beside a database that has gone on, and from earlier
//! releases.

#![allow(clippy::unwrap_used)]

mod backups;
mod behind_the_slot;
mod connectors;
mod database;
mod nodes;
mod releases;
mod replica_sets;
mod scene;
