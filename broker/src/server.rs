//! The broker as a running service: start, stop, background maintenance and observation.

pub mod backup;
pub(crate) mod descriptors;
pub(crate) mod error;
pub(crate) mod kafka_directory;
pub(crate) mod leftovers;
mod listeners;
mod maintenance;
pub(crate) mod member;
pub(crate) mod observer;
mod opening;
mod serving;
pub(crate) mod start;
mod storage;
