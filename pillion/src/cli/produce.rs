//! `pillion produce`: lines, files or JSON objects become records.
//!
//! Reading is blocking and has a thread of its own; a bounded channel carries records to the sender, and another bounded
//! one carries deliveries on their way to be awaited. Invariants: the exit code is 0 only when every record is
//! acknowledged, and a failure is reported only after everything that was sent has been acknowledged or has failed.

mod input;
mod json;
mod line;
mod pace;
mod text_file;

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use pillion_broker::MemoryBudget;
use pillion_client::{Acks, Compression, DeliveryHandle, Header, Producer, ProducerConfig};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::input::{Chunk, Input, Position, Reader};
use self::line::{Form, Template};
use self::pace::Pace;
use super::client::ClientFlags;
use super::process::{self, Kind};
use super::text::escaped;

/// The most deliveries that wait to be checked.
const DELIVERIES_MAX: usize = 1_000;
/// The longest line of `--json` without a memory limit, in bytes. Escapes make it longer than its record.
const JSON_LINE_BYTES_MAX: usize = 100 << 20;

/// A record on its way, or the reason why a line was not sent.
type Sent = (Position, Result<DeliveryHandle, String>);

/// Send each line of standard input, or each file, as a record
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  echo hello | pillion produce greetings
  pillion produce orders -K : <<< '42:{\"total\": 100}'       key 42, value {\"total\": 100}
  pillion produce orders -H source=import -z zstd < orders.jsonl
  pillion produce orders -k 42 order.json                   the whole file is one record
  pillion consume orders -e --json | pillion produce copy --json
  pillion produce orders --lines-from orders.jsonl --rate 100

The command exits at the end of its input, once every record is acknowledged. At an invalid line
it stops, and reports the line number and how many records were delivered.")]
pub(super) struct Arguments {
    /// Topic to send to
    topic: String,
    /// Send each of these files as one record, instead of reading standard input
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Read lines from this file rather than standard input
    #[arg(short = 'l', long, value_name = "FILE", conflicts_with = "files")]
    lines_from: Option<PathBuf>,
    /// Split each line into key and value at the first separator. \t is a tab and \xNN a byte. Blank lines are skipped
    #[arg(short = 'K', long, value_name = "TEXT")]
    key_separator: Option<String>,
    /// Key of every record
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// Header of every record; can be repeated. Without = its value is null
    #[arg(short = 'H', long = "header", value_name = "NAME[=VALUE]", value_parser = header)]
    headers: Vec<Header>,
    /// Send to this partition rather than by key
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Send an empty value as null (a tombstone on compacted topics)
    #[arg(short = 'Z', long)]
    null_empty: bool,
    /// Each line is a JSON object as `pillion consume --json` prints it: value (required), key, headers and timestamp;
    /// topic, partition and offset are ignored
    #[arg(short = 'J', long, conflicts_with_all = ["files", "key", "key_separator", "null_empty"])]
    json: bool,
    /// Send the bytes between line feeds as they are, with carriage returns and byte order marks, in any encoding
    #[arg(long, conflicts_with = "json")]
    raw: bool,
    /// Maximum number of records per second
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Compression codec
    #[arg(short = 'z', long, value_enum, default_value = "none")]
    compression: Codec,
    /// Required acknowledgement: from all in-sync replicas, from the leader (1), or none (0)
    #[arg(long, value_enum, default_value = "all", allow_negative_numbers = true)]
    acks: AcksFlag,
    #[command(flatten)]
    cluster: ClientFlags,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum AcksFlag {
    #[value(alias = "-1")]
    All,
    #[value(name = "1", alias = "leader")]
    Leader,
    #[value(name = "0", alias = "none")]
    None,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, self.produce())
    }

    async fn produce(self) -> Result<()> {
        let template = self.template();
        let input = match (self.files, self.lines_from) {
            (files, _) if !files.is_empty() => Input::Files(files),
            (_, Some(path)) => Input::Lines(path),
            _ => Input::Standard,
        };
        let client = self.cluster.connect().await?;
        // Under a memory limit, the producer's buffer and a line are each in memory several times.
        let budget = MemoryBudget::detect().bytes().and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX);
        let mut config = ProducerConfig {
            compression: self.compression.into(),
            acks: self.acks.into(),
            ..ProducerConfig::default()
        };
        let bytes_max = if self.json { JSON_LINE_BYTES_MAX } else { config.buffer_memory }.min(budget / 8);
        config.buffer_memory = config.buffer_memory.min(budget / 4);
        let producer = client.producer(config);
        let (chunks_in, chunks) = mpsc::channel(1);
        let reader = Reader { template, is_raw: self.raw, bytes_max, chunks: chunks_in };
        std::thread::spawn(move || reader.read(input));
        let (sent_in, sent) = mpsc::channel(DELIVERIES_MAX);
        let failed = CancellationToken::new();
        let awaited = tokio::spawn(await_all(sent, failed.clone()));
        send_all(&producer, chunks, self.rate.map(Pace::new), sent_in, &failed).await;
        let outcome = awaited.await.context("the task that waits for acknowledgements crashed")?;
        client.shutdown().await;
        outcome
    }

    fn template(&self) -> Template {
        let form = match (&self.key_separator, self.json) {
            (_, true) => Form::Json,
            (Some(separator), _) => Form::KeyAndValue(line::separator(separator)),
            _ => Form::Value,
        };
        Template {
            topic: self.topic.as_str().into(),
            partition: self.partition,
            key: self.key.clone().map(Bytes::from),
            headers: self.headers.clone(),
            null_empty: self.null_empty,
            form,
        }
    }
}

