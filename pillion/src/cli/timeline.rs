//! `pillion timeline`: prints what happened to a key, an event or a trace. The console does the same lookup.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_console::timeline::{Consumer, Event, Lookup, Place, Timeline};

use super::cluster::{ClusterFlags, console_address};
use super::configured::Configured;
use super::consume::budget_share;
use super::duration;
use super::flags::{ConfigurationFlags, SourceFlags};
use super::process::{self, Kind};
use super::status::console::{ConsoleAccess, connector_states};
use super::text::{counted, escaped, instant, write_json};

const MEMORY_BYTES_MAX: usize = 256 << 20;

/// Show what happened to a key, an event or a trace, across all topics
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion timeline 42    also finds the keys \"42\" and {\"id\":42}
  pillion timeline 4bf92f3577b34da6a3ce929d0e0e4736 --json

It reads committed records from the newest backwards, and reports what it did not reach.
In a project's folder, it also shows senders, and scheduled, unpublished and failing events.")]
pub(super) struct Arguments {
    /// Exact key, event id or trace id; separate the columns of a table's key with commas
    #[arg(value_name = "KEY|EVENT-ID|TRACE-ID", value_parser = Lookup::parse_term, allow_negative_numbers = true)]
    term: String,
    /// Search only this topic; can be repeated
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Time for reading records
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::timeout)]
    search_time: Duration,
    /// Maximum number of records to show
    #[arg(long, value_name = "COUNT", default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    limit: u16,
    /// Show the older records after a cut result, which has named this cursor
    #[arg(long, value_name = "CURSOR")]
    resume: Option<Place>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    /// Address of pillion's web console (ui.listen), which knows whether a row's connector is paused or has failed
    /// [default: ui.listen, or 127.0.0.1:9180]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = console_address)]
    console: Option<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    configuration: ConfigurationFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        let (Configured { connectors, mut subscriptions, process: configured, .. }, cluster) =
            Configured::read(&self.cluster, &self.source, &self.configuration)?;
        let console = ConsoleAccess::new(self.console.as_deref(), &cluster.config, &configured);
        process::run(Kind::Tool, async {
            let client = cluster.connect().await?;
            // `pillion dev` has no file that could name its subscription.
            if subscriptions.is_empty()
                && let Some((_, connector)) = connectors.first()
            {
                subscriptions.extend(SubscriptionConfig::of_default_table(&connector.postgres).await);
            }
            let has_no_database = connectors.is_empty() && subscriptions.is_empty();
            let lookup = Lookup {
                term: self.term,
                topics: self.topics,
                search_time: self.search_time,
                limit: self.limit.into(),
                resume: self.resume,
                connectors: connectors.iter().cloned().map(|(name, config)| (name, Arc::new(config.into()))).collect(),
                is_monitor: true,
                subscriptions: subscriptions.into_iter().map(Arc::new).collect(),
                denied: Arc::default(),
                without_databases: has_no_database.then_some("add --config FILE or --postgres URL"),
            };
            let mut timeline = lookup.run(&client, budget_share(2).min(MEMORY_BYTES_MAX)).await?;
            if timeline.has_senders_rows()
                && let Ok(described) = client.admin().describe_cluster().await
            {
                for (name, state) in connector_states(&console, &described.cluster_id, &connectors).await {
                    timeline.set_sender_state(&name, &state);
                }
            }
            client.shutdown().await;
            let mut out = io::stdout().lock();
            match self.json {
                true => Ok(write_json(&mut out, &serde_json::to_value(timeline)?)?),
                false => Ok(write(&mut out, &timeline)?),
            }
        })
    }
}

fn write(out: &mut impl Write, timeline: &Timeline) -> io::Result<()> {
    timeline.events.iter().try_for_each(|event| write_event(out, event))?;
    writeln!(
        out,
        "Found {}. Searched {}, and {} of {} completely.",
        counted(timeline.events.len(), "event"),
        counted(timeline.scanned, "record"),
        timeline.complete_topics,
        counted(timeline.topics, "topic")
    )?;
    timeline.notes.iter().try_for_each(|note| writeln!(out, "{}", escaped(note)))?;
    if let Some(cursor) = &timeline.resume {
        writeln!(out, "To see the older matches, raise --limit, or repeat the command with --resume={cursor}")?;
    }
    if timeline.timed_out {
        writeln!(out, "To search further, raise --search-time or select a --topic.")?;
    }
    Ok(())
}

fn write_event(out: &mut impl Write, event: &Event) -> io::Result<()> {
    let joined = |parts: &[Option<String>]| parts.iter().flatten().cloned().collect::<Vec<_>>().join("  ");
    let named = |name: &str, value: &Option<String>| value.as_ref().map(|value| format!("{name} {value}"));
    let label = match event.kind {
        "record" => None,
        "outbox" if event.state.is_some() => Some("[topic not searched]".to_owned()),
        "outbox" => Some("[not found in topics]".to_owned()),
        "dead-letter" => Some(format!("[dead letter, {}]", event.state.unwrap_or("state unknown"))),
        "scheduled" if event.state == Some("rejected") => Some("[rejected by the outbox]".to_owned()),
        "scheduled" if event.state.is_some() => Some("[overdue, will be retried]".to_owned()),
        kind => Some(format!("[{kind}]")),
    };
    let position = event.partition.zip(event.offset).map(|(partition, offset)| format!(" {partition}:{offset}"));
    let source = Some(format!("{}{}", event.source, position.unwrap_or_default()));
    writeln!(out, "{}", escaped(&joined(&[event.timestamp_ms.map(instant), event.event_type.clone(), source, label])))?;
    let ids = joined(&[named("key", &event.key), named("id", &event.id), named("trace", &event.trace_id)]);
    let content = named("error:", &event.error).or(event.summary.clone());
    let consumers = event.consumers.iter().map(consumer_line);
    let sender = named("from", &event.sender).into_iter().chain(event.sender_remark.clone());
    for line in [ids].into_iter().chain(content).chain(sender).chain(consumers).filter(|line| !line.is_empty()) {
        writeln!(out, "  {}", escaped(&line))?;
    }
    writeln!(out)
}

fn consumer_line(consumer: &Consumer) -> String {
    let mut line = format!("{} {}: {}", consumer.kind.replace('-', " "), consumer.name, consumer.verdict);
    if let Some(detail) = &consumer.detail {
        line += &format!(" ({detail})");
    }
    if !consumer.remarks.is_empty() {
        line += &format!(". {}", consumer.remarks.join(" "));
    }
    line
}
