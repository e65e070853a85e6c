//! `pillion init`: writes the configuration file of a new project.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

pub(super) use pillion_cdc::internal::ownership::PROJECT_SCHEMA as SCHEMA;

use super::project::FILE;

const SHARED: &str = r#"# One file for `pillion dev`, `pillion setup` and `pillion run`. `pillion config keys` lists all settings.

defaults = "0.4"            # use the defaults of this release, also after an upgrade
on.error = "dead-letter"    # set aside a row that cannot be published, and continue
on.failure = "pause"        # retry a failed connector, while everything else keeps running
on.gap = "recover"          # after a failover, publish the missed rows from the outbox
outbox.retention.ms = "7d"  # delete rows this long after they were published
log.retention.ms = "7d"     # keep events in their topics this long, for redelivery and new services; -1 is for ever

# To let Kafka consumers start before the first event, name their topics, each with its number of partitions.
# declared.topics = ["outbox.event.order:3"]

# For backups, uncomment this line. Give each deployment its own BACKUP_URL: a directory on another disk, or s3://bucket/prefix.
# backup = { url = "${env:BACKUP_URL}", restore = "if-empty" }

# A connector publishes a service's outbox. A subscription delivers events to it; remove it if the service takes none.
"#;

/// Write a pillion.toml for your services, with the settings for running unattended
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion init                   one service, whose database is in DATABASE_URL
  pillion init orders payments   a database each, in ORDERS_DATABASE_URL and PAYMENTS_DATABASE_URL

The file has no secret, so commit it. An existing file is never changed. See docs/saga.md.")]
pub(super) struct Arguments {
    /// Service names
    #[arg(value_name = "SERVICE", value_parser = section_name)]
    services: Vec<String>,
    /// File to write
    #[arg(long = "config", value_name = "FILE", default_value = FILE)]
    output: PathBuf,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let (mut text, path) = (SHARED.to_owned(), self.output.display());
        for (index, name) in self.services.iter().enumerate() {
            ensure!(!self.services[..index].contains(name), "the service {name} is named twice; remove one");
            text += &sections(name, &format!("{}_DATABASE_URL", name.to_uppercase()));
        }
        if self.services.is_empty() {
            text += &sections("app", "DATABASE_URL");
        }
        match File::create_new(&self.output).and_then(|mut file| file.write_all(text.as_bytes())) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                bail!("{path} already exists. To add a service, copy and rename the two sections of another")
            }
            written => written.with_context(|| format!("cannot write {path}"))?,
        }
        let name = pillion_cdc::internal::shell_word(&path.to_string()).unwrap_or_else(|| "FILE".to_owned());
        let flag = if name == FILE { String::new() } else { format!(" --config {name}") };
        Ok(writeln!(std::io::stdout(), "Wrote {path}. Start it with: pillion dev{flag}")?)
    }
}

fn sections(name: &str, variable: &str) -> String {
    format!(
        r#"
[connector.{name}]
postgres.url = "${{env:{variable}}}"
table.include.list = "{SCHEMA}.outbox"
schedule.table = "{SCHEMA}.scheduled_events"

[subscription.{name}]
postgres.url = "${{env:{variable}}}"
table = "{SCHEMA}.received_events"
topics.pattern = 'outbox\.event\..*'
"#
    )
}

/// The name also becomes part of a variable's name, and of a slot's.
fn section_name(service: &str) -> Result<String, &'static str> {
    let name = service.to_ascii_lowercase().replace('-', "_");
    let is_valid = name.len() <= 40
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    match name.split('_').next() {
        Some("pillion") => Err("PILLION_* variables are pillion's own settings; choose another name"),
        _ if is_valid => Ok(name),
        _ => Err("expected up to 40 letters, digits, _ and -, starting with a letter"),
    }
}
