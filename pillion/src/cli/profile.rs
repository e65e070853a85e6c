//! `pillion profile`: saved addresses and credentials of clusters.

use std::io::Write;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::flags::BOOTSTRAP_ALIASES;
use super::password;
use super::report::Report;
use super::security::SecurityFlags;
use super::security::profiles::{Profile, Profiles};
use super::text::{Table, write_json};
use crate::config::BOOTSTRAP_SERVERS;

/// Save the address and credentials of a cluster under a name
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion profile set staging -b kafka-1:9092 --command-config client.properties
  pillion topic list --profile staging    use it for one command
  pillion profile use staging             use it whenever no address is given
  pillion profile use --none              return to 127.0.0.1:9092

Profiles are stored in $XDG_CONFIG_HOME/pillion/profiles.toml (by default in ~/.config), which
only you can read. Passwords in it are not encrypted. `run` and `cdc` never use a profile;
`doctor`, `outbox`, `dead-letter replay` and `bench outbox` use one only with --profile.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(alias = "create")]
    Set(Set),
    #[command(alias = "ls")]
    List(List),
    #[command(aliases = ["print", "describe"])]
    Show(Show),
    Use(Use),
    #[command(alias = "rm")]
    Delete(Delete),
}

#[derive(Debug, Args)]
struct Output {
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

/// Create a profile, or change some of its settings
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion profile set local -b localhost:19092
  pillion profile set staging --command-config client.properties
  pillion profile set prod -b kafka-1:9093 -X security.protocol=SASL_SSL -X sasl.mechanism=PLAIN \\
      -X sasl.username=me --password-stdin < password.txt

The settings of --command-config are copied, including its bootstrap.servers. A profile without a
password takes it from PILLION_SASL_PASSWORD when it is used.")]
struct Set {
    /// Profile name
    name: String,
    /// Broker addresses, separated by commas
    #[arg(short, long, aliases = BOOTSTRAP_ALIASES, value_name = "HOST[:PORT]")]
    bootstrap: Option<String>,
    /// Read sasl.password from the first line of standard input
    #[arg(long)]
    password_stdin: bool,
    /// Remove a setting; can be repeated
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    security: SecurityFlags,
}

/// List the profiles
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  pillion profile list\n  pillion profile list --json")]
struct List {
    #[command(flatten)]
    output: Output,
}

/// Show a profile's settings, with secrets hidden
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  pillion profile show\n  pillion profile show staging --json")]
struct Show {
    /// Profile name [default: the current profile]
    name: Option<String>,
    #[command(flatten)]
    output: Output,
}

/// Choose the profile for commands that are given no address
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  pillion profile use staging\n  pillion profile use --none")]
struct Use {
    /// Profile name
    #[arg(required_unless_present = "none")]
    name: Option<String>,
    /// Use no profile
    #[arg(long, conflicts_with = "name")]
    none: bool,
    #[command(flatten)]
    output: Output,
}

/// Delete a profile
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  pillion profile delete staging")]
struct Delete {
    /// Profile name
    name: String,
    #[command(flatten)]
    output: Output,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        match self.command {
            Command::Set(set) => set.execute(),
            Command::List(list) => list.execute(),
            Command::Show(show) => show.execute(),
            Command::Use(Use { name, output, .. }) => {
                Profiles::change(|profiles| profiles.select(name.as_deref()))?;
                let line = name.as_ref().map_or("using no profile".to_owned(), |name| format!("using profile {name}"));
                output.done(&line, json!({ "profile": name, "done": "selected" }))
            }
            Command::Delete(Delete { name, output }) => {
                Profiles::change(|profiles| profiles.remove(&name))?;
                output.done(&format!("deleted profile {name}"), json!({ "profile": name, "done": "deleted" }))
            }
        }
    }
}

impl Output {
    fn done(&self, line: &str, document: Value) -> Result<()> {
        let mut report = Report::new(self.json);
        report.done(line, document)?;
        report.finish()
    }
}

impl Set {
    fn execute(self) -> Result<()> {
        let mut settings = self.security.file_settings()?;
        settings.extend(self.security.flag_settings()?);
        settings.extend(self.bootstrap.map(|bootstrap| (BOOTSTRAP_SERVERS.to_owned(), bootstrap)));
        if self.password_stdin {
            settings.push(("sasl.password".to_owned(), password::from_standard_input()?));
        }
        let name = &self.name;
        Profiles::change(|profiles| profiles.set(name, settings, &self.unset))?;
        let line = format!("saved profile {name}; use it with --profile {name} or `pillion profile use {name}`");
        self.output.done(&line, json!({ "profile": name, "done": "saved" }))
    }
}

impl List {
    fn execute(self) -> Result<()> {
        let profiles = Profiles::load()?;
        let mut stdout = std::io::stdout().lock();
        if self.output.json {
            let documents = profiles.all().map(|profile| document(&profiles, profile));
            return Ok(write_json(&mut stdout, &Value::from_iter(documents))?);
        }
        let mut table = Table::new(["PROFILE", "CURRENT", "BOOTSTRAP", "SECURITY"]);
        for profile in profiles.all() {
            let current = if profiles.is_current(profile) { "*" } else { "" };
            let protocol = profile.security()?.protocol().name();
            table.push([&profile.name, current, profile.bootstrap(), protocol].map(str::to_owned));
        }
        Ok(table.write(&mut stdout)?)
    }
}

impl Show {
    fn execute(self) -> Result<()> {
        let profiles = Profiles::load()?;
        let profile = match &self.name {
            Some(name) => profiles.get(name)?,
            None => profiles.current()?.context("no profile is in use; name one, or run `pillion profile use NAME`")?,
        };
        let mut stdout = std::io::stdout().lock();
        if self.output.json {
            return Ok(write_json(&mut stdout, &document(&profiles, profile))?);
        }
        writeln!(stdout, "profile {}", profile.name)?;
        let mut table = Table::new(["KEY", "VALUE"]);
        profile.shown().for_each(|(key, value)| table.push([key.to_owned(), value]));
        Ok(table.write(&mut stdout)?)
    }
}

fn document(profiles: &Profiles, profile: &Profile) -> Value {
    let settings: Map<_, _> = profile.shown().map(|(key, value)| (key.to_owned(), value.into())).collect();
    json!({ "name": profile.name, "current": profiles.is_current(profile), "settings": settings })
}
