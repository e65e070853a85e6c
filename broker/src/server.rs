//! The broker as a running service: start, stop, background maintenance and observation.

pub(crate) mod descriptors;
pub(crate) mod kafka_directory;
pub(crate) mod leftovers;
mod maintenance;
pub(crate) mod observer;
mod opening;
pub(crate) mod start;
