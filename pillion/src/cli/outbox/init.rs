//! `pillion outbox init`: what a database needs, printed or made.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use pillion_cdc::setup::Setup;
use pillion_cdc::{ConnectorConfig, TableName, setup, trace_default_statement};
use serde_json::json;

use crate::cli::flags::{ConfigurationFlags, SourceFlags};
use crate::cli::process::{self, Kind};
use crate::cli::setup_target::{AcceptFlag, Part, Target, open_risks, refuse, script, warn};
use crate::cli::text::escaped;
use crate::config::{POSTGRES_URL, Parts};

/// The longest that the checks may delay a command which only prints the SQL.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const PATTERN_NOTE: &str = "-- table.include.list has a regular expression. No table is created for it; --apply sets up the tables that it matches.";

/// Print or run the SQL that creates the outbox table, publication and replication slot
#[derive(Debug, Args)]
#[command(mut_arg("capture", |flag| flag.hide(true)), after_help = "\
In a project, use `pillion setup` instead, which sets up all of its databases.

Examples:
  pillion outbox init                                       print the SQL; needs no database
  pillion outbox init --table orders.outbox | psql URL      run it yourself
  pillion outbox init --postgres URL --apply                run it; existing objects are kept
  pillion outbox init --role relay --postgres URL --apply   also create a role for the connector
  pillion outbox init --partitioned --postgres URL --apply  daily partitions, which `outbox prune` drops
  pillion outbox init --set source.mode=polling             without logical replication
  pillion outbox init --scheduled --postgres URL --apply    also create a table of scheduled events
  pillion outbox init --only migration                      SQL for a migration tool, without the slot
  pillion outbox init --inbox --postgres URL --apply        create a consumer's inbox table

--apply first checks the server's settings and the role's privileges, and changes nothing if a check fails.

The table has the columns of Debezium's outbox event router. A service inserts an event in the
same transaction as the change that it describes:
  INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
  VALUES (gen_random_uuid(), 'order', '42', 'OrderPlaced', '{\"total\": 100}');
The connector publishes it to the topic outbox.event.order with the key 42.")]
pub(super) struct Init {
    #[command(flatten)]
    source: SourceFlags,
    /// Also create this login role, with the privileges to replicate and to read and prune the outbox tables
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// Partition new tables by time, daily by default. Their primary key is (id, created_at)
    #[arg(long, value_name = "INTERVAL", num_args = 0..=1, default_missing_value = "day", require_equals = true)]
    partitioned: Option<Interval>,
    /// Also create a table of events that are published later, for schedule.table [default: public.scheduled_events]
    #[arg(
        long,
        value_name = "[SCHEMA.]TABLE",
        num_args = 0..=1,
        require_equals = true
    )]
    scheduled: Option<Option<TableName>>,
    /// Create a consumer's inbox instead: the table of the events that it has processed [default: public.inbox]
    #[arg(
        long,
        value_name = "[SCHEMA.]TABLE",
        num_args = 0..=1,
        default_missing_value = "public.inbox",
        require_equals = true,
        conflicts_with_all = ["role", "partitioned", "scheduled", "tables", "slot", "publication"]
    )]
    inbox: Option<TableName>,
    /// Print one statement instead, which makes an existing outbox store the trace context of each insert
    #[arg(long, conflicts_with_all = ["apply", "inbox", "only", "role", "partitioned"])]
    trace_context: bool,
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

/// How much time a partition holds.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Interval {
    Day,
    Week,
    Month,
}

impl Init {
    pub(super) fn execute(self) -> Result<()> {
        let config = self.read()?;
        if config.capture.is_enabled() && self.inbox.is_none() {
            anyhow::bail!("the connector has capture=tables and no outbox. Set it up with `pillion cdc init`");
        }
        let setup = Setup {
            role: self.role.clone(),
            partitions: self.partitioned.map(|interval| match interval {
                Interval::Day => setup::Interval::Day,
                Interval::Week => setup::Interval::Week,
                Interval::Month => setup::Interval::Month,
            }),
            accepted: self.accept.risks(),
            ..Setup::default()
        };
        process::run(Kind::Tool, async {
            if self.apply { self.apply(config, &setup).await } else { self.print(config, &setup).await }
        })
    }

