//! `pillion doctor`: what keeps a connector from running, and what will, each with its fix.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Args;
use pillion_cdc::admin::doctor::{Finding, Verdict};
use pillion_cdc::admin::{doctor, letters};
use pillion_cdc::schedule::inspect_schedule;
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_cdc::{PostgresUrl, ReplicaSetTable, TableName, preflight};
use pillion_console::TraceAdvice;
use pillion_console::problems::{DatabaseUsers, Problem, Severity, Subject, commands, of_connectors_letters};
use serde_json::{Value, json};

use super::connectors::{Chosen, ConnectorsFlags};
use super::flags::ReplicaSetFlags;
use super::process::{self, Kind};
use super::status::condition;
use super::status::problems::Report;
use super::subscription::Inspection;
use super::text::{row, write_columns};
use crate::config::{BACKUP_URL, CLUSTER_POSTGRES, ConfigurationError, Layers, Process};

const ARBITER_TIMEOUT: Duration = Duration::from_secs(30);

/// One finding.
#[derive(Clone)]
struct Line {
    check: String,
    verdict: Verdict,
    message: String,
    problem: Option<Problem>,
}

/// Check the database, the replication slot and the broker, and show how to fix problems
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion doctor                                      check every connector and subscription
  pillion doctor --json                               for a deployment pipeline
  pillion doctor --command-config client.properties   as another user
  pillion doctor --cluster URL                        check a replica set's database

Doctor changes nothing and does not disturb a running connector. It checks the database even if
no broker is running. It also shows the running process's problems. The exit code is 1 if a check
failed or a problem is critical; warnings do not change it.")]
pub(super) struct Arguments {
    #[command(flatten)]
    connectors: ConnectorsFlags,
    #[command(flatten)]
    replica_set: ReplicaSetFlags,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, self.examine())
    }

    async fn examine(self) -> Result<()> {
        let layers = self.connectors.layers(|layers| self.replica_set.add_to(layers));
        let running = self.connectors.process();
        let (chosen, subscriptions) = match self.connectors.with_subscriptions() {
            Err(error)
                if error.downcast_ref().is_some_and(|error: &ConfigurationError| error.lacks_only_database)
                    && (layers.has(CLUSTER_POSTGRES)
                        || layers.has(BACKUP_URL)
                        || Report::read(&running, &[], &[]).await.is_of_broker()) =>
            {
                Default::default()
            }
            chosen => chosen?,
        };
        let report = Report::read(&running, &Vec::from_iter(chosen.iter().map(|it| &it.config)), &subscriptions).await;
        let (mut examined, has_several) = (Vec::new(), chosen.len() + subscriptions.len() > 1);
        let mut untraced = Vec::new();
        for one in &chosen {
            if has_several && !self.json {
                writeln!(std::io::stdout(), "{}connector {}", if examined.is_empty() { "" } else { "\n" }, one.name)?;
            }
            let mut subject = json!({ "connector": one.name });
            if report.lacks_trace_context(&one.config) {
                subject["traceAdvice"] = json!(TraceAdvice::for_connectors(&[&one.name]));
                untraced.push(one.name.as_str());
            }
            examined.push((subject, of_connector(one, &running, &report, self.json).await));
        }
        // With `--connector`, the slots and tables of the configuration's other parts would look abandoned.
        let hazards = if self.connectors.is_partial() { Vec::new() } else { leftovers(&chosen, &subscriptions).await };
        for config in subscriptions {
            let name = config.name.clone();
            let lines = of_subscription(config, &running, &report).await;
            if !self.json {
                writeln!(std::io::stdout(), "{}subscription {name}", if examined.is_empty() { "" } else { "\n" })?;
                lines.iter().for_each(print);
            }
            examined.push((json!({ "connector": null, "subscription": name }), lines));
        }
        let mut shared = of_broker(layers).await;
        shared.extend(of_process(report, hazards, &chosen).await);
        let all = examined.iter().flat_map(|(_, lines)| lines).chain(&shared);
        let failed = all.filter(|line| line.verdict == Verdict::Failed).count();
        if self.json {
            if examined.is_empty() {
                examined.push((json!({ "connector": null }), Vec::new()));
            }
            // Every connector of this broker depends on it.
            examined.iter_mut().for_each(|(_, lines)| lines.extend(shared.clone()));
            writeln!(std::io::stdout(), "{}", document(&examined))?;
        } else {
            if has_several && !shared.is_empty() {
                writeln!(std::io::stdout(), "\nprocess")?;
            }
            shared.iter().for_each(print);
            TraceAdvice::for_connectors(&untraced).iter().for_each(print_advice);
        }
        match failed {
            0 => Ok(()),
            1 => bail!("one check failed"),
            count => bail!("{count} checks failed"),
        }
    }
}

