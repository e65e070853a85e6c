//! The command line: one file per command.
//!
//! Each command's arguments are a clap struct whose `execute` does the work; what several commands share is in `flags`.
//! Exit codes: 0 done, 1 failed (the reason is on standard error), 2 the command line itself is wrong.

mod acl;
mod add;
mod audit_progress;
mod backup;
mod bench;
mod broker;
mod cdc;
mod client;
mod cluster;
mod cluster_access;
mod config;
mod configured;
mod confirmation;
mod connectors;
mod console;
mod consume;
mod dead_letter;
mod demo;
mod dev;
mod dismiss;
mod doctor;
mod duration;
mod flags;
mod generate;
mod group;
mod health;
mod help;
mod init;
mod log;
mod outbox;
mod password;
mod process;
mod produce;
mod profile;
mod project;
mod quota;
mod recover;
mod remove;
mod replica_set;
mod report;
mod restore;
mod run;
mod security;
mod security_init;
mod service_sections;
mod setup;
mod setup_target;
mod spellings;
mod status;
mod subscription;
mod test_commands;
mod text;
mod timeline;
mod topic;
mod usage_error;
mod user;
mod version;

use std::ffi::OsString;

use anyhow::Result;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use pillion_console::problems::commands;

/// A small Kafka-compatible broker with a PostgreSQL connector for transactional outboxes and table changes.
#[derive(Debug, Parser)]
#[command(
    name = "pillion",
    version,
    propagate_version = true,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = "\
Getting started:
  pillion init            write pillion.toml, which the commands in this folder then read
  pillion dev             run it with a local PostgreSQL

In production, with the variables that pillion.toml names:
  pillion setup --apply                create the tables and the replication slots
  pillion run                          publish and deliver the events

If an event is stuck or was handled wrongly, run `pillion timeline KEY`; see docs/timeline.md.

Settings:    flags override PILLION_* variables, which override pillion.toml
Logs:        on standard error; PILLION_LOG=error|warn|info|debug, PILLION_LOG_FORMAT=human|json
Traces:      sent to OTEL_EXPORTER_OTLP_ENDPOINT
Colour:      on terminals, unless NO_COLOR is set
Exit codes:  0 success, 1 failure, 2 invalid command line, 130 interrupted by a second Ctrl-C"
)]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    command: Command,
    #[arg(skip)]
    files: project::Files,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
enum Command {
    Init(init::Arguments),
    Add(add::Arguments),
    Setup(setup::Arguments),
    Remove(remove::Arguments),
    Run(run::Arguments),
    Broker(broker::Arguments),
    Cdc(cdc::Arguments),
    Dev(dev::Arguments),
    Test(test_commands::Arguments),
    Demo(demo::Arguments),
    Outbox(outbox::Arguments),
    #[command(alias = "subscriptions")]
    Subscription(subscription::Arguments),
    #[command(aliases = ["dead-letters", "dlq"])]
    DeadLetter(dead_letter::Arguments),
    #[command(alias = "backups")]
    Backup(backup::Arguments),
    Restore(restore::Arguments),
    Recover(recover::Arguments),
    Doctor(doctor::Arguments),
    Dismiss(dismiss::Arguments),
    Health(health::Arguments),
    Cluster(replica_set::Arguments),
    #[command(alias = "topics")]
    Topic(topic::Arguments),
    #[command(aliases = ["groups", "consumer-groups"])]
    Group(group::Arguments),
    Produce(produce::Arguments),
    Consume(consume::Arguments),
    Timeline(timeline::Arguments),
    Security(security_init::Arguments),
    #[command(alias = "users")]
    User(user::Arguments),
    #[command(alias = "acls")]
    Acl(Box<acl::Arguments>),
    #[command(alias = "quotas")]
    Quota(quota::Arguments),
    Log(log::Arguments),
    Status(status::Arguments),
    Console(console::Arguments),
    #[command(alias = "profiles")]
    Profile(profile::Arguments),
    Config(Box<config::Arguments>),
    Bench(bench::Arguments),
    Version(version::Arguments),
    Generate(generate::Arguments),
}

/// The text that follows the message of a command that has failed.
pub(crate) fn advice() -> String {
    project::failure_advice()
}

impl CommandLine {
    /// Parses the process's arguments. A usage error or `--help` ends the process.
    pub(crate) fn read() -> Self {
        Self::parse_arguments(std::env::args_os().collect()).unwrap_or_else(|error| usage_error::exit(error))
    }

