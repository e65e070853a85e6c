//! `pillion add service`: appends a service's sections to the project's file.
//!
//! The existing text is never rewritten, so its comments and layout stay.

mod client;

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand, ValueEnum};
use pillion_cdc::setup::schemas::{MANAGED_SCHEMA, is_service_schema, service_schema};
use toml::{Table, Value};

use super::project::{Candidate, FILE, subfolder_advice};
use super::service_sections::{SHARED_VARIABLE, Service, own_variable, reference, section_name};
use crate::config;

/// Add a service to the project's file, or give a Kafka client a login
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion add service shipping --receive new-events
  pillion add client billing --consume 'outbox.event.*'")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Service(AddService),
    Client(Box<client::AddClient>),
}

/// Append a service's connector and subscription to pillion.toml
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion add service reports --receive history          a read model, which needs the earlier events
  pillion add service mailer --receive new-events        must not send a week of old messages
  pillion add service crm --receive new-events --one-database

The rest of the file stays as it is. Afterwards, run the setup that this command prints, and
restart pillion. See docs/services.md.")]
struct AddService {
    /// Service name
    #[arg(value_parser = section_name)]
    name: String,
    /// Events that the service receives
    #[arg(long, value_name = "EVENTS")]
    receive: Receive,
    /// Give it a schema in the shared database; this is the default if the project's services all have one
    #[arg(long)]
    one_database: bool,
    /// Give it a database of its own, in NAME_DATABASE_URL
    #[arg(long, conflicts_with = "one_database")]
    own_database: bool,
    /// File to change
    #[arg(long = "config", value_name = "FILE", env = "PILLION_CONFIG", default_value = FILE)]
    file: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Receive {
    /// The earlier events that are still in the topics, and all later ones
    History,
    /// Only the events that are published once pillion has restarted
    NewEvents,
    /// No events, because the service only sends, or uses a Kafka client
    Nothing,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        match self.command {
            Command::Service(add) => add.execute(),
            Command::Client(add) => add.execute(),
        }
    }
}

impl AddService {
    fn execute(self) -> Result<()> {
        let path = self.file.display();
        if let (false, Some(Candidate::Above(file))) = (self.file.exists(), Candidate::find()) {
            anyhow::bail!(subfolder_advice(&file));
        }
        ensure!(self.file.exists(), "{path} does not exist. Create a project with `pillion init {}`", self.name);
        let existing = config::read_toml(&self.file).map_err(anyhow::Error::msg)?;
        let text = fs::read_to_string(&self.file).with_context(|| format!("cannot read {path}; save it as UTF-8"))?;
        let service = self.place(&existing).with_context(|| format!("{path} was not changed"))?;

        let addition = appended(&text, &self.sections(&service));
        let whole = format!("{text}{addition}");
        ensure!(
            whole.parse::<Table>().is_ok(),
            "{path} was not changed, because it cannot take further sections. Write its connectors and subscriptions \
             as [connector.NAME] and [subscription.NAME]"
        );
        self.append(&addition, text.len()).with_context(|| format!("cannot write {path}"))?;
        Ok(write!(std::io::stdout(), "{}", self.next_steps(&service))?)
    }

    /// Chooses the service's database and schema.
    fn place(&self, existing: &Table) -> Result<Service> {
        let (name, sections) = (&self.name, sections_of(existing));
        if let Some(taken) = sections.iter().find(|section| section.name == name) {
            bail!("it has the section [{}.{name}] already. Choose another name", taken.kind);
        }
        let shared = sections.iter().find(|section| is_service_schema(section.schema)).and_then(|section| section.url);
        let all_share = shared.is_some()
            && sections.iter().all(|section| section.url == shared && is_service_schema(section.schema));
        let service = if self.one_database || all_share && !self.own_database {
            Service::sharing(name, shared.unwrap_or(&reference(SHARED_VARIABLE)))
        } else {
            Service::alone(name, &own_variable(name))
        };
        // A renamed service keeps its variable and its schema.
        if let Some(other) = sections.iter().find(|it| it.url == Some(&service.url) && it.schema == service.schema) {
            bail!("the service {} uses the same database and schema. Choose another name", other.name);
        }
        Ok(service)
    }

    fn sections(&self, service: &Service) -> String {
        let (connector, subscription) = (service.connector(), service.subscription());
        match self.receive {
            Receive::History => connector + &subscription,
            Receive::NewEvents => {
                connector
                    + &subscription
                    + "auto.offset.reset = \"latest\"  # skip the events from before the first start\n"
            }
            Receive::Nothing => connector,
        }
    }

