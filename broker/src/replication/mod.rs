//! The connections between the members of a replica set, and the copying of logs over them.
//!
//! ```text
//! PeerClient ── status, commands, recovery, forwarding ─→ serve ──→ PeerService
//! Fetcher    ── synced positions ──────────────────────→ serve ──→ Leader
//!            ←─ batches, high watermarks, log starts ─────────────┘
//! ```
//!
//! Invariants: nothing is served before the caller has proved the set's secret. A follower reports only positions that it
//! has synced. The leader counts a position only from a listed member, in its own epoch, and after it has checked that the
//! follower's log is a prefix of its own.

mod client;
mod connection;
mod error;
mod fetcher;
mod handshake;
mod leader;
mod listener;
mod messages;
pub(crate) mod recovery;
#[cfg(test)]
mod tests;

pub(crate) use client::{Endpoint, PeerClient};
pub(crate) use error::PeerError;
pub(crate) use fetcher::{CopyProgress, FetchEvent, Fetcher, FetcherOptions};
pub(crate) use handshake::{Credentials, PeerId};
pub(crate) use leader::Leader;
pub(crate) use listener::{PeerService, Response, serve};
pub(crate) use messages::RequestKind;
