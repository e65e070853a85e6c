//! `pillion init`: writes the configuration file of a new project.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use super::project::FILE;
use super::service_sections::{SHARED_VARIABLE, Service, own_variable, reference, section_name};

const SHARED: &str = r#"# One file for `pillion dev`, `pillion setup` and `pillion run`. `pillion config keys` lists all settings.

outbox.retention.ms = "7d"  # delete rows this long after they were published
log.retention.ms = "7d"     # keep events in their topics this long, for redelivery and new services; -1 is for ever

# To let Kafka consumers start before the first event, name their topics, each with its number of partitions.
# declared.topics = ["outbox.event.order:3"]

# For backups, uncomment this line. Give each deployment its own BACKUP_URL: a directory on another disk, or s3://bucket/prefix.
# backup = { url = "${env:BACKUP_URL}", restore = "if-empty" }

# A connector publishes a service's outbox. A subscription delivers events to it; remove it if the service takes none.
"#;

/// Write a pillion.toml for your services
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion init                   one service, whose database is in DATABASE_URL
  pillion init orders payments   a database each, in ORDERS_DATABASE_URL and PAYMENTS_DATABASE_URL
  pillion init orders payments --one-database   a schema each, in DATABASE_URL

The file has no secret, so commit it. An existing file is never changed. See docs/saga.md.")]
pub(super) struct Arguments {
    /// Service names
    #[arg(value_name = "SERVICE", value_parser = section_name)]
    services: Vec<String>,
    /// Let the services share the database in DATABASE_URL, each with a schema such as pillion_orders
    #[arg(long, requires = "services")]
    one_database: bool,
    /// File to write
    #[arg(long = "config", value_name = "FILE", default_value = FILE)]
    output: PathBuf,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let (mut text, path) = (SHARED.to_owned(), self.output.display());
        let mut services = Vec::new();
        for (index, name) in self.services.iter().enumerate() {
            ensure!(!self.services[..index].contains(name), "the service {name} is named twice; remove one");
            services.push(match self.one_database {
                true => Service::sharing(name, &reference(SHARED_VARIABLE)),
                false => Service::alone(name, &own_variable(name)),
            });
        }
        if self.services.is_empty() {
            services.push(Service::alone("app", SHARED_VARIABLE));
        }
        text.extend(services.iter().flat_map(|service| [service.connector(), service.subscription()]));
        match File::create_new(&self.output).and_then(|mut file| file.write_all(text.as_bytes())) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                bail!("{path} already exists. To add a service, see `pillion add service --help`")
            }
            written => written.with_context(|| format!("cannot write {path}"))?,
        }
        let name = pillion_cdc::shell_word(&path.to_string()).unwrap_or_else(|| "FILE".to_owned());
        let flag = if name == FILE { String::new() } else { format!(" --config {name}") };
        let mut stdout = std::io::stdout();
        writeln!(stdout, "Wrote {path}. Start it with: pillion dev{flag}")?;
        for Service { name, schema, .. } in services.iter().filter(|_| self.one_database) {
            writeln!(stdout, "Start the service {name} with EVENTS_SCHEMA={schema}")?;
        }
        Ok(())
    }
}
