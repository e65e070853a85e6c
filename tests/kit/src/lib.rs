//! Unstable: this crate serves only the workspace's tests and benchmarks, and may change in any release.
//!
//! [`Pillion`] describes a command line. Run it to its end, or start it as a [`Running`] server. Wait for conditions with
//! [`wait_for`], never for a fixed time. The crate depends on no product crate, so it sees pillion as a user does.

mod cgroup;
pub mod http;
mod kafka;
mod pillion;
pub mod polling;
pub mod postgres;
mod process;
pub mod program;
mod waiting;

pub use cgroup::Cgroup;
pub use kafka::Kafka;
pub use pillion::{Output, Pillion, Running, logged_address, output};
pub use process::Process;
pub use program::{Program, succeed, tool};
pub use waiting::{PATIENCE, wait_for};
