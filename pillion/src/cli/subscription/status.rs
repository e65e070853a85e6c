//! `pillion subscription status`, and the same checks for doctor.

use std::io::Write;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use pillion_cdc::admin::doctor::Verdict;
use pillion_cdc::subscription::{
    EventTypes, Offsets, PartitionLag, Queue, SubscriptionConfig, SubscriptionError, UndoneEvents, WORKER_VERSION,
    Workers, backlog_in_topics, event_types, offsets, oldest_worker_version, partition_lags, queue,
};
use serde_json::{Value, json};

use super::CommonFlags;
use super::event_types::{advice, write as write_types};
use crate::cli::cluster_access::{AccessFlags, with_access};
use crate::cli::duration;
use crate::cli::status::condition;
use crate::cli::text::{Table, counted, or_dash, row, write_columns, write_json};
use crate::config::Process;

/// The age from which an event suggests that no worker runs.
const STALE_MS: u64 = 60_000;

/// Show the waiting events, the event types, the lag and the problems of subscriptions
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion subscription status
  pillion subscription status billing --json

It reads the database and the cluster, so pillion need not run. The exit code is 1 if a
subscription cannot deliver.")]
pub(super) struct Status {
    /// Subscription name [default: all that are configured]
    name: Option<String>,
    #[command(flatten)]
    access: AccessFlags,
    #[command(flatten)]
    common: CommonFlags,
}

/// A subscription as its database and its cluster show it.
pub(crate) struct Inspection {
    config: SubscriptionConfig,
    queue: Result<Queue, SubscriptionError>,
    /// There are none if the database cannot be used.
    types: EventTypes,
    /// The oldest version among the running workers, if one has noted its version.
    worker_version: Option<u32>,
    /// `None` if the database cannot be used.
    offsets: Option<Result<(Offsets, Vec<PartitionLag>), SubscriptionError>>,
    /// The failure that its process has reported.
    failure: Option<String>,
}

impl Status {
    pub(super) async fn execute(self) -> Result<()> {
        let process = self.common.configuration.process();
        let all = with_access(self.common.layers(self.name.as_deref()), &self.access, &process)?;
        ensure!(!all.is_empty(), "no subscription is configured; pass --config FILE, or a name and --postgres URL");
        let (mut documents, mut failed) = (Vec::new(), 0);
        for config in all {
            let inspection = Inspection::of(config, &process).await;
            let findings = inspection.findings();
            failed += usize::from(findings.iter().any(|(_, verdict, _)| *verdict == Verdict::Failed));
            if !self.common.json {
                let mut stdout = std::io::stdout().lock();
                writeln!(
                    stdout,
                    "{}subscription {}",
                    if documents.is_empty() { "" } else { "\n" },
                    inspection.config.name
                )?;
                let rows = findings.iter().map(|(check, verdict, text)| row([&verdict.to_string(), check, text]));
                write_columns(&mut stdout, &rows.collect::<Vec<_>>())?;
                write_types(&mut stdout, &inspection.types.all)?;
                inspection.queue.iter().try_for_each(|queue| write_postponed(&mut stdout, queue))?;
            }
            documents.push(inspection.document());
        }
        if self.common.json {
            write_json(&mut std::io::stdout().lock(), &Value::from(documents))?;
        }
        ensure!(failed == 0, "{} cannot deliver", counted(failed, "subscription"));
        Ok(())
    }
}

impl Inspection {
    pub(crate) async fn of(config: SubscriptionConfig, process: &Process) -> Self {
        let read = async {
            let (queue, types) = (queue(&config, 20).await?, event_types(&config).await?);
            Ok((queue, types, oldest_worker_version(&config).await?))
        };
        let (queue, types, worker_version) = match read.await {
            Ok((queue, types, worker_version)) => (Ok(queue), types, worker_version),
            Err(error) => (Err(error), EventTypes::default(), None),
        };
        let read_offsets = async || {
            let offsets = offsets(&config).await?;
            let lags = partition_lags(&config, &offsets.partitions).await?;
            Ok((offsets, lags))
        };
        let offsets = if queue.is_ok() { Some(Box::pin(read_offsets()).await) } else { None };
        let failure = condition::of_subscription(&config, process).await;
        Self { config, queue, types, worker_version, offsets, failure }
    }

