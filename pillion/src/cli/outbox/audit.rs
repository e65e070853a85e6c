//! `pillion outbox audit`: checks that every row's event was delivered once.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use pillion_cdc::admin::audit;
use pillion_cdc::admin::audit::{Audit as Findings, AuditOptions, AuditedEvent};
use serde_json::{Map, Value, json};

use crate::cli::audit_progress::AuditProgress;
use crate::cli::cluster::Cluster;
use crate::cli::connectors::{Chosen, ConnectorsFlags};
use crate::cli::duration;
use crate::cli::process::{self, Kind};
use crate::cli::text::{escaped, time_or_age};

/// Events of each kind that the text output lists.
const SHOWN_MAX: usize = 10;

/// Check that the event of every row in the table was delivered once
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion outbox audit
  pillion outbox audit --since 2h --json
  pillion outbox audit --repair

Compares the rows' ids with the committed records in their topics and the dead letters. Use the
connector's own settings; the connector may keep running. The exit code is 1 if an event is
repeated, or missing and not repaired.

An absent event is \"unverifiable\", not missing, if retention, compaction, a row filter or
on.error=skip could explain it, or if its row may predate the connector. A repair fails if it
leaves out a row of a known gap, or one that retention.ms should have kept.

Repaired events arrive out of order: after later events with the same key.")]
pub(super) struct Audit {
    #[command(flatten)]
    connectors: ConnectorsFlags,
    /// Audit only rows written since then, and expect all of them: a time, an age such as 2h, or `all`
    #[arg(long, value_name = "TIME|AGE|all", value_parser = parse_since)]
    since: Option<i64>,
    /// Publish the events that are certainly missing; they arrive out of order
    #[arg(long)]
    repair: bool,
    /// Wait this long for the connector to catch up
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration::parse)]
    wait: Duration,
    /// Print JSON: an array with one object per connector
    #[arg(short = 'J', long)]
    json: bool,
}

impl Audit {
    pub(super) fn execute(self) -> Result<()> {
        let chosen = self.connectors.outboxes()?;
        let mut options = AuditOptions::default();
        (options.since_ms, options.wait, options.repair) = (self.since, self.wait, self.repair);
        process::run(Kind::Tool, async {
            let (mut documents, mut problems) = (Vec::new(), Vec::new());
            for one in &chosen {
                let mut document = json!({ "connector": one.name, "database": one.config.postgres.to_string() });
                let problem = match audit(one, &options).await {
                    Ok(findings) => {
                        add_findings(&mut document, &findings);
                        if !self.json {
                            write_findings(&mut io::stdout().lock(), one, &findings)?;
                        }
                        problem(&findings, self.repair)
                    }
                    Err(error) => {
                        document["error"] = json!(format!("{error:#}"));
                        Some(format!("{error:#}"))
                    }
                };
                problems.extend(problem.map(|problem| format!("connector {}: {problem}", one.name)));
                documents.push(document);
            }
            if self.json {
                writeln!(io::stdout(), "{}", Value::from(documents))?;
            }
            anyhow::ensure!(problems.is_empty(), "{}", problems.join("\n"));
            Ok(())
        })
    }
}

/// Returns milliseconds since the Unix epoch.
fn parse_since(text: &str) -> Result<i64, String> {
    if text == "all" {
        return Ok(0);
    }
    time_or_age(text).map_err(|error| format!("{error}; or an age such as 2h; or `all`"))
}

/// Runs the audit with a progress bar, which is drawn only if standard error is a terminal.
async fn audit(one: &Chosen, options: &AuditOptions) -> Result<Findings> {
    // The audit itself retries a refused connection.
    Cluster::of_connector(&one.config).connect().await?.shutdown().await;
    let progress = AuditProgress::start("waiting for the connector to catch up")?;
    Ok(audit::audit(&one.config, options, &|stage, done, total| progress.set(stage, done, total)).await?)
}

/// The reason for a non-zero exit code.
fn problem(findings: &Findings, is_repair: bool) -> Option<String> {
    let missing = findings.missing - findings.repaired;
    if missing + findings.repeated == 0 && !findings.repair_failures.is_empty() {
        return Some(
            "the repair left out rows that may be missing; check them, and use `pillion outbox republish --id ID`"
                .to_owned(),
        );
    }
    let advice = if missing > 0 && !is_repair { "; --repair publishes the missing events, out of order" } else { "" };
    (missing + findings.repeated > 0).then(|| format!("{missing} missing, {} repeated{advice}", findings.repeated))
}

fn add_findings(document: &mut Value, findings: &Findings) {
    let events = |events: &[AuditedEvent]| {
        Value::from_iter(events.iter().map(|one| json!({ "id": one.id, "topic": one.topic, "records": one.records })))
    };
    let reasons = findings.unverifiable.iter().map(|(reason, rows)| (reason.name().to_owned(), json!(rows)));
    for (name, value) in [
        ("rows", json!(findings.rows())),
        ("delivered", json!(findings.delivered)),
        ("deadLettered", json!(findings.dead_lettered)),
        ("dismissed", json!(findings.dismissed)),
        ("pending", json!(findings.pending)),
        ("missing", json!(findings.missing)),
        ("missingEvents", events(&findings.missing_events)),
        ("repeated", json!(findings.repeated)),
        ("repeatedEvents", events(&findings.repeated_events)),
        ("unverifiable", json!(findings.unverifiable.values().sum::<u64>())),
        ("unverifiableReasons", Map::from_iter(reasons).into()),
        ("repaired", json!(findings.repaired)),
        ("repairFailures", json!(findings.repair_failures)),
        ("warning", json!((findings.repaired > 0).then_some(OUT_OF_ORDER))),
    ] {
        document[name] = value;
    }
}

const OUT_OF_ORDER: &str = "repaired events arrive out of order, after later events with the same key";

fn write_findings(out: &mut impl Write, one: &Chosen, findings: &Findings) -> io::Result<()> {
    writeln!(out, "connector {}: {} rows audited", one.name, findings.rows())?;
    writeln!(out, "  {} delivered", findings.delivered)?;
    if findings.dead_lettered > 0 {
        let (all, dismissed) = (findings.dead_lettered, findings.dismissed);
        writeln!(out, "  {all} in the dead-letter topic: {} open, {dismissed} dismissed", all - dismissed)?;
    }
    if findings.pending > 0 {
        writeln!(out, "  {} pending: the connector is not known to have reached them", findings.pending)?;
    }
    for (reason, rows) in &findings.unverifiable {
        writeln!(out, "  {rows} unverifiable: {reason}")?;
    }
    write_events(out, "missing", findings.missing, &findings.missing_events)?;
    write_events(out, "repeated", findings.repeated, &findings.repeated_events)?;
    if findings.repaired > 0 {
        writeln!(out, "  {} published: {OUT_OF_ORDER}", findings.repaired)?;
    }
    let mut failures = findings.repair_failures.iter().take(SHOWN_MAX);
    failures.try_for_each(|failure| writeln!(out, "  not repaired: {}", escaped(failure)))
}

fn write_events(out: &mut impl Write, kind: &str, count: u64, events: &[AuditedEvent]) -> io::Result<()> {
    writeln!(out, "  {count} {kind}")?;
    for event in events.iter().take(SHOWN_MAX) {
        let records = if event.records > 0 { format!(", {} records", event.records) } else { String::new() };
        writeln!(out, "    {} ({}{records})", escaped(&event.id), event.topic)?;
    }
    match count.saturating_sub(SHOWN_MAX as u64) {
        0 => Ok(()),
        more => writeln!(out, "    and {more} more"),
    }
}