impl Line {
    fn new(check: &str, verdict: Verdict, message: impl Into<String>) -> Self {
        Self { check: check.to_owned(), verdict, message: message.into(), problem: None }
    }

    fn has_code_of(&self, problem: &Problem) -> bool {
        self.problem.as_ref().is_some_and(|own| own.code == problem.code)
    }

    fn of(problem: Problem) -> Self {
        let verdict = if problem.severity == Severity::Critical { Verdict::Failed } else { Verdict::Warning };
        let message = format!("{} [{}]", problem.message(), problem.code);
        Self { check: problem.subject.kind.clone(), verdict, message, problem: Some(problem) }
    }
}

/// Prints each finding as soon as it is known, unless `is_json`.
async fn of_connector(
    Chosen { name, config }: &Chosen,
    process: &Process,
    report: &Report,
    is_json: bool,
) -> Vec<Line> {
    let show = |line: &Line| {
        if !is_json {
            print(line)
        }
    };
    let line =
        |found: &Finding| Line::new(found.check.name(), found.verdict, commands::for_connector(&found.message, name));
    let findings = doctor::examine_with(config, &|found| show(&line(found))).await;
    let failed = Vec::from_iter(findings.iter().filter(|it| it.verdict == Verdict::Failed).map(|it| it.check));
    let (state, problems) = report.connector(config).unzip();
    let mut lines = Vec::from_iter(problems.into_iter().flatten().map(Line::of));
    let condition = match state {
        _ if failed.contains(&preflight::Check::Connection) => None,
        None | Some("standby") => {
            condition::without_console(name, config, process, true).await.map(|found| match found {
                Ok(()) => Line::new(
                    "connector",
                    Verdict::Passed,
                    "connected to the database; no console reports more (ui.listen)",
                ),
                Err(problem) => Line::of(problem),
            })
        }
        Some(_) if lines.iter().any(|line| line.verdict == Verdict::Failed) => None,
        Some("streaming") => Some(Line::new("connector", Verdict::Passed, "streaming")),
        Some(state) => lines.is_empty().then(|| Line::new("connector", Verdict::Warning, state.replace('_', " "))),
    };
    // A failed check of the database already says why it does not run.
    let is_explained = failed.iter().any(|check| *check != preflight::Check::Broker);
    lines.splice(..0, condition.filter(|line| !is_explained || line.verdict == Verdict::Failed));
    if !failed.contains(&preflight::Check::Connection) {
        let mut found = DatabaseUsers { connectors: vec![(name, config)], ..DatabaseUsers::default() }.hazards().await;
        found.retain(|it| {
            it.subject == Subject::named("connector", name) && !lines.iter().any(|line| line.has_code_of(it))
        });
        lines.extend(found.into_iter().map(Line::of));
    }
    if failed.is_empty() {
        lines.extend(of_login(&config.postgres, &config.tables).await);
    }
    if failed.is_empty()
        && let Some(problem) = of_connectors_letters((name, config), &letters::count(config, &[]).await.map_err(|error| error.to_string()), None, 0)
        // Only the process knows the time after which a letter is critical.
        && !lines.iter().any(|line| line.has_code_of(&problem) && line.verdict == Verdict::Failed)
    {
        lines.retain(|line| !line.has_code_of(&problem));
        lines.push(Line { check: "dead letters".to_owned(), ..Line::of(problem) });
    }
    lines.iter().for_each(show);
    findings.iter().map(line).chain(lines).collect()
}

async fn of_login(url: &PostgresUrl, tables: &[TableName]) -> Option<Line> {
    let warning = doctor::excess_rights(url, tables).await.ok()??;
    Some(Line::new("login", Verdict::Warning, warning))
}

async fn of_subscription(config: SubscriptionConfig, process: &Process, report: &Report) -> Vec<Line> {
    let problems = report.subscription(&config).into_iter().flatten().map(Line::of);
    let login = of_login(&config.postgres, std::slice::from_ref(&config.table)).await;
    let findings = Inspection::of(config, process).await.findings().into_iter();
    findings.map(|(check, verdict, message)| Line::new(check, verdict, message)).chain(login).chain(problems).collect()
}