    /// Each with its check's name.
    pub(crate) fn findings(&self) -> Vec<(&'static str, Verdict, String)> {
        let mut findings = self.observed();
        // These checks repeat those of a start, so they have found the process's failure.
        let is_explained = findings.iter().any(|it| matches!(it, ("table" | "offsets", Verdict::Failed, _)));
        if !is_explained && let Some(cause) = &self.failure {
            findings.retain(|(check, ..)| *check != "delivery");
            findings.push(("delivery", Verdict::Failed, cause.clone()));
        }
        findings
    }

    fn observed(&self) -> Vec<(&'static str, Verdict, String)> {
        let SubscriptionConfig { name, table, .. } = &self.config;
        let failed = |check, error: &SubscriptionError| (check, Verdict::Failed, error.to_string());
        let queue = match &self.queue {
            Ok(queue) => queue,
            Err(error) => return vec![failed("table", error)],
        };
        let pending = format!("{table} has {}", counted(queue.pending, "pending event"));
        let age = queue.oldest.as_ref().map(|event| duration::text(Duration::from_millis(event.sent_age_ms)));
        let pending = age.map_or(pending.clone(), |age| format!("{pending}, of which the oldest was sent {age} ago"));
        let mut findings = vec![match &queue.filling {
            Some(filling) => (
                "table",
                Verdict::Warning,
                format!("{pending}, so delivery waits for the handlers (max.pending); {filling}"),
            ),
            None => ("table", Verdict::Passed, pending),
        }];
        findings.extend(of_handlers(queue, name));
        findings.extend(self.of_outcomes(queue).into_iter().map(|text| ("handlers", Verdict::Passed, text)));
        findings.extend(of_undone_events(queue));
        findings.extend(self.of_workers(queue));
        let type_advice = self.types.all.iter().filter_map(|event_type| advice(name, event_type));
        findings.extend(type_advice.map(|text| ("types", Verdict::Warning, text)));
        match &self.offsets {
            Some(Ok((Offsets { partitions, missing_topics, problems, is_running }, lags))) => {
                if !is_running {
                    findings.push((
                        "delivery",
                        Verdict::Warning,
                        "no process has run it in the last minute; if one has stopped, its log has the cause"
                            .to_owned(),
                    ));
                }
                if partitions.is_empty() && missing_topics.is_empty() {
                    // Once events have been published, the problem `topics-unmatched` reports this.
                    findings.push(("topics", Verdict::Passed, "no topic matches yet".to_owned()));
                }
                let missing = |topic| ("topics", Verdict::Warning, format!("{topic} does not exist"));
                findings.extend(missing_topics.iter().map(missing));
                findings.extend(problems.iter().map(|problem| ("offsets", Verdict::Failed, problem.clone())));
                if problems.is_empty() {
                    let (in_topics, partitions) = (self.in_topics(lags), counted(partitions.len(), "partition"));
                    let text = format!("the backlog in the topics is {in_topics}, in {partitions}");
                    findings.push(("offsets", Verdict::Passed, text));
                }
            }
            Some(Err(error)) => findings.push(failed("broker", error)),
            None => {}
        }
        findings
    }

    fn in_topics(&self, lags: &[PartitionLag]) -> u64 {
        backlog_in_topics(lags.iter().map(|partition| partition.lag).sum(), &self.types)
    }

    /// A new service has no worker yet, which is a warning only once events wait for it.
    fn of_workers(&self, queue: &Queue) -> Option<(&'static str, Verdict, String)> {
        let Some(text) = self.types.workers.warning() else { return self.worker_version.map(of_worker_version) };
        let is_missed = match self.types.workers {
            Workers::Stopped => true,
            Workers::NeverStarted => queue.pending > 0,
            Workers::Running | Workers::Unknown => false,
        };
        Some(("workers", if is_missed { Verdict::Warning } else { Verdict::Passed }, text.to_owned()))
    }

    /// The delays and discards that handlers have asked for. They are no faults.
    fn of_outcomes(&self, queue: &Queue) -> Vec<String> {
        let mut texts = Vec::new();
        if queue.postponed > 0 {
            texts.push(format!("handlers have postponed {}", counted(queue.postponed, "event")));
        }
        texts.extend(self.types.all.iter().filter_map(|event_type| {
            let time = duration::text(Duration::from_millis(event_type.paused_for_ms?));
            Some(format!("the type {:?} is paused for another {time}", event_type.name))
        }));
        if queue.discarded > 0 {
            let (events, name) = (counted(queue.discarded, "discarded event"), &self.config.name);
            texts.push(format!("`pillion subscription discarded {name}` lists {events}"));
        }
        texts
    }

