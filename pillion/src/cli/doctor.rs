//! `pillion doctor`: what keeps a connector from running, and what will, each with its fix.

use std::io::Write;

use anyhow::{Result, bail};
use clap::Args;
use pillion_cdc::checks::{self, Finding, Verdict};
use serde_json::json;

use super::connectors::{Chosen, ConnectorsFlags};
use super::process::{self, Kind};
use super::text::{row, without_library_terms, write_columns};

/// Check the database, the replication slot and the broker, and show how to fix problems
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion doctor --postgres URL -b 127.0.0.1:9092
  pillion doctor --config pillion.toml                 check every connector in the file
  pillion doctor --config pillion.toml --json          for a deployment pipeline
  pillion doctor --config pillion.toml --command-config client.properties   a secured broker

Doctor changes nothing and does not disturb a running connector. It checks the database even if
no broker is running. The exit code is 1 if a check failed; warnings do not change it.")]
pub(super) struct Arguments {
    #[command(flatten)]
    connectors: ConnectorsFlags,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let chosen = self.connectors.all()?;
        process::run(Kind::Tool, async {
            let (mut examined, has_several) = (Vec::with_capacity(chosen.len()), chosen.len() > 1);
            for one in chosen {
                if has_several && !self.json {
                    let blank = if examined.is_empty() { "" } else { "\n" };
                    writeln!(std::io::stdout(), "{blank}connector {}", one.name)?;
                }
                let findings = match self.json {
                    true => checks::examine(&one.config).await,
                    false => checks::examine_with(&one.config, &print).await,
                };
                examined.push((one, findings));
            }
            if self.json {
                writeln!(std::io::stdout(), "{}", document(&examined))?;
            }
            let failed =
                examined.iter().flat_map(|(_, findings)| findings).filter(|found| found.verdict == Verdict::Failed);
            match failed.count() {
                0 => Ok(()),
                1 => bail!("one check failed"),
                count => bail!("{count} checks failed"),
            }
        })
    }
}

fn document(examined: &[(Chosen, Vec<Finding>)]) -> serde_json::Value {
    let finding = |found: &Finding| json!({ "check": found.check.name(), "result": found.verdict.to_string(), "message": found.message });
    let one = |(chosen, findings): &(Chosen, Vec<Finding>)| {
        json!({
            "connector": chosen.name,
            "ready": findings.iter().all(|found| found.verdict < Verdict::Skipped),
            "checks": findings.iter().map(finding).collect::<Vec<_>>(),
        })
    };
    examined.iter().map(one).collect()
}

/// Prints one finding. The columns have fixed widths, because the later rows are not known yet.
fn print(found: &Finding) {
    let (verdict, check) = (format!("{:7}", found.verdict.to_string()), format!("{:12}", found.check.name()));
    // The exit code still reports the result if nobody reads the output.
    let _ = write_columns(
        &mut std::io::stdout().lock(),
        &[row([&verdict, &check, &without_library_terms(&found.message)])],
    );
}
