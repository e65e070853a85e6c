//! `pillion dismiss`: removes a loss from the list of problems.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use pillion_broker::losses;
use pillion_console::problems::Problem;
use serde_json::{Value, json};

use super::cluster::{ClusterFlags, console_address};
use super::configured::Configured;
use super::flags::{ConfigurationFlags, SourceFlags};
use super::process::{self, Kind};
use super::status::console::ConsoleAccess;
use super::status::problems::stored_losses;
use super::text::{escaped, write_json};

/// A connector has ten seconds to commit a dismissal.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Remove a loss from the list of problems, after you have dealt with it
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion dismiss 5f3a9c01
  pillion dismiss 5f3a9c01 --data-dir /var/lib/pillion   also while the broker is stopped
  pillion dismiss gap-0c4e77d2 --console 127.0.0.1:9181

`pillion status` shows each loss with its id. Other problems end when their cause does. Run it on
pillion's own machine, unless the console has ui.allow.writes=true.")]
pub(super) struct Arguments {
    /// Id of the loss
    id: String,
    /// Address of pillion's web console [default: ui.listen, or 127.0.0.1:9180]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = console_address, conflicts_with = "data_dir")]
    console: Option<String>,
    /// Data directory of the broker [default: log.dirs]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Print the dismissed problem as JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, async {
            let directory = self.data_dir.clone().unwrap_or_else(|| self.configuration.process().data_directory);
            let stored = stored_losses(&directory).into_iter().find(|it| it.loss_id.as_ref() == Some(&self.id));
            let loss = match stored {
                Some(loss) if self.console.is_none() => {
                    losses::dismiss(&directory, &self.id)
                        .with_context(|| format!("cannot change {}", directory.display()))?;
                    loss
                }
                _ if self.data_dir.is_some() => bail!("{} has no readable loss with this id", directory.display()),
                _ => self.through_console().await?,
            };
            let mut stdout = std::io::stdout().lock();
            if self.json {
                return Ok(write_json(&mut stdout, &json!(loss))?);
            }
            Ok(writeln!(
                stdout,
                "dismissed {}",
                escaped(&format!("{} of {}: {}", loss.code, loss.subject, loss.detail))
            )?)
        })
    }

    async fn through_console(&self) -> Result<Problem> {
        let (configured, cluster) = Configured::read(&self.cluster, &SourceFlags::default(), &self.configuration)?;
        let console = ConsoleAccess::new(self.console.as_deref(), &cluster.config, &configured.process);
        let response = console.send("/api/dismiss", Some(&json!({ "id": self.id }).to_string()), TIMEOUT).await.context(
            "the data directory has no loss with this id, and the process's console (ui.listen) cannot be used; check \
             the id, and pass --config, --console or --data-dir",
        )?;
        let body: Value = serde_json::from_str(&response.body).unwrap_or_default();
        if response.status != 200 {
            bail!("the loss was not dismissed: {}", escaped(body["error"].as_str().unwrap_or(response.body.trim())));
        }
        serde_json::from_value(body).context("the response is not from pillion's console; check --console")
    }
}