/// Sends records until the input ends, a line is bad, or a delivery has failed.
async fn send_all(
    producer: &Producer,
    mut chunks: mpsc::Receiver<Chunk>,
    mut pace: Option<Pace>,
    sent: mpsc::Sender<Sent>,
    failed: &CancellationToken,
) {
    while let Some(Some(chunk)) = failed.run_until_cancelled(chunks.recv()).await {
        for (position, record) in chunk {
            if let Some(pace) = &mut pace {
                pace.wait().await;
            }
            let delivery = match record {
                _ if failed.is_cancelled() => return,
                Ok(record) => producer.send(record).await.map_err(|error| with_causes(error.into())),
                Err(reason) => Err(reason),
            };
            let is_last = delivery.is_err();
            if sent.send((position, delivery)).await.is_err() || is_last {
                return;
            }
        }
    }
}

/// Awaits every delivery in order.
///
/// # Errors
/// The first failure with its position, and the number of records that were delivered before and after it.
async fn await_all(mut sent: mpsc::Receiver<Sent>, failed: CancellationToken) -> Result<()> {
    let (mut before, mut after, mut failure) = (0_u64, 0_u64, None);
    while let Some((position, delivery)) = sent.recv().await {
        let outcome = match delivery {
            Ok(delivery) => delivery.await.map_err(|error| format!("not delivered: {}", with_causes(error.into()))),
            Err(reason) => Err(reason),
        };
        match (outcome, &failure) {
            (Ok(_), None) => before += 1,
            (Ok(_), Some(_)) => after += 1,
            (Err(reason), None) => {
                failure = Some(escaped(&format!("{position}: {reason}")));
                failed.cancel();
            }
            (Err(_), Some(_)) => {}
        }
    }
    let Some(failure) = failure else { return Ok(()) };
    let records = if before == 1 { "1 record was".to_owned() } else { format!("{before} records were") };
    match after {
        0 => bail!("{failure}. {records} delivered before it, and none after it"),
        _ => bail!("{failure}. {records} delivered before it, and {after} after it that had already been sent"),
    }
}

fn with_causes(error: anyhow::Error) -> String {
    format!("{error:#}")
}

fn header(text: &str) -> Result<Header, String> {
    let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
    if key.is_empty() {
        return Err("expected NAME=VALUE, or NAME for a null value".to_owned());
    }
    Ok(Header { key: key.into(), value: value.map(|value| Bytes::from(value.to_owned())) })
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}

impl From<AcksFlag> for Acks {
    fn from(acks: AcksFlag) -> Self {
        match acks {
            AcksFlag::All => Self::All,
            AcksFlag::Leader => Self::Leader,
            AcksFlag::None => Self::None,
        }
    }
}
