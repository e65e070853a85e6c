//! `pillion topic`: create, list, describe, alter and delete topics of pillion's broker or of any Kafka cluster.

mod alter;
mod delete_records;
mod describe;

use std::io::Write;

use anyhow::Result;
use clap::{Args, Subcommand};
use pillion_client::{ErrorCode, NewTopic, TopicOutcome};
use serde_json::json;

use super::client::{ClientFlags, FileFlag};
use super::cluster::ClusterFlags;
use super::process::{self, Kind};
use super::report::Report;
use super::text::{Table, is_hidden_topic, write_json};

/// Create, list, describe, alter and delete topics
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion topic create orders --partitions 3 --config cleanup.policy=compact
  pillion topic list
  pillion topic describe outbox.event.order
  pillion topic alter orders --set retention.ms=86400000 --unset segment.bytes --partitions 6
  pillion topic records delete orders --partition 0 --before 1200
  pillion topic delete orders -b kafka-1:9092")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(alias = "add")]
    Create(Create),
    #[command(alias = "ls")]
    List(List),
    #[command(aliases = ["show", "info"])]
    Describe(describe::Describe),
    #[command(alias = "alter-config")]
    Alter(alter::Alter),
    /// Delete a topic's oldest records
    #[command(subcommand, after_help = "Examples:\n  pillion topic records delete orders --partition 0 --before 1200")]
    Records(Records),
    #[command(alias = "rm")]
    Delete(Delete),
}

#[derive(Debug, Subcommand)]
enum Records {
    Delete(delete_records::DeleteRecords),
}

/// Create topics
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion topic create orders --partitions 3
  pillion topic create orders payments --if-not-exists
  pillion topic create prices --config cleanup.policy=compact --config retention.ms=-1 --json")]
struct Create {
    /// Topic names
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions [default: the broker's num.partitions]
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas of each partition [default: the broker's default.replication.factor]
    #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic setting, or the broker's configuration file; can be repeated
    #[arg(short, long = "config", value_name = "KEY=VALUE|FILE", value_parser = setting_or_file)]
    configs: Vec<String>,
    /// Ignore topics that already exist
    #[arg(long)]
    if_not_exists: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// List topics
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion topic list
  pillion topic list --internal --json
  pillion topic list -b kafka-1:9092 --command-config client.properties")]
struct List {
    /// Include internal topics, whose names start with two underscores
    #[arg(short, long, alias = "all")]
    internal: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

/// Delete topics with all their records
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion topic delete orders
  pillion topic delete orders payments --if-exists --json")]
struct Delete {
    /// Topic names
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Ignore topics that do not exist
    #[arg(long)]
    if_exists: bool,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, async {
            match self.command {
                Command::Create(create) => create.execute().await,
                Command::List(list) => list.execute().await,
                Command::Describe(describe) => describe.execute().await,
                Command::Alter(alter) => alter.execute().await,
                Command::Records(Records::Delete(delete)) => delete.execute().await,
                Command::Delete(delete) => delete.execute().await,
            }
        })
    }
}

impl Create {
    async fn execute(self) -> Result<()> {
        let configuration_files = self.configs.iter().filter(|it| assignment(it).is_err()).map(Into::into).collect();
        let cluster = ClientFlags { file: FileFlag { configuration_files }, cluster: self.cluster };
        let client = cluster.connect().await?;
        let configs = Vec::from_iter(self.configs.iter().filter_map(|it| assignment(it).ok()));
        explain_durations(&configs);
        let topics = self.topics.iter().map(|name| NewTopic {
            name: name.clone(),
            partitions: self.partitions.unwrap_or(-1),
            replication_factor: self.replication_factor.unwrap_or(-1),
            configs: configs.clone(),
        });
        let outcomes = client.admin().create_topics(topics.collect(), cluster.timeout()).await?;
        let passed_over = self.if_not_exists.then_some(ErrorCode::TopicAlreadyExists);
        report("created", &outcomes, passed_over, self.json)
    }
}

impl Delete {
    async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let outcomes = client.admin().delete_topics(self.topics, self.cluster.timeout()).await?;
        let passed_over = self.if_exists.then_some(ErrorCode::UnknownTopicOrPartition);
        report("deleted", &outcomes, passed_over, self.json)
    }
}

/// Tells what was done, and fails with what was not.
fn report(done: &str, outcomes: &[TopicOutcome], passed_over: Option<ErrorCode>, is_json: bool) -> Result<()> {
    let mut report = Report::new(is_json);
    for TopicOutcome { name, result } in outcomes {
        match result {
            Ok(()) => report.done(&format!("{done} {name}"), json!({ "topic": name, "done": done }))?,
            Err(error) if passed_over.is_some() && error.error_code() == passed_over => {}
            Err(error) => report.failed(json!({ "topic": name }), error.to_string()),
        }
    }
    report.finish()
}

impl List {
    async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let mut topics = client.admin().list_topics().await?;
        super::cluster::note_restriction(&client, "topics").await;
        topics.retain(|topic| self.internal || !topic.is_internal);
        topics.sort_by(|left, right| left.name.cmp(&right.name));
        let mut stdout = std::io::stdout().lock();
        if self.json {
            let list = topics.iter().map(|topic| {
                json!({ "name": topic.name, "partitions": topic.partitions, "internal": topic.is_internal, "id": topic.topic_id.to_string() })
            });
            write_json(&mut stdout, &serde_json::Value::from_iter(list))?;
        } else {
            topics.retain(|topic| self.internal || !is_hidden_topic(&topic.name, topic.is_internal));
            let mut table = Table::new(["TOPIC", ">PARTITIONS"]);
            topics.iter().for_each(|topic| table.push([topic.name.clone(), topic.partitions.to_string()]));
            table.write(&mut stdout)?;
        }
        Ok(())
    }
}

pub(super) fn assignment(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => {
            Ok((key.to_owned(), crate::config::in_unit_of(key, value).and_then(Result::ok).unwrap_or(value.to_owned())))
        }
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// Prints the cause for each duration that could not be converted. The broker refuses such a value, but only as a bad number.
pub(super) fn explain_durations(settings: &[(String, String)]) {
    for (key, value) in settings {
        if let Some(Err(reason)) = crate::config::in_unit_of(key, value) {
            let _ = writeln!(std::io::stderr(), "note: {}: {reason}", super::text::escaped(key));
        }
    }
}

fn setting_or_file(text: &str) -> Result<String, &'static str> {
    let is_valid = assignment(text).is_ok() || std::path::Path::new(text).exists();
    if is_valid { Ok(text.to_owned()) } else { Err("expected KEY=VALUE, or a file that exists") }
}
