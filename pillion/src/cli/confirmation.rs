//! Asks before a command carries out the plan that it has shown.

use std::io::{self, IsTerminal};

use anyhow::{Result, ensure};

/// Fails unless the user has passed `--yes`, or agrees on a terminal.
pub(super) fn confirm(has_yes: bool) -> Result<()> {
    if has_yes {
        return Ok(());
    }
    ensure!(io::stdin().is_terminal(), "nothing was changed; add --yes to carry out this plan");
    eprint!("Continue? [y/N] ");
    let mut response = String::new();
    io::stdin().read_line(&mut response)?;
    ensure!(["y", "yes"].contains(&&*response.trim().to_ascii_lowercase()), "nothing was changed");
    Ok(())
}
