//! The storage of replica set members: the replicated catalogue, and the identity of data directories.

mod catalogue;
mod identity;
mod node;