    /// Builds only the command that is named, because building all of them would slow a broker's start. A command line
    /// that is not valid is tried again as another tool's.
    fn parse_arguments(arguments: Vec<OsString>) -> Result<Self, clap::Error> {
        let named = arguments.get(1).cloned().unwrap_or_default();
        let command =
            Some(Self::command()).filter(|all| all.find_subcommand(named).is_some()).unwrap_or_else(Self::whole);
        let error = match Self::parse_with(command, arguments.clone()) {
            Err(error) if error.use_stderr() => error,
            parsed => return parsed,
        };
        let words: Result<Vec<String>, _> = arguments.into_iter().skip(1).map(OsString::into_string).collect();
        let Ok(words) = words else { return Err(error) };
        let whole = Self::whole();
        let translation = spellings::Translation::of(&whole, &words);
        let translated = translation.arguments().map(OsString::from).collect();
        Self::parse_with(whole, translated).map_err(|error| translation.add_pointer(error))
    }

    fn parse_with(mut command: clap::Command, arguments: Vec<OsString>) -> Result<Self, clap::Error> {
        let (mut matches, files) = project::parse(&mut command, arguments, project::Candidate::find().as_ref())?;
        let parsed = Self::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))?;
        Ok(Self { files, ..parsed })
    }

    /// With every command's flags and description.
    fn whole() -> clap::Command {
        let mut command = Self::command();
        command.build();
        help::grouped(command)
    }

    /// Does what the command line asks; returns when it is done.
    pub(crate) fn execute(self) -> Result<()> {
        self.files.announce();
        match self.command {
            Command::Init(arguments) => arguments.execute(),
            Command::Add(arguments) => arguments.execute(),
            Command::Setup(arguments) => arguments.execute(),
            Command::Remove(arguments) => arguments.execute(),
            Command::Run(arguments) => arguments.execute(),
            Command::Broker(arguments) => arguments.execute(),
            Command::Cdc(arguments) => arguments.execute(),
            Command::Dev(arguments) => arguments.execute(),
            Command::Test(arguments) => arguments.execute(),
            Command::Demo(arguments) => arguments.execute(),
            Command::Outbox(arguments) => arguments.execute(),
            Command::Subscription(arguments) => arguments.execute(),
            Command::DeadLetter(arguments) => arguments.execute(),
            Command::Backup(arguments) => arguments.execute(),
            Command::Restore(arguments) => arguments.execute(),
            Command::Recover(arguments) => arguments.execute(),
            Command::Doctor(arguments) => arguments.execute(),
            Command::Dismiss(arguments) => arguments.execute(),
            Command::Health(arguments) => arguments.execute(),
            Command::Cluster(arguments) => arguments.execute(),
            Command::Topic(arguments) => arguments.execute(),
            Command::Group(arguments) => arguments.execute(),
            Command::Produce(arguments) => arguments.execute(),
            Command::Consume(arguments) => arguments.execute(),
            Command::Timeline(arguments) => arguments.execute(),
            Command::Security(arguments) => arguments.execute(),
            Command::User(arguments) => arguments.execute(),
            Command::Acl(arguments) => arguments.execute(),
            Command::Quota(arguments) => arguments.execute(),
            Command::Log(arguments) => arguments.execute(),
            Command::Status(arguments) => arguments.execute(),
            Command::Console(arguments) => arguments.execute(),
            Command::Profile(arguments) => arguments.execute(),
            Command::Config(arguments) => arguments.execute(),
            Command::Bench(arguments) => arguments.execute(),
            Command::Version(arguments) => arguments.execute(),
            Command::Generate(arguments) => arguments.execute(),
        }
    }
}

/// A command's error as it is printed. An error of the form `failure; fix` gets its cause before the fix.
pub(crate) fn failure_message(error: &anyhow::Error) -> String {
    let (mut causes, mut fixes) = (Vec::new(), Vec::new());
    for link in error.chain() {
        let text = link.to_string();
        match text.split_once("; ").filter(|_| link.source().is_some() && !text.contains('\n')) {
            Some((failure, fix)) => {
                causes.push(failure.to_owned());
                fixes.push(format!("; {fix}"));
            }
            None => causes.push(text),
        }
    }
    let message = format!("pillion: {}{}", causes.join(": "), fixes.concat());
    text::escaped_lines(&commands::with_files(&message))
}

#[cfg(test)]
mod printed_commands;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
