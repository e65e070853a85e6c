//! `pillion topic describe`: partitions with their offsets, and the settings made for a topic.

use std::io::Write;

use anyhow::Result;
use clap::Args;
use pillion_client::{Admin, ConfigResource, ConfigSource, Offset};
use serde_json::json;

use super::ClientFlags;
use crate::cli::text::{Table, escaped, or_dash, write_json};

/// Show the partitions, offsets and settings of topics
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion topic describe orders
  pillion topic describe orders payments --json

The difference of the offsets is not a number of records: transaction markers, aborted records
and compacted records have offsets too.")]
pub(super) struct Describe {
    /// Topic names
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Describe {
    pub(super) async fn execute(self) -> Result<()> {
        let client = self.cluster.connect().await?;
        let admin = client.admin();
        let descriptions = admin.describe_topics(&self.topics).await?;
        let mut stdout = std::io::stdout().lock();
        let mut documents = Vec::new();
        for topic in &descriptions {
            let starts = admin.list_offsets_seen(&topic.name, Offset::Earliest).await?;
            let ends = admin.list_offsets_seen(&topic.name, Offset::Latest).await?;
            let offset = |listed: &[pillion_client::ListedOffset], partition| {
                listed.iter().find(|one| one.partition == partition).and_then(|one| one.offset)
            };
            let partitions: Vec<Partition> = topic
                .partitions
                .iter()
                .map(|one| Partition {
                    number: one.partition,
                    leader: one.leader,
                    replicas: one.replicas.clone(),
                    in_sync: one.in_sync_replicas.clone(),
                    start: offset(&starts, one.partition),
                    end: offset(&ends, one.partition),
                })
                .collect();
            let settings = topic_settings(&admin, &topic.name).await?;
            if self.json {
                documents.push(json!({
                    "name": topic.name,
                    "id": topic.topic_id.to_string(),
                    "partitions": partitions.iter().map(Partition::document).collect::<Vec<_>>(),
                    "configs": serde_json::Map::from_iter(settings.into_iter().map(|(key, value)| (key, value.into()))),
                }));
            } else {
                write_description(&mut stdout, &topic.name, &topic.topic_id.to_string(), &partitions, &settings)?;
            }
        }
        if self.json {
            write_json(&mut stdout, &serde_json::Value::from(documents))?;
        }
        Ok(())
    }
}

/// One partition with its offsets.
struct Partition {
    number: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    in_sync: Vec<i32>,
    start: Option<i64>,
    end: Option<i64>,
}

impl Partition {
    fn document(&self) -> serde_json::Value {
        json!({
            "partition": self.number,
            "leader": self.leader,
            "replicas": self.replicas,
            "inSyncReplicas": self.in_sync,
            "logStartOffset": self.start,
            "endOffset": self.end,
        })
    }

    fn row(&self) -> [String; 6] {
        let list = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        [
            self.number.to_string(),
            or_dash(self.leader),
            list(&self.replicas),
            list(&self.in_sync),
            or_dash(self.start),
            or_dash(self.end),
        ]
    }
}

fn write_description(
    out: &mut impl Write,
    name: &str,
    id: &str,
    partitions: &[Partition],
    settings: &[(String, String)],
) -> Result<()> {
    writeln!(out, "topic {}  id {id}", escaped(name))?;
    for (key, value) in settings {
        writeln!(out, "  {}={}", escaped(key), escaped(value))?;
    }
    let mut table = Table::new([">PARTITION", ">LEADER", "REPLICAS", "IN SYNC", ">START OFFSET", ">END OFFSET"]);
    partitions.iter().for_each(|partition| table.push(partition.row()));
    table.write(out)?;
    Ok(())
}

/// Settings made for this topic; those the broker gives every topic are left out.
async fn topic_settings(admin: &Admin, topic: &str) -> Result<Vec<(String, String)>> {
    let described = admin.describe_configs(vec![ConfigResource::Topic(topic.to_owned())]).await?;
    let mut settings = Vec::new();
    for resource in described {
        let own = resource.result?.into_iter().filter(|entry| entry.source == ConfigSource::Topic);
        settings.extend(own.map(|entry| (entry.name, entry.value.unwrap_or_else(|| "(secret)".to_owned()))));
    }
    Ok(settings)
}
