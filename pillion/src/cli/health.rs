//! `pillion health`: whether a running pillion is ready, for the health check of a container that has nothing else in it.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;

use super::client::FileFlag;
use super::cluster::console_address;
use super::duration;
use super::process::{self, Kind};
use crate::http_exchange;

/// Check whether a running pillion is ready; the exit code is 0 if it is, and 1 if not
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion health                                 check the local broker and connectors
  pillion health --part broker                   check only the broker
  pillion health --part service                  check that a service may start and write events
  pillion health --allow-paused                  accept a paused connector (on.failure=pause)
  pillion health --json                          print every reason as JSON
  pillion health --console 127.0.0.1:9181        check another process, by its ui.listen address

Use it as a container's health check: HEALTHCHECK CMD [\"pillion\", \"health\"]. HTTP probes can
request http://127.0.0.1:9180/readyz instead.")]
pub(super) struct Arguments {
    /// Address of the web console (ui.listen or ui.metrics.listen) [default: that of --config, or 127.0.0.1:9180]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = console_address)]
    console: Option<String>,
    #[command(flatten)]
    file: FileFlag,
    /// Check only this part
    #[arg(long, value_name = "PART", value_parser = ["broker", "connectors", "outbox", "service"])]
    part: Option<String>,
    /// Accept a paused subscription, and a paused connector whose replication slot keeps the events
    #[arg(long)]
    allow_paused: bool,
    /// Accept a broker whose disk is full or cannot be written, because consumers can still read
    #[arg(long)]
    allow_full_disk: bool,
    /// Timeout of the request; a plain number is in seconds
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration::timeout)]
    timeout: Duration,
    /// Print the JSON response of /readyz
    #[arg(short = 'J', long)]
    json: bool,
}

impl Arguments {
    fn path(&self) -> String {
        let mut parameters = Vec::from_iter(self.part.iter().map(|part| format!("part={part}")));
        if self.allow_paused {
            parameters.push("allow=paused".to_owned());
        }
        if self.allow_full_disk {
            parameters.push("disk=any".to_owned());
        }
        if parameters.is_empty() { "/readyz".to_owned() } else { format!("/readyz?{}", parameters.join("&")) }
    }

    pub(super) fn execute(self) -> Result<()> {
        let path = self.path();
        let console = match self.console {
            Some(address) => address,
            None if let Some((_, process)) = self.file.read()? => {
                process.console.or(process.probes).context("ui.listen has no fixed port; use --console")?
            }
            None => "127.0.0.1:9180".to_owned(),
        };
        process::run(Kind::Tool, async move {
            let asked = http_exchange::send(&console, &path, None, self.timeout).await;
            let answer = asked.with_context(|| {
                format!("no pillion console responds at {}; check that pillion is running, or use --console", console)
            })?;
            if self.json && matches!(answer.status, 200 | 503) {
                writeln!(std::io::stdout(), "{}", answer.body.trim())?;
            }
            match answer.status {
                200 if self.json => Ok(()),
                200 => Ok(writeln!(std::io::stdout(), "ready")?),
                503 => bail!("not ready: {}", answer.body.trim()),
                other => bail!("{} returned HTTP {other} for {path}; check that it is pillion's console", console),
            }
        })
    }
}
