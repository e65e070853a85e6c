//! From an INSERT in the outbox to the record at a consumer.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use pillion_cdc::admin::probe::Probe;
use pillion_client::{Assignment, Client, ConsumerConfig, IsolationLevel, NewTopic, Offset};

use super::figures::Figures;
use crate::cli::cluster::Cluster;
use crate::cli::connectors::{Chosen, ConnectorsFlags};
use crate::cli::process::{self, Kind};

/// How long a row may be on its way.
const PATIENCE: Duration = Duration::from_secs(30);

/// Measure the latency from an outbox INSERT to a consumer, one row at a time
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion bench outbox --connector orders
  pillion bench outbox --connector orders --json

A connector must be running for this outbox, with the default columns and routing. The rows have
the aggregate type pillion-bench and are deleted afterwards; their topic remains. The latency is
measured from before the INSERT until a read_committed consumer has the record.")]
pub(super) struct Outbox {
    /// Number of rows
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    records: u64,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
    #[command(flatten)]
    connectors: ConnectorsFlags,
}

impl Outbox {
    pub(super) fn execute(self) -> Result<()> {
        let one = self.connectors.one_outbox()?;
        process::run(Kind::Tool, async {
            let client = Cluster::of_connector(&one.config).connect().await?;
            let measured = measure(&client, &one, self.records).await;
            client.shutdown().await;
            measured?.write(self.json)
        })
    }
}

async fn measure(client: &Client, one: &Chosen, records: u64) -> Result<Figures> {
    let config = &one.config;
    let table = config.tables.first().context("the connector has no outbox table")?;
    let probe = Probe::connect(&config.postgres, table).await?;
    let topic = format!("outbox.event.{}", Probe::AGGREGATE_TYPE);
    let admin = client.admin();
    admin.create_topics(vec![NewTopic::new(&topic)], PATIENCE).await?;
    let measured = trips(client, &probe, &topic, records).await;
    probe.remove().await.context("cannot delete the benchmark's rows from the outbox")?;
    measured
}

async fn trips(client: &Client, probe: &Probe, topic: &str, records: u64) -> Result<Figures> {
    let committed = ConsumerConfig { isolation_level: IsolationLevel::ReadCommitted, ..ConsumerConfig::default() };
    let mut consumer = client.consumer(committed);
    let ends = client.admin().list_offsets(topic, Offset::Latest).await?;
    let assignment = |end: &pillion_client::ListedOffset| {
        let start = Offset::At(end.offset.unwrap_or(0));
        Assignment { topic: topic.to_owned(), partition: end.partition, start }
    };
    consumer.assign(ends.iter().map(assignment).collect()).await?;
    let (mut latencies, mut started, mut bytes) = (Vec::new(), Instant::now(), 0);
    // The first one finds connections to be made, and counts for nothing.
    for number in 0..=records {
        let sent = Instant::now();
        let id = probe.insert().await.context("cannot insert into the outbox")?;
        let size = arrival(&mut consumer, id.as_bytes()).await?;
        if number == 0 {
            started = Instant::now();
            continue;
        }
        latencies.push(sent.elapsed());
        bytes += size;
    }
    Ok(Figures { what: "outbox", records, bytes, elapsed: started.elapsed(), latencies })
}

/// Waits for the event of an id; its value's length.
async fn arrival(consumer: &mut pillion_client::Consumer, id: &[u8]) -> Result<u64> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        for record in consumer.poll(deadline.saturating_duration_since(Instant::now())).await? {
            let is_it = |header: &pillion_client::Header| &*header.key == "id" && header.value.as_deref() == Some(id);
            if record.headers.iter().any(is_it) {
                return Ok(record.value.map_or(0, |value| value.len() as u64));
            }
        }
        if Instant::now() >= deadline {
            bail!(
                "a row did not arrive within {} s; check with `pillion outbox status` that the connector is running",
                PATIENCE.as_secs()
            );
        }
    }
}
