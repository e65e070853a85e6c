//! `pillion cdc init`: prints or runs the SQL that a table connector needs.

use std::io::Write;

use anyhow::{Result, bail, ensure};
use clap::Args;
use pillion_cdc::setup::{Setup, split_at_slot};
use pillion_cdc::{ConnectorConfig, setup};
use serde_json::json;

use super::init::{Part, require_none, select, summary};
use crate::cli::connectors::{check_database, listed};
use crate::cli::flags::{ConfigurationFlags, SourceFlags, with_table_help};
use crate::cli::process::{self, Kind};
use crate::cli::text::escaped;
use crate::config::{CAPTURE, Parts};

/// Print or run the SQL that creates the publication and replication slot for captured tables
#[derive(Debug, Args)]
#[command(mut_args = with_table_help, after_help = "\
In a project, use `pillion setup` instead, which sets up all of its databases.

Examples:
  pillion cdc init --postgres URL --table public.customers             print the SQL
  pillion cdc init --postgres URL --table public.customers --apply     run it
  pillion cdc init --config pillion.toml --only migration              SQL without the slot
  pillion cdc init --config pillion.toml --connector shop --role relay --apply

The command always reads the database, because a table without a usable replica identity must not
be published: PostgreSQL would reject its updates and deletes. It prints the ALTER TABLE instead.

It creates no table, and changes an existing publication only by adding tables. Run it again after
you extend table.include.list. For an outbox, use `pillion outbox init`.")]
pub(in crate::cli) struct Init {
    #[command(flatten)]
    source: SourceFlags,
    /// Also create this login role, with the privileges to replicate and to read the tables
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// Print only one part of the SQL
    #[arg(long, value_name = "PART", conflicts_with = "apply")]
    only: Option<Part>,
    /// Run the statements in the database and print a summary
    #[arg(long)]
    apply: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Init {
    pub(in crate::cli) fn execute(self) -> Result<()> {
        let (config, setup) = (self.read()?, Setup { role: self.role.clone(), ..Setup::default() });
        process::run(Kind::Tool, async {
            let found = setup::inspect(&config, &setup).await?;
            refuse(&found.refusals, &config)?;
            let statements = select(self.only, split_at_slot(found.statements.clone()));
            let sql: String = statements.iter().map(|statement| format!("{statement}\n\n")).collect();
            let mut text = sql.clone();
            if self.apply {
                require_none(&found.problems, &config)?;
                refuse(&setup::apply_capture(&config, &setup).await?, &config)?;
                text = summary(&found, &config).iter().map(|line| escaped(line) + "\n").collect();
            }
            match self.json {
                true => writeln!(std::io::stdout(), "{}", json!({ "sql": sql, "applied": self.apply }))?,
                false => write!(std::io::stdout(), "{text}")?,
            }
            let mut stderr = std::io::stderr().lock();
            found.warnings.iter().try_for_each(|warning| writeln!(stderr, "warning: {}", escaped(warning)))?;
            if !self.apply {
                found.problems.iter().try_for_each(|problem| writeln!(stderr, "warning: {}", escaped(problem)))?;
                let next =
                    if found.statements.is_empty() { "Nothing is missing." } else { "Add --apply to run this SQL." };
                writeln!(stderr, "Nothing was changed. {next}")?;
            }
            Ok(())
        })
    }

    fn read(&self) -> Result<ConnectorConfig> {
        let configuration = self.configuration.read(Parts { broker: false, connector: true }, |layers| {
            // In a file, a connector without `capture` is an outbox's.
            if self.configuration.config.is_empty() {
                layers.add_default(CAPTURE, "tables");
            }
            self.source.add_to(layers);
        })?;
        let all = listed(configuration, None);
        let mut connectors = all.into_iter().filter(|one| one.config.capture.is_enabled());
        match (connectors.next(), connectors.next()) {
            (Some(one), None) => check_database(&self.source, &one).map(|()| one.config),
            (None, _) => bail!("no connector has capture=tables. Set up an outbox with `pillion outbox init`"),
            _ => bail!("the configuration has several connectors with capture=tables; name one with --connector"),
        }
    }
}

pub(in crate::cli) fn refuse(refusals: &[String], config: &ConnectorConfig) -> Result<()> {
    ensure!(refusals.is_empty(), "{}\nNothing was changed in {}.", refusals.join("\n"), config.postgres);
    Ok(())
}
