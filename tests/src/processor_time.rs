//! Processor time of processes and their children, from `/proc`.

use std::time::Duration;

use anyhow::Result;
use pillion_test_kit::Process;

/// User and system time of a process so far, with that of its children, those that have ended included.
///
/// # Errors
/// When there is no such process.
pub fn with_children(id: u32) -> Result<Duration> {
    Process::new(id).cpu_time_with_children()
}

/// User and system time of a process so far, its children left out.
///
/// # Errors
/// When there is no such process.
pub fn alone(id: u32) -> Result<Duration> {
    Process::new(id).cpu_time()
}
