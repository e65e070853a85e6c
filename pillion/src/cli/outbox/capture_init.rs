//! `pillion cdc init`: prints or runs the SQL that a table connector needs.

use std::io::Write;

use anyhow::{Result, bail};
use clap::Args;
use pillion_cdc::ConnectorConfig;
use pillion_cdc::setup::Setup;
use serde_json::json;

use crate::cli::connectors::{check_database, listed};
use crate::cli::flags::{ConfigurationFlags, SourceFlags, with_table_help};
use crate::cli::process::{self, Kind};
use crate::cli::setup_target::{AcceptFlag, Part, Target, script};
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
    #[command(flatten)]
    accept: AcceptFlag,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Init {
    pub(in crate::cli) fn execute(self) -> Result<()> {
        let (config, setup) =
            (self.read()?, Setup { role: self.role.clone(), accepted: self.accept.risks(), ..Setup::default() });
        process::run(Kind::Tool, async {
            let target = Target::of_connector(config);
            let (steps, summary) = if self.apply {
                let applied = target.apply(&setup).await?;
                let summary = applied.connector_summary(&target.url);
                (applied.steps, Some(summary))
            } else {
                (target.printed_steps(&setup).await?, None)
            };
            let sql = script(&steps, self.only);
            match self.json {
                true => writeln!(std::io::stdout(), "{}", json!({ "sql": sql, "applied": self.apply }))?,
                false => write!(std::io::stdout(), "{}", summary.unwrap_or(sql))?,
            }
            if !self.apply {
                writeln!(std::io::stderr(), "Nothing was changed. Add --apply to run this SQL.")?;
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
