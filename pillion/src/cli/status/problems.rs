//! The problems that status and doctor print: the process's own list or, without it, what a command can find out.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use pillion_broker::losses;
use pillion_cdc::ConnectorConfig;
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_console::problems::{Problem, Subject, codes, commands, of_empty_directory, of_loss};
use pillion_trace_context::clock::now_ms;

use super::condition::{self, Probing};
use super::console::{Overview, is_database};
use super::look::Look;
use crate::backups::empty;
use crate::cli::configured::Configured;
use crate::cli::text::{counted, escaped};
use crate::config::Process;
use crate::http_exchange;

/// The problems of the process that a configuration describes, for a command that shows them part by part.
pub(in crate::cli) struct Report {
    overview: Option<Overview>,
    problems: Vec<Problem>,
    /// The process runs, but starts none of its parts on an empty data directory.
    awaits_restore: bool,
}

impl Report {
    /// Uses the console only if it runs one of these parts, or has this data directory.
    pub(in crate::cli) async fn read(
        process: &Process,
        connectors: &[&ConnectorConfig],
        subscriptions: &[SubscriptionConfig],
    ) -> Self {
        let (mut servers, mut security) = Default::default();
        process.direct(&mut servers, &mut security);
        let client = connectors.first().map(|it| (&it.bootstrap_servers, &it.security));
        let client = client.or(subscriptions.first().map(|it| (&it.bootstrap_servers, &it.security)));
        let (servers, security) = client.unwrap_or((&servers, &security));
        let overview = condition::overview(process, servers, security).await;
        let mut report = Self { overview, problems: Vec::new(), awaits_restore: false };
        let meta = crate::config::read_text(&process.data_directory.join("meta.properties")).unwrap_or_default();
        let broker = report.overview.as_ref().and_then(|it| it.broker.as_ref());
        // An idle sidecar has neither a broker nor parts.
        let mut listed = report.overview.iter().flat_map(|it| &it.problems);
        let is_idle = listed.any(|problem| problem.code == codes::SIDECAR_IDLE.name);
        let is_own = is_idle
            || broker.is_some_and(|broker| meta.contains(&broker.cluster_id))
            || connectors.iter().any(|it| report.connector(it).is_some())
            || subscriptions.iter().any(|it| report.subscription(it).is_some());
        // A user who may not describe the cluster sees none of its parts.
        let is_hidden = report.overview.as_ref().is_none_or(|it| it.broker.is_none() && report.is_of_broker());
        if !is_own {
            report.overview = None;
        }
        report.problems = report
            .overview
            .as_ref()
            .map_or_else(|| stored_losses(&process.data_directory), |console| console.problems.clone());
        let empty = if is_own { None } else { empty::reason(&process.data_directory).map(of_empty_directory) };
        let verdict = if is_hidden && !is_idle { public_verdict(process).await } else { None };
        report.awaits_restore = empty.is_some() && verdict.is_some();
        // The empty directory explains the verdict.
        report.problems.extend(empty.or(verdict));
        report
    }

    /// Whether the process has responded.
    pub(in crate::cli) fn is_complete(&self) -> bool {
        self.overview.is_some()
    }

    /// Whether the process has responded, and runs only a broker.
    pub(in crate::cli) fn is_of_broker(&self) -> bool {
        self.overview.as_ref().is_some_and(|it| it.connectors.is_empty() && it.subscriptions.is_empty())
    }

    /// The state and the problems of a connector that the process runs.
    pub(in crate::cli) fn connector(&self, config: &ConnectorConfig) -> Option<(&str, Vec<Problem>)> {
        let found = self.overview.as_ref()?.connectors.iter().find(|it| it.is(config))?;
        Some((&found.state, self.of(&Subject::named("connector", &found.name))))
    }

    /// Whether the process exports spans, and this connector's recent events have had no trace context.
    pub(in crate::cli) fn lacks_trace_context(&self, config: &ConnectorConfig) -> bool {
        self.overview.iter().flat_map(|it| &it.connectors).any(|it| it.is(config) && it.lacks_trace_context)
    }

    /// The problems of a subscription that the process runs.
    pub(in crate::cli) fn subscription(&self, config: &SubscriptionConfig) -> Option<Vec<Problem>> {
        let mut running = self.overview.as_ref()?.subscriptions.iter();
        let found =
            running.find(|it| it.table == config.table.to_string() && is_database(&it.database, &config.postgres))?;
        Some(self.of(&Subject::named("subscription", &found.name)))
    }

