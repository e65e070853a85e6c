//! The loads: each asks one thing of a broker over the wire, and says what it took.

pub(crate) mod commits;
pub(crate) mod connections;
pub(crate) mod fetch;
pub(crate) mod fetch_stream;
pub(crate) mod group;
pub(crate) mod librdkafka;
pub(crate) mod partitions;
pub(crate) mod produce;
pub(crate) mod roundtrip;
pub(crate) mod transactions;

use anyhow::{Result, anyhow};
use clap::{Args, Parser};

use crate::figures::Figures;
use crate::process::Process;

/// One measurement of a running broker.
#[derive(Debug, Parser)]
pub(crate) enum Load {
    Produce(produce::ProduceLoad),
    Fetch(fetch::FetchLoad),
    Librdkafka(librdkafka::LibrdkafkaLoad),
    Roundtrip(roundtrip::RoundtripLoad),
    Connections(connections::ConnectionsLoad),
    Partitions(partitions::PartitionsLoad),
    Commits(commits::CommitsLoad),
    Transactions(transactions::TransactionsLoad),
    GroupStart(group::start::GroupStartLoad),
    GroupRebalance(group::rebalance::GroupRebalanceLoad),
    GroupSize(group::size::GroupSizeLoad),
}

impl Load {
    /// Parses a command line of this program, such as `fetch --topic orders`, and directs it at `target`.
    pub(crate) fn against(target: &Target, command: &str) -> Result<Self> {
        let pid = target.server_pid.map(|pid| format!("--server-pid {pid}")).unwrap_or_default();
        let line = format!("pillion-bench {command} --bootstrap {} {pid}", target.bootstrap);
        Self::try_parse_from(line.split_whitespace()).map_err(|error| anyhow!("{line}: {error}"))
    }

    /// The approximate number of bytes that a bulk load writes, or 0 for any other load.
    pub(crate) fn bulk_bytes(&self) -> u64 {
        match self {
            Self::Produce(load) if load.batch_records > 1 => (load.records + load.warmup) * load.record_size as u64,
            Self::Librdkafka(load) => load.records * load.record_size as u64,
            _ => 0,
        }
    }

    pub(crate) fn run(&self) -> Result<Figures> {
        match self {
            Self::Produce(load) => load.run(),
            Self::Fetch(load) => load.run(),
            Self::Librdkafka(load) => load.run(),
            Self::Roundtrip(load) => load.run(),
            Self::Connections(load) => load.run(),
            Self::Partitions(load) => load.run(),
            Self::Commits(load) => load.run(),
            Self::Transactions(load) => load.run(),
            Self::GroupStart(load) => load.run(),
            Self::GroupRebalance(load) => load.run(),
            Self::GroupSize(load) => load.run(),
        }
    }
}

/// The broker that a load asks.
#[derive(Debug, Clone, Args)]
pub(crate) struct Target {
    /// The broker's address
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    pub(crate) bootstrap: String,
    /// Process id of the broker, to measure its CPU and memory use
    #[arg(long, value_name = "PID")]
    pub(crate) server_pid: Option<u32>,
}

impl Target {
    /// The broker's process.
    pub(crate) fn process(&self) -> Option<Process> {
        self.server_pid.map(Process::new)
    }
}
