//! `pillion subscription init`: prints or runs the SQL for a subscription's tables and functions.

use std::io::Write;

use anyhow::Result;
use clap::Args;
use pillion_cdc::setup::Setup;
use serde_json::json;

use super::{CommonFlags, only};
use crate::cli::setup_target::{Target, script};
use crate::cli::text::write_json;
use crate::config;

/// Print or run the SQL that creates or updates a subscription's tables and functions
#[derive(Debug, Args)]
#[command(after_help = "\
In a project, use `pillion setup` instead, which sets up all of its databases.

Examples:
  pillion subscription init billing > V7__received_events.sql     needs no database
  pillion subscription init billing --postgres URL --apply
  pillion subscription init billing --role relay --worker-role billing

The SQL can run inside a migration's transaction, and again. Existing rows are kept, and workers
may be running.")]
pub(super) struct Init {
    /// Subscription name
    name: String,
    /// Create this login role if it is missing, and grant it the privileges that pillion needs
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// Grant this existing role the privileges that handlers need
    #[arg(long, value_name = "NAME")]
    worker_role: Option<String>,
    /// Run the SQL instead of printing it
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    common: CommonFlags,
}

impl Init {
    pub(super) async fn execute(self) -> Result<()> {
        let mut layers = self.common.layers(Some(&self.name));
        if !self.apply {
            layers.add_default(config::POSTGRES_URL, config::NO_DATABASE);
        }
        let config = only(config::subscriptions(layers)?.into_iter().map(|it| it.config).collect())?;
        let (table, database) = (config.table.to_string(), config.postgres.database());
        let setup = Setup { role: self.role, worker_role: self.worker_role, ..Setup::default() };
        let target = Target { subscriptions: vec![config.clone()], ..Target::new(&config.postgres) };
        let steps = if self.apply { target.apply(&setup).await?.steps } else { target.printed_steps(&setup).await? };
        let sql = script(&steps, None);
        let mut stdout = std::io::stdout().lock();
        match (self.common.json, self.apply) {
            (true, applied) => write_json(&mut stdout, &json!({ "table": table, "applied": applied, "sql": sql }))?,
            (false, true) => writeln!(stdout, "{table} is ready in database {database}")?,
            (false, false) => write!(stdout, "{sql}")?,
        }
        Ok(())
    }
}
