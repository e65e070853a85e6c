//! `pillion outbox init`: what a database needs, printed or made.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::admin::{doctor, grants};
use pillion_cdc::ownership::Objects;
use pillion_cdc::setup::scheduled::{apply_schedule, schedule_statements};
use pillion_cdc::setup::service::{apply_outbox, outbox_statements, readiness};
use pillion_cdc::setup::{Setup, SetupInspection, split_at_slot};
use pillion_cdc::{ConnectorConfig, SourceMode, TableName, setup, trace_default_statement};
use pillion_console::problems::DatabaseUsers;
use serde_json::json;

use crate::cli::exposure::warn_of_exposure;
use crate::cli::flags::{ConfigurationFlags, SourceFlags};
use crate::cli::process::{self, Kind};
use crate::cli::text::escaped;
use crate::config::{POSTGRES_URL, Parts};

/// The longest that the checks may delay a command which only prints the SQL.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// Replaces "ready" if the start depends on the progress in the cluster.
pub(in crate::cli) const CHECK_SLOT: &str =
    "Run `pillion doctor` to check that the connector can continue from the existing slot.";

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

--apply first checks wal_level and the role's privileges, and changes nothing if a check fails.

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

/// A part of the setup SQL.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(in crate::cli) enum Part {
    /// Everything but the slot; it can run in one transaction
    Migration,
    /// The replication slot; run it afterwards, outside a transaction
    Slot,
}

/// The statements that `--only` selects.
pub(in crate::cli) fn select(only: Option<Part>, (migration, slot): (Vec<String>, Vec<String>)) -> Vec<String> {
    match only {
        None => [migration, slot].concat(),
        Some(Part::Migration) => migration,
        Some(Part::Slot) => slot,
    }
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
            is_polled: config.source_options.mode == SourceMode::Polling,
        };
        let sql = select(self.only, self.statements(&config, &setup)?).join("\n\n") + "\n";
        let mut stdout = std::io::stdout();
        let mut text = sql.clone();
        if self.apply {
            process::run(Kind::Tool, async {
                let mut summary = match &self.inbox {
                    Some(table) => vec![apply_inbox(&config, table).await?],
                    None => apply(&config, &setup).await?,
                };
                let hint = |_| {
                    "The connector releases scheduled events only if schedule.table names their table, or another such table.".to_owned()
                };
                summary.extend(self.scheduled.as_ref().map(hint));
                text = summary.iter().map(|line| escaped(line) + "\n").collect();
                Ok(())
            })?;
        }
        let mut notes = String::new();
        if !self.apply && !self.trace_context && self.inbox.is_none() && self.source.postgres.is_some() {
            process::run(Kind::Tool, async {
                notes = notes_on_printed_sql(&config, &setup).await?;
                Ok(())
            })?;
        }
        match self.json {
            true => writeln!(stdout, "{}", json!({ "sql": sql, "applied": self.apply }))?,
            false => write!(stdout, "{text}")?,
        }
        write!(std::io::stderr(), "{notes}")?;
        Ok(())
    }

    /// The statements before the slot's, and the slot's.
    fn statements(&self, config: &ConnectorConfig, setup: &Setup) -> Result<(Vec<String>, Vec<String>)> {
        if let Some(table) = &self.inbox {
            return Ok((setup::inbox_statements(table), Vec::new()));
        }
        if self.trace_context {
            let statement = trace_default_statement(config)
                .context("table.include.list has a regular expression; name the outbox with --table")?;
            return Ok((vec![statement], Vec::new()));
        }
        let (mut migration, slot) = split_at_slot(outbox_statements(config, setup));
        match schedule_statements(config, self.role.as_deref()) {
            // The database may show which outbox is meant.
            Err(_) if self.apply => {}
            statements => migration.extend(statements?),
        }
        Ok((migration, slot))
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
async fn notes_on_printed_sql(config: &ConnectorConfig, setup: &Setup) -> Result<String> {
    let warnings = match tokio::time::timeout(CHECK_TIMEOUT, setup::inspect(config, setup)).await {
        Ok(Ok(inspection)) => {
            super::capture_init::refuse(&inspection.refusals, config)?;
            inspection.problems
        }
        Ok(Err(error)) => vec![format!("{:#}. The database was not checked", anyhow::Error::new(error))],
        Err(_) => vec![format!("{} did not respond. The database was not checked", config.postgres)],
    };
    let lines = warnings.iter().map(|warning| format!("warning: {}\n", escaped(&warning.to_owned())));
    Ok(lines.collect::<String>() + "Nothing was changed. Add --apply to run this SQL.\n")
}

/// Checks the database, sets it up, and returns the lines of a summary.
pub(in crate::cli) async fn apply(config: &ConnectorConfig, setup: &Setup) -> Result<Vec<String>> {
    let (database, mut needs_progress) = (&config.postgres, false);
    let before = setup::inspect(config, setup).await?;
    super::capture_init::refuse(&before.refusals, config)?;
    require_none(&before.problems, config)?;
    // The outbox's last step only reports a role that cannot replicate yet, and says that everything else is set up.
    let applied = apply_outbox(config, setup).await;
    let scheduled = apply_schedule(config, setup.role.as_deref()).await;
    applied?;
    scheduled?;
    grants::apply(database, &[Objects::of(std::slice::from_ref(config), &[], false).read_access()]).await?;
    let failures: Vec<String> = match setup.is_polled {
        true => {
            let found = doctor::examine_database(config).await;
            found.into_iter().filter(|one| one.verdict == Verdict::Failed).map(|one| one.message).collect()
        }
        false => {
            let found = readiness(config).await?;
            needs_progress =
                found.needs_progress && before.objects.contains(&(format!("replication slot {}", config.slot), true));
            found.failures.iter().map(ToString::to_string).collect()
        }
    };
    if !failures.is_empty() {
        let list: String = failures.iter().map(|failure| format!("\n  - {failure}")).collect();
        anyhow::bail!("{database} is not ready yet:{list}");
    }
    warn_of_exposure(DatabaseUsers { connectors: vec![("", config)], ..DatabaseUsers::default() }).await?;
    let mut lines = summary(&before, config);
    if needs_progress && let Some(last) = lines.last_mut() {
        *last = CHECK_SLOT.to_owned();
    }
    Ok(lines)
}

/// Fails with the problems that keep `--apply` from changing anything.
pub(in crate::cli) fn require_none(problems: &[String], config: &ConnectorConfig) -> Result<()> {
    anyhow::ensure!(
        problems.is_empty(),
        "{}\nNothing was changed in {}. Fix the above and run this command again, or omit --apply to print the SQL for \
         an administrator.",
        problems.join("\n"),
        config.postgres
    );
    Ok(())
}

/// The lines that say which objects `--apply` has created.
pub(super) fn summary(before: &SetupInspection, config: &ConnectorConfig) -> Vec<String> {
    let line = |(object, exists): &(String, bool)| format!("{} {object}", if *exists { "found  " } else { "created" });
    let ready = format!("{} is ready. Start the connector with `pillion run` and the same settings.", config.postgres);
    before.objects.iter().map(line).chain([ready]).collect()
}

async fn apply_inbox(config: &ConnectorConfig, table: &TableName) -> Result<String> {
    let database = &config.postgres;
    setup::apply_inbox(database, table).await?;
    Ok(format!("{database} has the inbox table {table}"))
}
