//! `pillion setup`: does the work of the three `init` commands for every database of a configuration.

mod capacity;
mod database;
mod dump_checks;
mod dump_safety;
mod from_dump;

use std::io::{IsTerminal, Write};
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use pillion_cdc::PostgresUrl;
use pillion_cdc::backup::uses_slot;
use pillion_cdc::setup::Setup;
use pillion_console::problems::DatabaseUsers;
use serde_json::{Value, json};

use self::database::{Database, OWNER_ROLE, UNSET_HOST};
use super::flags::{BrokerFlags, ConfigurationFlags};
use super::process::{self, Kind};
use super::setup_target::{AcceptFlag, Part, script};
use super::text::escaped;
use crate::config::{self, CLUSTER_POSTGRES, Configuration, Parts};

/// Print or run the SQL that sets up the databases of the project
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion setup --apply                   tables, publications and slots
  pillion setup orders --only migration   SQL for a migration; needs no database
  pillion setup --role relay --apply      as an administrator, for a single login
  pillion setup --from-dump               staging, from restored dumps of production

Run it with the same variables as pillion: each service's own login in its database's URL, and the
replication login in PILLION_POSTGRES_REPLICATION_URL. It keeps what exists, so run it again after
you edit the file.")]
pub(super) struct Arguments {
    /// Set up only these services, connectors or subscriptions
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Create this login role if it is missing, and grant it what pillion and its commands need
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// Grant this existing role what a service needs to send, schedule and handle events
    #[arg(long, value_name = "NAME", default_value = OWNER_ROLE)]
    worker_role: String,
    /// Give pillion's tables and functions to this existing role, instead of the database's owner
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// Print only one part of the SQL
    #[arg(long, value_name = "PART", conflicts_with = "apply")]
    only: Option<Part>,
    /// Run the statements and print a summary
    #[arg(long)]
    apply: bool,
    /// Start this deployment from the restored dumps of another one. It replaces the data directory's topics with the
    /// outboxes' events, after showing its plan
    #[arg(long, conflicts_with_all = ["names", "only", "apply", "json"])]
    from_dump: bool,
    /// With --from-dump, do not ask
    #[arg(short, long, requires = "from_dump")]
    yes: bool,
    /// With --from-dump, the directory for the broker's data [default: ./pillion-data]
    #[arg(long, value_name = "DIR", requires = "from_dump")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let (all, may_copy_slots) = self.databases()?;
        if self.from_dump {
            let broker = BrokerFlags { data_dir: self.data_dir.clone(), ..BrokerFlags::default() };
            let parts = Parts { broker: true, connector: true };
            let configuration = self.configuration.read(parts, |layers| {
                broker.add_to(layers);
                layers.close_by_default();
            })?;
            let databases = self.chosen(&all)?;
            return process::run(Kind::Tool, from_dump::run(&databases, configuration, self.setup(), self.yes));
        }
        process::run(Kind::Tool, self.set_up(&all, may_copy_slots))
    }

    fn setup(&self) -> Setup {
        Setup {
            role: self.role.clone(),
            owner: self.owner.clone(),
            worker_role: Some(self.worker_role.clone()),
            partitions: None,
            accepted: self.accept.risks(),
        }
    }

    async fn set_up(&self, all: &[Database], may_copy_slots: bool) -> Result<()> {
        let chosen = self.chosen(all)?;
        let databases = Vec::from_iter(&chosen);
        let setup = self.setup();
        let (mut stdout, mut documents) = (std::io::stdout(), vec![Value::Null; databases.len()]);
        if self.apply {
            capacity::warn_of_shortages(&databases, all, may_copy_slots, self.role.as_deref()).await;
            for database in &databases {
                database.check(&setup).await.with_context(|| database.title())?;
            }
        } else if databases.len() > 1 && !self.json && !stdout.is_terminal() {
            let names = Vec::from_iter(databases.iter().map(|it| it.title())).join(", ");
            bail!("each database needs its own SQL. Add --apply, or name one of: {names}");
        }
        // A database with a slot is set up first, so that the role is created with the right to replicate.
        let mut in_setup_order = Vec::from_iter(databases.iter().zip(&mut documents));
        in_setup_order.sort_by_key(|(database, _)| !database.target.connectors.iter().any(uses_slot));
        for (database, document) in in_setup_order {
            let title = database.title();
            let (sql, text) = if self.apply {
                let applied = database.apply(&setup).await.map_err(|error| {
                    anyhow!("{title}: {error:#}\nThe setup stopped there. Fix the above and run this command again.")
                })?;
                let state = if applied.has_foreign_slot { "set up" } else { "ready" };
                let mut text = format!("{title}: {} is {state}\n", escaped(&database.target.url.to_string()));
                text.extend(applied.lines.iter().map(|line| format!("  {}\n", escaped(line))));
                (script(&applied.steps, None), text)
            } else {
                let sql = script(&database.printed_steps(&setup).await.context(title.clone())?, self.only);
                let text = format!("-- Pillion's setup of the database of {title}.\n\n{sql}");
                (sql, text)
            };
            *document = json!({ "names": database.names, "sql": sql, "applied": self.apply });
            if !self.json {
                write!(stdout, "{text}")?;
            }
        }
        if self.json {
            writeln!(stdout, "{}", json!(documents))?;
        }
        if self.apply {
            warn_of_shared_outboxes(all).await?;
        }
        Ok(())
    }

    fn chosen(&self, all: &[Database]) -> Result<Vec<Database>> {
        if !self.names.is_empty() {
            return Ok(all.iter().filter_map(|database| database.only(&self.names)).collect());
        }
        for services in all.iter().map(Database::sharing_services) {
            ensure!(
                services.len() < 2 || self.worker_role == OWNER_ROLE && self.owner.is_none(),
                "--worker-role or --owner would give one role the tables of {}, which share a database. Name the service that \
                 uses the role, or all of them",
                Vec::from_iter(services).join(" and ")
            );
        }
        Ok(all.to_vec())
    }

    /// The configured databases, and whether backups may copy their slots.
    fn databases(&self) -> Result<(Vec<Database>, bool)> {
        ensure!(
            !self.configuration.config.is_empty(),
            "this folder has no pillion.toml. Run the command in the project's folder, or create a project with `pillion init`"
        );
        let mut layers = self.configuration.command_layers(|_| {});
        layers.replace_databases(|it| Some(format!("postgresql://{}@{UNSET_HOST}/{}", it.unset?, it.name)));
        let has_backups = layers.value(config::BACKUP_URL).is_some_and(|url| !url.is_empty());
        layers.ignore_unset(|key| {
            let is_brokers = config::keys().iter().any(|it| it.name == key && it.part != config::Part::Connector);
            !is_brokers || (key == CLUSTER_POSTGRES && self.apply)
        });
        let arbiter = layers.value(CLUSTER_POSTGRES).map(str::parse::<PostgresUrl>);
        let configuration = Configuration::read(layers, Parts { broker: false, connector: true })?;
        let may_copy_slots = has_backups && configuration.backup.slot_bytes_max > 0;
        let mut all = Vec::new();
        for connector in configuration.connectors {
            let database = Database::among(&mut all, &connector.config.postgres, connector.name());
            if let Some(name) = connector.section {
                database.connector_names.insert(connector.config.slot.clone(), name);
            }
            database.target.connectors.push(connector.config);
        }
        for config in configuration.subscriptions.into_iter().map(|it| it.config) {
            Database::among(&mut all, &config.postgres, &config.name).target.subscriptions.push(config);
        }
        if let Some(url) = arbiter {
            Database::among(&mut all, &url.context(CLUSTER_POSTGRES)?, "cluster").target.is_arbiter = true;
        }
        let known = Vec::from_iter(all.iter().flat_map(|database| database.names.clone()));
        ensure!(self.names.iter().all(|it| known.contains(it)), "unknown name; the file has {}", known.join(", "));
        Ok((all, may_copy_slots))
    }
}

async fn warn_of_shared_outboxes(all: &[Database]) -> std::io::Result<()> {
    let named =
        all.iter().filter(|database| database.target.url.host() != UNSET_HOST).flat_map(Database::named_connectors);
    let users = DatabaseUsers { connectors: named.collect(), ..DatabaseUsers::default() };
    for problem in users.shared_outboxes().await {
        writeln!(std::io::stderr(), "warning: {} [{}]", escaped(&problem.message()), problem.code)?;
    }
    Ok(())
}