    fn document(&self) -> Value {
        let offsets = self.offsets.as_ref().and_then(|offsets| offsets.as_ref().ok());
        let problems = self.findings().into_iter().filter(|(_, verdict, _)| *verdict == Verdict::Failed);
        json!({
            "subscription": self.config.name,
            "table": self.config.table.to_string(),
            "queue": self.queue.as_ref().ok(),
            "types": self.types.all,
            "discarded": self.queue.as_ref().ok().map(|queue| queue.discarded),
            "inTopics": offsets.map(|(_, lags)| self.in_topics(lags)),
            "workers": self.queue.is_ok().then_some(self.types.workers),
            "oldestWorkerVersion": self.worker_version,
            "partitions": offsets.map(|(_, lags)| lags),
            "missingTopics": offsets.map(|(offsets, _)| &offsets.missing_topics),
            "problems": problems.map(|(_, _, message)| message).collect::<Vec<_>>(),
        })
    }
}

fn write_postponed(out: &mut impl Write, queue: &Queue) -> std::io::Result<()> {
    if queue.postponed_events.is_empty() {
        return Ok(());
    }
    let mut table = Table::new([">POSTPONED SEQ", "TOPIC", "KEY", "TYPE", ">AGE", ">DUE IN", ">BACKLOG"]);
    for event in &queue.postponed_events {
        let [key, event_type] = [event.key.as_ref(), event.event_type.as_ref()].map(or_dash);
        let times = [Duration::from_millis(event.sent_age_ms), event.postponement().unwrap_or_default()];
        let [age, due_in] = times.map(duration::text);
        table.push([
            event.seq.to_string(),
            event.topic.clone(),
            key,
            event_type,
            age,
            due_in,
            event.backlog.to_string(),
        ]);
    }
    writeln!(out)?;
    table.write(out)
}

fn of_undone_events(queue: &Queue) -> impl Iterator<Item = (&'static str, Verdict, String)> {
    let kinds = [(&queue.held, "held after a restore"), (&queue.handled_undone, "handled, but lost by the sender")];
    kinds.into_iter().filter_map(|(events, state)| {
        let UndoneEvents { count, table, .. } = events.as_ref()?;
        let text =
            format!("{table} lists {} ({state}); `pillion status` names the next step", counted(*count, "event"));
        Some(("undone", Verdict::Warning, text))
    })
}

fn of_handlers(queue: &Queue, name: &str) -> Vec<(&'static str, Verdict, String)> {
    let waiting = queue.longest_waiting();
    let is_stale = waiting.is_some_and(|event| event.waiting_time() >= Duration::from_millis(STALE_MS));
    let mut findings = vec![match queue.blocker() {
        Some(event) if queue.failing > 0 => {
            ("handlers", Verdict::Warning, format!("{event}; see `pillion subscription failing {name}`"))
        }
        Some(event) if is_stale && queue.holder.is_some() => ("handlers", Verdict::Warning, event),
        Some(event) if is_stale => ("handlers", Verdict::Warning, format!("{event}; check that a worker runs")),
        _ => ("handlers", Verdict::Passed, "no event is failing".to_owned()),
    }];
    if is_stale
        && let Some(holder) = &queue.holder
        && (holder.held_ms.is_none_or(|held_ms| held_ms >= STALE_MS) || holder.seq == waiting.map(|event| event.seq))
    {
        findings.push(("handlers", Verdict::Warning, holder.to_string()));
    }
    findings
}

fn of_worker_version(oldest_version: u32) -> (&'static str, Verdict, String) {
    if oldest_version >= WORKER_VERSION {
        return ("workers", Verdict::Passed, "no running worker is older than the current one".into());
    }
    let worker = format!("a running worker has version {oldest_version}");
    let fix = "Unless you wrote it yourself, replace its file; see `pillion generate worker --help`";
    ("workers", Verdict::Warning, format!("{worker}, so it is older than the current version {WORKER_VERSION}. {fix}"))
}