    async fn print(&self, config: ConnectorConfig, setup: &Setup) -> Result<()> {
        if self.trace_context {
            let statement = trace_default_statement(&config)
                .context("table.include.list has a regular expression; name the outbox with --table")?;
            return self.write(&(statement + "\n"), None);
        }
        if let Some(table) = &self.inbox {
            return self.write(&script(&setup::inbox_steps(table), self.only), None);
        }
        let mut sql = script(&setup::outbox_steps(&config, setup)?, self.only);
        if config.tables.iter().any(TableName::is_pattern) {
            sql = format!("{PATTERN_NOTE}\n\n{sql}");
        }
        if self.source.postgres.is_none() {
            return self.write(&sql, None);
        }
        let warnings = check_printed_sql(&config, setup).await?;
        self.write(&sql, None)?;
        warn(&warnings)?;
        Ok(writeln!(std::io::stderr(), "Nothing was changed. Add --apply to run this SQL.")?)
    }

    async fn apply(&self, config: ConnectorConfig, setup: &Setup) -> Result<()> {
        if let Some(table) = &self.inbox {
            let steps = setup::inbox_steps(table);
            setup::apply(&config.postgres, &steps).await?;
            let summary = escaped(&format!("{} has the inbox table {table}", config.postgres)) + "\n";
            return self.write(&script(&steps, None), Some(summary));
        }
        let target = Target::of_connector(config);
        let applied = target.apply(setup).await?;
        let mut summary = applied.connector_summary(&target.url);
        if self.scheduled.is_some() {
            summary += "The connector releases scheduled events only if schedule.table names their table, or another such table.\n";
        }
        self.write(&script(&applied.steps, None), Some(summary))
    }

    /// Writes the summary if there is one, and otherwise the SQL.
    fn write(&self, sql: &str, summary: Option<String>) -> Result<()> {
        match self.json {
            true => writeln!(std::io::stdout(), "{}", json!({ "sql": sql, "applied": self.apply }))?,
            false => write!(std::io::stdout(), "{}", summary.as_deref().unwrap_or(sql))?,
        }
        Ok(())
    }

    fn read(&self) -> Result<ConnectorConfig> {
        let configuration = self.configuration.read(Parts { broker: false, connector: true }, |layers| {
            // Printing asks no database, so it needs none to be named.
            if !self.apply {
                layers.add_default(POSTGRES_URL, crate::config::NO_DATABASE);
            }
            // The top-level defaults would name another table, and a slot that nothing reads.
            let needs_section = if self.trace_context {
                self.source.tables.is_empty()
            } else {
                self.configuration.has_own_file() || layers.names_files()
            };
            if needs_section && self.source.connector.is_none() && self.inbox.is_none() {
                layers.select_only();
            }
            self.source.add_to(layers);
            match &self.scheduled {
                Some(Some(table)) => layers.add_flag("--scheduled", "schedule.table", table.to_string()),
                Some(None) => layers.add_default("schedule.table", "public.scheduled_events"),
                None => {}
            }
        })?;
        configuration
            .plain_connector()
            .cloned()
            .context("the configuration has several connectors; name one with --connector, or run `pillion setup`")
    }
}

/// Describes what would make the printed SQL fail. Returns an error if that SQL would skip events.
async fn check_printed_sql(config: &ConnectorConfig, setup: &Setup) -> Result<Vec<String>> {
    Ok(match tokio::time::timeout(CHECK_TIMEOUT, setup::inspect(config, setup)).await {
        Ok(Ok(inspection)) => {
            refuse(&inspection.refusals, config)?;
            [inspection.problems, inspection.warnings, open_risks(config, setup).await?].concat()
        }
        Ok(Err(error)) => vec![format!("{:#}. The database was not checked", anyhow::Error::new(error))],
        Err(_) => vec![format!("{} did not respond. The database was not checked", config.postgres)],
    })
}