    /// A write that fails halfway, as on a full disk, is undone.
    fn append(&self, addition: &str, length: usize) -> std::io::Result<()> {
        let mut file = OpenOptions::new().append(true).open(&self.file)?;
        file.write_all(addition.as_bytes()).or_else(|error| file.set_len(length as u64).and(Err(error)))
    }

    fn next_steps(&self, Service { name, schema, .. }: &Service) -> String {
        let path = self.file.display().to_string();
        let file = pillion_cdc::shell_word(&path).unwrap_or_else(|| "FILE".to_owned());
        let flag = if file == FILE { String::new() } else { format!(" --config {file}") };
        let steps = if schema == MANAGED_SCHEMA {
            let variable = own_variable(name);
            format!(
                "  1. Create the service's role, and a database that it owns.
  2. Set {variable} for pillion, with that role's login, and run: pillion setup {name} --apply{flag}
  3. Restart pillion.\n"
            )
        } else {
            format!(
                "  1. Create the role {name} for the service, and give pillion its login, as in docs/services.md.
  2. Run: pillion setup {name} --apply{flag}
  3. Restart pillion.
Start the service with EVENTS_SCHEMA={}.\n",
                service_schema(name)
            )
        };
        format!("Added {name} to {}. If `pillion dev` runs, restart it. In production:\n{steps}", self.file.display())
    }
}

/// A connector or subscription as it is written in the file.
struct Section<'a> {
    kind: &'static str,
    name: &'a str,
    url: Option<&'a str>,
    schema: &'a str,
}

fn sections_of(file: &Table) -> Vec<Section<'_>> {
    let mut sections = Vec::new();
    for (kind, table_key) in [("connector", "table.include.list"), ("subscription", "table")] {
        for (name, section) in file.get(kind).and_then(Value::as_table).into_iter().flatten() {
            let table = text_at(section, table_key).unwrap_or_default();
            let schema = table.split_once('.').map_or("public", |(schema, _)| schema);
            sections.push(Section { kind, name, url: text_at(section, "postgres.url"), schema });
        }
    }
    sections
}

/// The text of a setting, whether its key is dotted or quoted.
fn text_at<'a>(section: &'a Value, key: &str) -> Option<&'a str> {
    section.get(key).or_else(|| key.split('.').try_fold(section, |value, part| value.get(part)))?.as_str()
}

/// The sections as they must follow `text`: on a new line, and with its line endings.
fn appended(text: &str, sections: &str) -> String {
    let separator = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    let addition = format!("{separator}{sections}");
    if text.contains("\r\n") { addition.replace('\n', "\r\n") } else { addition }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(existing: &[Service], one_database: bool, own_database: bool) -> Result<Service> {
        let text = String::from_iter(existing.iter().map(|service| service.connector() + &service.subscription()));
        let name = "crm".to_owned();
        AddService { name, receive: Receive::History, one_database, own_database, file: FILE.into() }
            .place(&text.parse()?)
    }

    #[test]
    fn a_new_service_is_placed_like_the_others_unless_a_flag_decides() {
        let (alone, sharing) = (Service::alone("crm", "CRM_DATABASE_URL"), Service::sharing("crm", "${env:SHOP}"));
        let separate = [Service::alone("orders", "ORDERS_DATABASE_URL")];
        let shared = [Service::sharing("orders", "${env:SHOP}")];
        let mixed = [Service::sharing("orders", "${env:SHOP}"), Service::alone("mail", "MAIL_DATABASE_URL")];

        assert_eq!(place(&separate, false, false).unwrap(), alone);
        assert_eq!(place(&separate, true, false).unwrap(), Service::sharing("crm", "${env:DATABASE_URL}"));
        assert_eq!(place(&shared, false, false).unwrap(), sharing);
        assert_eq!(place(&shared, false, true).unwrap(), alone);
        assert_eq!(place(&mixed, false, false).unwrap(), alone);
        assert_eq!(place(&mixed, true, false).unwrap(), sharing);
    }

    #[test]
    fn a_name_or_a_place_that_is_in_use_is_refused() {
        assert!(place(&[Service::alone("crm", "OTHER")], false, false).is_err());
        assert!(place(&[Service::alone("renamed", "CRM_DATABASE_URL")], false, false).is_err());
    }

    #[test]
    fn the_sections_start_on_a_new_line_with_the_same_line_endings() {
        assert_eq!(appended("a = 1 # note", "\n[b]\n"), "\n\n[b]\n");
        assert_eq!(appended("a = 1\r\n", "\n[b]\n"), "\r\n[b]\r\n");
    }
}
