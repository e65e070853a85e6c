//! Share partitions (KIP-932): which records of a partition a share group has been given and has acknowledged.
//!
//! ```text
//! Available ─acquire─► Acquired ─accept──────────────────────────────► Accepted
//!     ▲                  │ │
//!     └─release, timeout─┘ └─reject, last attempt─► Archiving ─dead letter is durable─► Archived
//! ```
//! A share partition lives in one partition of `__share_group_state`, whose share partitions form a shard. Locks are
//! not stored: after a restart, acquired records are available again. With a backoff, a released record is delayed first.
//! Everything but `coordinator` is pure.
//!
//! A record is archived only after its dead letter is synced, so a broken dead-letter topic stalls the partition
//! instead of losing records. Records are copied with the permissions of the user that configured the topic. A group's
//! topics change, so that user is stored with its settings and checked at each write.

pub(crate) mod acknowledgement;
pub(crate) mod coordinator;
pub(crate) mod key;
pub(crate) mod limits;
pub(crate) mod partition;
pub(crate) mod record;
mod shard;
#[cfg(test)]
mod tests;
pub(crate) mod window;

/// An error code, and the message for the client.
pub(crate) type Refusal = (pillion_wire::ErrorCode, &'static str);

/// The message for any error of a coordinator that does not serve.
pub(crate) const UNAVAILABLE: &str = "the share group's state is unavailable. Retry, or see the broker's log";
