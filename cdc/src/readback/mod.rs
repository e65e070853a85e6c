//! Reads published records back from the cluster, in bounded memory. Resynchronization and both audits share it.

mod last;
mod sorter;
mod topic;

pub(crate) use last::{Keyed, key_hash, next_key};
pub(crate) use sorter::{Entry, Sorted, Sorter};
pub(crate) use topic::{Extent, ReadError, TopicReader, is_unknown};
