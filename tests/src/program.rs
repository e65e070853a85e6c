//! The workspace's programs as child processes, killed when dropped.

use anyhow::Result;
pub use pillion_test_kit::program::{Program, command, path};
use tokio::process::Command;

/// A command for one of the example's services: all of them are one program.
///
/// # Errors
/// As [`path`].
pub fn service(name: &str) -> Result<Command> {
    let mut command = command("shop")?;
    command.arg(name);
    Ok(command)
}