/// The problems outside connectors and subscriptions.
async fn of_process(report: Report, mut hazards: Vec<Problem>, chosen: &[Chosen]) -> Vec<Line> {
    let mut lines = Vec::new();
    if chosen.is_empty() && report.is_complete() {
        lines.push(Line::new("process", Verdict::Passed, "its console responds"));
    }
    let reported = report.shared();
    hazards.retain(|it| !reported.iter().any(|known| known.code == it.code && known.subject == it.subject));
    let mut problems = [reported, hazards].concat();
    // A connector's own checks have shown its table of scheduled events.
    for Chosen { config, .. } in chosen {
        if problems.iter().any(|it| it.subject.kind == "table")
            && let Ok(Some(schedule)) = inspect_schedule(config).await
            && schedule.error.is_some()
        {
            problems.retain(|it| it.subject != Subject::named("table", &schedule.table.to_string()));
        }
    }
    for problem in problems {
        let name = problem.subject.name.as_ref().map(|name| format!("{name}: ")).unwrap_or_default();
        let line = Line::of(problem);
        lines.push(Line { message: name + &line.message, ..line });
    }
    lines
}

/// The hazards to the databases that the connectors' own checks have not shown.
async fn leftovers(chosen: &[Chosen], subscriptions: &[SubscriptionConfig]) -> Vec<Problem> {
    let connectors = chosen.iter().map(|it| (it.name.as_str(), &it.config)).collect();
    let users = DatabaseUsers { connectors, subscriptions: subscriptions.iter().collect(), ..DatabaseUsers::default() };
    let mut hazards = users.hazards().await;
    hazards.retain(|it| chosen.iter().all(|one| it.subject != Subject::named("connector", &one.name)));
    hazards
}

/// The findings about the replica set and the backups.
async fn of_broker(layers: Layers) -> Vec<Line> {
    let mut lines = Vec::new();
    if let Some(url) = layers.value(CLUSTER_POSTGRES) {
        lines.push(match check_arbiter(url, layers.value("cluster.name").unwrap_or("pillion")).await {
            Ok(message) => Line::new("replica set", Verdict::Passed, message),
            Err(error) => Line::new("replica set", Verdict::Failed, format!("{error:#}")),
        });
    }
    lines.extend(super::backup::check(layers).await.map(|(verdict, message)| Line::new("backup", verdict, message)));
    lines
}

/// Checks that a member could read and write the row of the replica set `name`.
async fn check_arbiter(url: &str, name: &str) -> Result<String> {
    let table = ReplicaSetTable::new(url.parse().context(CLUSTER_POSTGRES)?, name);
    let checking = async {
        let (_, row) = table.read().await?;
        table.check_privileges().await?;
        Ok(match row {
            Some(_) => format!(
                "the membership record of {name} can be read and written; `pillion cluster status` shows the members"
            ),
            None => format!("{name} has no row; the first member creates it, or running members restore it"),
        })
    };
    tokio::time::timeout(ARBITER_TIMEOUT, checking).await.ok().context("the database in --cluster does not respond")?
}

fn document(examined: &[(Value, Vec<Line>)]) -> Value {
    let finding = |Line { check, verdict, message, .. }: &Line| json!({ "check": check, "result": verdict.to_string(), "message": message });
    let one = |(subject, lines): &(Value, Vec<Line>)| {
        let mut document = subject.clone();
        document["ready"] = lines.iter().all(|line| line.verdict < Verdict::Skipped).into();
        document["checks"] = lines.iter().map(finding).collect();
        document["problemDetails"] = json!(Vec::from_iter(lines.iter().flat_map(|line| &line.problem)));
        document
    };
    examined.iter().map(one).collect()
}

/// Prints one finding. The columns have fixed widths, because the later rows are not known yet.
fn print(Line { check, verdict, message, .. }: &Line) {
    let (verdict, check) = (format!("{:7}", verdict.to_string()), format!("{check:12}"));
    // The exit code still reports the result if nobody reads the output.
    let _ = write_columns(&mut std::io::stdout().lock(), &[row([&verdict, &check, &commands::with_files(message)])]);
}

fn print_advice(TraceAdvice { summary, fixes }: &TraceAdvice) {
    let mut stdout = std::io::stdout().lock();
    let rows = Vec::from_iter(fixes.iter().map(|(cause, fix)| vec![format!("  {cause}"), commands::with_files(fix)]));
    // Advice never changes the exit code.
    let _ = writeln!(stdout, "\nAdvice: {summary}");
    let _ = write_columns(&mut stdout, &rows);
}
