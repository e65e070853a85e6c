//! `pillion topic records delete`: gives up the oldest records of a topic.

use anyhow::Result;
use clap::Args;
use serde_json::json;

use super::ClientFlags;
use crate::cli::report::Report;

/// Delete the records of a topic before an offset
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion topic records delete orders --partition 0 --before 1200
  pillion topic records delete orders --before end --json")]
pub(super) struct DeleteRecords {
    /// Topic name
    topic: String,
    /// Partition [default: all partitions]
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// The first offset to keep; `end` deletes every record that consumers can see
    #[arg(long, value_name = "OFFSET", value_parser = before)]
    before: i64,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl DeleteRecords {
    pub(super) async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let admin = client.admin();
        let partitions = match self.partition {
            Some(partition) => vec![partition],
            None => {
                let described = admin.describe_topics(std::slice::from_ref(&self.topic)).await?;
                described.iter().flat_map(|topic| &topic.partitions).map(|one| one.partition).collect()
            }
        };
        let offsets = partitions.into_iter().map(|partition| (partition, self.before)).collect();
        let outcomes = admin.delete_records(&self.topic, offsets, self.cluster.timeout()).await?;
        let mut report = Report::new(self.json);
        for outcome in outcomes {
            let mut document = json!({ "topic": self.topic, "partition": outcome.partition });
            match outcome.result {
                Ok(start) => {
                    document["logStartOffset"] = start.into();
                    report.done(&format!("{}-{} starts at offset {start}", self.topic, outcome.partition), document)?;
                }
                Err(error) => report.failed(document, error.to_string()),
            }
        }
        report.finish()
    }
}

fn before(text: &str) -> Result<i64, String> {
    match text {
        // DeleteRecords' number for the high watermark.
        "end" => Ok(-1),
        _ => text.parse().ok().filter(|offset| *offset >= 0).ok_or_else(|| "expected an offset or `end`".to_owned()),
    }
}