    /// The problems that belong to none of the process's connectors and subscriptions.
    pub(in crate::cli) fn shared(mut self) -> Vec<Problem> {
        if let Some(Overview { connectors, subscriptions, .. }) = &self.overview {
            let connectors = connectors.iter().map(|it| Subject::named("connector", &it.name));
            for part in connectors.chain(subscriptions.iter().map(|it| Subject::named("subscription", &it.name))) {
                self.problems.retain(|problem| problem.subject != part);
            }
        }
        self.problems
    }

    fn of(&self, subject: &Subject) -> Vec<Problem> {
        self.problems.iter().filter(|problem| problem.subject == *subject).cloned().collect()
    }
}

/// Stands in for a list that cannot be read, so that it is not taken for an empty one.
async fn public_verdict(process: &Process) -> Option<Problem> {
    let address = process.console.as_ref().or(process.probes.as_ref())?;
    let is_critical = match http_exchange::send(address, "/problemz", None, Duration::from_secs(2)).await.ok()?.status {
        200 => false,
        503 => true,
        _ => return None,
    };
    let verdict = if is_critical { "is starting or has a critical problem" } else { "has no critical problem" };
    let hidden = codes::PROBLEMS_HIDDEN.of(&Subject::only("process"), format!("the process at {address} {verdict}"));
    Some(hidden.critical_if(is_critical))
}

/// The losses in a data directory, if this machine has it.
pub(in crate::cli) fn stored_losses(directory: &Path) -> Vec<Problem> {
    match losses::read(directory) {
        Ok(losses) => losses.iter().map(|loss| of_loss(loss, now_ms())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            vec![codes::STATE_UNKNOWN.of(&Subject::only("broker"), format!("{}: {error}", directory.display()))]
        }
    }
}

/// Everything that `pillion status` reports. `look` is `None` if the cluster does not respond.
pub(super) async fn all(configured: &Configured, look: Option<&Look>, probing: Probing) -> Vec<Problem> {
    let mut problems = match look.and_then(|look| look.console.as_ref()) {
        Some(console) => console.problems.clone(),
        None => {
            let connectors = Vec::from_iter(configured.connectors.iter().map(|(_, config)| config));
            let report = Report::read(&configured.process, &connectors, &configured.subscriptions).await;
            match (look, report.is_complete()) {
                (None, true) => return report.problems,
                (None, false) if report.awaits_restore => return report.problems,
                // That process has another cluster.
                (Some(_), true) => Vec::new(),
                (_, false) => report.problems,
            }
        }
    };
    problems.extend(condition::problems(configured, look, probing).await);
    for topic in look.iter().flat_map(|look| &look.topics) {
        problems.extend(
            topic.problem.as_ref().map(|it| codes::STATE_UNKNOWN.of(&Subject::named("topic", &topic.name), it)),
        );
    }
    for connector in look.iter().flat_map(|look| &look.connectors) {
        let subject = Subject::named("connector", &connector.name);
        let known = look.and_then(|look| look.in_console(&connector.name, &connector.config));
        let is_outage_listed = known.is_some_and(|it| it.state == "waiting_for_postgres")
            && problems.iter().any(|it| it.subject == subject && it.code == codes::CONNECTOR_STALLED.name);
        if connector.health.is_err() && is_outage_listed {
            continue;
        }
        let error = connector.health.as_ref().map_or_else(Some, |health| health.cluster.as_ref().err());
        problems.extend(error.map(|it| codes::STATE_UNKNOWN.of(&subject, it)));
    }
    problems.sort_by_key(|problem| problem.severity);
    problems
}

pub(super) fn write(out: &mut impl Write, problems: &[Problem]) -> io::Result<()> {
    if !problems.is_empty() {
        writeln!(out, "\n{}", counted(problems.len(), "problem"))?;
    }
    for problem in problems {
        // An error may end with a list of causes. Other line breaks stay escaped.
        let text = commands::with_files(&format!("{problem} [{}]", problem.code));
        writeln!(
            out,
            "{:9} {}",
            problem.severity.name(),
            Vec::from_iter(text.split("\n  - ").map(escaped)).join("\n  - ")
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_consoles_problem_is_printed_without_control_characters() {
        let problem = json!({ "code": "new", "severity": "warning", "subject": { "kind": "k" }, "summary": "s", "detail": "d\u{1b}[2J", "fix": "F." });
        let mut out = Vec::new();
        write(&mut out, &[serde_json::from_value(problem).unwrap()]).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(text.starts_with("\n1 problem\nwarning   k: s: d") && text.ends_with(". F. [new]\n"), "{text}");
        assert!(!text.contains('\u{1b}'), "{text}");
    }
}
