//! `pillion cdc audit`: compares captured tables with their topics.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use pillion_cdc::admin::audit::tables::{Keys, TableAudit, audit_tables, until_resynchronized};
use pillion_cdc::admin::snapshot::request_resync;
use pillion_cdc::{ConnectorConfig, TableName};
use serde_json::{Value, json};

use crate::cli::audit_progress::AuditProgress;
use crate::cli::connectors::ConnectorsFlags;
use crate::cli::duration;
use crate::cli::flags::with_table_help;
use crate::cli::process::{self, Kind};
use crate::cli::text::escaped;

/// The most keys of each kind in the text output.
const SHOWN_MAX: usize = 10;

/// Check that the last record of each key equals the captured table's row
#[derive(Debug, Args)]
#[command(mut_args = with_table_help, after_help = "\
Examples:
  pillion cdc audit
  pillion cdc audit public.customers --json
  pillion cdc audit --repair

Use the connector's own settings, and keep the connector running. The exit code is 1 if a row is
missing from its topic, is only in the topic, or has other values there. It is also 1 if a selected
table, or every row of one, cannot be compared. Without --repair, the audit changes nothing.

A row is \"unverifiable\" if retention may have removed its record, if it cannot be published, or if
its record has an earlier Avro schema. Rows that change during the audit are not compared.")]
pub(super) struct Audit {
    /// The captured tables; by default all
    #[arg(value_name = "[SCHEMA.]TABLE")]
    names: Vec<TableName>,
    #[command(flatten)]
    connectors: ConnectorsFlags,
    /// Resynchronize the tables that differ, wait for that, and audit them again
    #[arg(long)]
    repair: bool,
    /// Wait this long for the connector to catch up
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration::parse)]
    wait: Duration,
    /// Print JSON: an array with one object per table
    #[arg(short = 'J', long)]
    json: bool,
}

impl Audit {
    pub(super) fn execute(self) -> Result<()> {
        let mut chosen = self.connectors.all()?;
        chosen.retain(|one| one.config.capture.is_enabled());
        ensure!(
            !chosen.is_empty(),
            "the configuration has no connector with capture=tables. For an outbox, run `pillion outbox audit`"
        );
        let config = ConnectorsFlags::only(chosen)?.config;
        process::run(Kind::Tool, async {
            let mut findings = self.audit(&config, &self.names).await?;
            let (mut differing, mut stale) = (differing_tables(&findings), Vec::new());
            let repaired = if self.repair { std::mem::take(&mut differing) } else { Vec::new() };
            if !repaired.is_empty() {
                request_resync(&config, &repaired, false).await?;
                let progress = AuditProgress::start("resynchronizing")?;
                stale = until_resynchronized(&config, &repaired, self.wait).await?;
                drop(progress);
                let again = self.audit(&config, &repaired).await?;
                differing = differing_tables(&again);
                findings.retain(|table| !repaired.contains(&table.table));
                findings.extend(again);
            }
            if self.json {
                writeln!(
                    io::stdout(),
                    "{}",
                    Value::from_iter(findings.iter().map(|table| document(table, repaired.contains(&table.table))))
                )?;
            }
            let names = differing.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let advice = if self.repair {
                stale.iter().map(|reason| format!("\n{reason}")).collect()
            } else {
                "; --repair resynchronizes them".to_owned()
            };
            ensure!(differing.is_empty(), "the records differ from the rows of {names}{advice}");
            findings.retain(|table| table.skipped.is_some() || table.equal == 0 && table.unverifiable > 0);
            let names = Vec::from_iter(findings.iter().map(|table| table.table.to_string())).join(", ");
            ensure!(
                findings.is_empty(),
                "no row of {} could be compared. If the rows are unverifiable, `pillion cdc resync TABLE` publishes them again",
                escaped(&names)
            );
            Ok(())
        })
    }

    /// Prints the findings, unless the output is JSON.
    async fn audit(&self, config: &ConnectorConfig, names: &[TableName]) -> Result<Vec<TableAudit>> {
        let progress = AuditProgress::start("waiting for the connector")?;
        let findings =
            audit_tables(config, names, self.wait, &|stage, done, total| progress.set(stage, done, total)).await?;
        drop(progress);
        findings.iter().filter(|_| !self.json).try_for_each(|table| write_findings(&mut io::stdout().lock(), table))?;
        Ok(findings)
    }
}

fn differences(table: &TableAudit) -> [(&'static str, &Keys); 3] {
    [("missing", &table.missing), ("extra", &table.extra), ("different", &table.different)]
}

fn differing_tables(findings: &[TableAudit]) -> Vec<TableName> {
    let differing = findings.iter().filter(|table| differences(table).iter().any(|(_, keys)| keys.count > 0));
    differing.map(|table| table.table.clone()).collect()
}

fn document(table: &TableAudit, was_resynchronized: bool) -> Value {
    let mut document = json!({
        "table": table.table.to_string(), "skipped": table.skipped, "resynchronized": was_resynchronized,
        "equal": table.equal, "changed": table.changed, "unverifiable": table.unverifiable,
    });
    for (kind, keys) in differences(table) {
        (document[kind], document[format!("{kind}Keys")]) = (json!(keys.count), json!(keys.listed));
    }
    document
}

fn write_findings(out: &mut impl Write, table: &TableAudit) -> io::Result<()> {
    let name = table.table.to_string();
    if let Some(reason) = &table.skipped {
        return writeln!(out, "{}: not compared, because {}", escaped(&name), escaped(reason));
    }
    writeln!(out, "{}: {} equal", escaped(&name), table.equal)?;
    for (count, kind) in [(table.changed, "changed during the audit"), (table.unverifiable, "unverifiable")] {
        if count > 0 {
            writeln!(out, "  {count} {kind}")?;
        }
    }
    for (kind, keys) in differences(table).into_iter().filter(|(_, keys)| keys.count > 0) {
        writeln!(out, "  {} {kind}", keys.count)?;
        keys.listed.iter().take(SHOWN_MAX).try_for_each(|key| writeln!(out, "    {}", escaped(key)))?;
        if keys.count > SHOWN_MAX as u64 {
            writeln!(out, "    and {} more", keys.count - SHOWN_MAX as u64)?;
        }
    }
    Ok(())
}
