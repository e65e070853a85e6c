//! Reads or generates a password. It is never an argument, because other users can see a command line.

use std::io::{BufRead, IsTerminal, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use rand::distr::{Alphanumeric, SampleString};

use crate::config::{read_text, redaction};

/// The longest password that is read from standard input, in bytes.
const PASSWORD_BYTES_MAX: usize = 64 << 10;
/// Letters and digits need no quoting in any file format. This many hold 190 bits.
const GENERATED_LENGTH: usize = 32;

/// The source of a new password. Without a flag it is asked for on the terminal.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(super) struct PasswordFlags {
    /// Read the password from a file with one line
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Read the password from the first line of standard input
    #[arg(long)]
    password_stdin: bool,
    /// Generate a random password, and print it once
    #[arg(long)]
    pub(super) generate: bool,
}

impl PasswordFlags {
    pub(super) fn read(&self) -> Result<String> {
        let password = match &self.password_file {
            Some(path) => from_file(path)?,
            None if self.generate => generate(),
            None if self.password_stdin => from_standard_input()?,
            None => from_terminal()?,
        };
        ensure!(!password.is_empty(), "the password is empty; give one, or use --generate");
        ensure!(!password.contains(char::is_control), "the password contains a control character; remove it");
        // Clients trim the values of their configuration files, so they could not send such a password.
        ensure!(password.trim() == password, "the password starts or ends with white space; remove it");
        Ok(password)
    }
}

/// A random password from a cryptographically secure generator.
pub(super) fn generate() -> String {
    Alphanumeric.sample_string(&mut rand::rng(), GENERATED_LENGTH)
}

/// The first line of standard input.
pub(super) fn from_standard_input() -> Result<String> {
    let mut line = String::new();
    let mut input = std::io::stdin().lock().take(PASSWORD_BYTES_MAX as u64 + 1);
    input.read_line(&mut line).context("cannot read the password from standard input")?;
    let password = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    ensure!(
        !password.is_empty(),
        "the first line of standard input is empty; --password-stdin reads the password there"
    );
    ensure!(line.len() <= PASSWORD_BYTES_MAX, "the first line of standard input is longer than 64 KiB");
    Ok(password.to_owned())
}

fn from_file(path: &Path) -> Result<String> {
    let text = read_text(path).map_err(|problem| anyhow!(redaction::escaped(&problem)))?;
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
    let password = lines.next().unwrap_or_default();
    ensure!(lines.next().is_none(), "{} has more than one line; it must hold only the password", path.display());
    Ok(password.to_owned())
}

fn from_terminal() -> Result<String> {
    ensure!(
        std::io::stdin().is_terminal(),
        "there is no terminal to ask for the password; use --password-file, --password-stdin or --generate"
    );
    let ask = |prompt| rpassword::prompt_password(prompt).context("cannot read the password from the terminal");
    let password = ask("New password: ")?;
    ensure!(password == ask("Repeat the password: ")?, "the two passwords differ; nothing was changed");
    Ok(password)
}
