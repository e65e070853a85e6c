//! `pillion bench`: a first impression of a cluster's speed, measured as a client sees it.
//!
//! It is no replacement for the benchmarks in `bench/`, which measure what a broker costs: here the client's own work is
//! part of every figure. Topics are made for a measurement and deleted behind it.

mod fetch;
mod figures;
mod outbox;
mod produce;
mod round_trip;
mod topic;

use anyhow::Result;
use clap::{Args, Subcommand};
use pillion_client::ProducerConfig;

use super::client::ClientFlags;
use super::process::{self, Kind};
use super::produce::{AcksFlag, Codec};

/// Measure throughput and latency on pillion or any Kafka cluster
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion bench produce --records 1000000 --size 1024
  pillion bench fetch -b kafka-1:9092
  pillion bench round-trip --records 1000
  pillion bench outbox --connector orders   needs a running connector
  pillion bench produce --acks 1 -z zstd --json

The results include the client's own work. It shares the CPUs with a broker on the same machine.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Produce(Produce),
    Fetch(Fetch),
    RoundTrip(RoundTrip),
    Outbox(outbox::Outbox),
}

/// What every measurement takes.
#[derive(Debug, Clone, Args)]
struct Load {
    /// Size of each record's value
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    size: u32,
    /// Number of partitions of the temporary topic
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..=1_000))]
    partitions: i32,
    /// Print JSON
    #[arg(short = 'J', long)]
    json: bool,
}

/// Measure produce throughput
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion bench produce --records 1000000 --size 1024
  pillion bench produce --acks 1 -z zstd --partitions 6 --json")]
struct Produce {
    /// Number of records
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..))]
    records: u64,
    /// Required acknowledgement
    #[arg(long, value_enum, default_value = "all")]
    acks: AcksFlag,
    /// Compression codec; values are random letters, which compress a little
    #[arg(short = 'z', long, value_enum, default_value = "none")]
    compression: Codec,
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    cluster: ClientFlags,
}

/// Measure fetch throughput
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion bench fetch
  pillion bench fetch -b kafka-1:9092 --records 1000000 --json")]
struct Fetch {
    /// Number of records
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..))]
    records: u64,
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    cluster: ClientFlags,
}

/// Measure the latency from producer to consumer, one record at a time
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion bench round-trip --records 1000
  pillion bench round-trip --acks 1 --size 100 --json")]
struct RoundTrip {
    /// Number of records
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 500, value_parser = clap::value_parser!(u64).range(1..))]
    records: u64,
    /// Required acknowledgement
    #[arg(long, value_enum, default_value = "all")]
    acks: AcksFlag,
    #[command(flatten)]
    load: Load,
    #[command(flatten)]
    cluster: ClientFlags,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        match self.command {
            Command::Produce(arguments) => process::run(Kind::Tool, arguments.measure()),
            Command::Fetch(arguments) => process::run(Kind::Tool, arguments.measure()),
            Command::RoundTrip(arguments) => process::run(Kind::Tool, arguments.measure()),
            Command::Outbox(arguments) => arguments.execute(),
        }
    }
}

impl Produce {
    async fn measure(self) -> Result<()> {
        let config = ProducerConfig {
            acks: self.acks.into(),
            compression: self.compression.into(),
            ..ProducerConfig::default()
        };
        let figures = topic::with(&self.cluster, self.load.partitions, async |client, topic| {
            produce::measure(client, topic, self.records, self.load.size, config).await
        });
        figures.await?.write(self.load.json)
    }
}

impl Fetch {
    async fn measure(self) -> Result<()> {
        let figures = topic::with(&self.cluster, self.load.partitions, async |client, topic| {
            produce::measure(client, topic, self.records, self.load.size, ProducerConfig::default()).await?;
            fetch::measure(client, topic, self.records, self.load.size).await
        });
        figures.await?.write(self.load.json)
    }
}

impl RoundTrip {
    async fn measure(self) -> Result<()> {
        let config = ProducerConfig { acks: self.acks.into(), ..ProducerConfig::default() };
        let figures = topic::with(&self.cluster, self.load.partitions, async |client, topic| {
            round_trip::measure(client, topic, self.records, self.load.size, config).await
        });
        figures.await?.write(self.load.json)
    }
}
