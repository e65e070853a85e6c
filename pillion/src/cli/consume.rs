//! `pillion consume`: records of topics on standard output.

mod aborted;
mod assigned;
mod document;
mod expired;
mod filter;
mod format;
mod limits;
mod member;
mod printing;
mod range;
mod share;
mod waiting;

use std::io::IsTerminal;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use pillion_client::{Client, GroupConfig, GroupProtocol, IsolationLevel, OffsetReset};
use tokio_util::sync::CancellationToken;

pub(super) use self::document::{json as record_document, write_pretty};
pub(super) use self::expired::skip_expired;
pub(super) use self::limits::{budget_share, consumer_config, consumer_limits, with_advice};

use self::aborted::AbortedNotice;
use self::assigned::Range;
use self::filter::Filter;
use self::format::Format;
use self::printing::{Printer, Style};
use self::range::{Start, Stop};
use self::share::{Outcome, Share};
use super::client::ClientFlags;
use super::duration;
use super::process::{self, Kind};
use crate::signals;

/// The broker chooses the records of a share group's member, and a filter would acknowledge records that nobody has seen.
const NOT_FOR_SHARE_GROUPS: [&str; 7] = ["group", "partitions", "from", "to", "keys", "headers", "read_committed"];

/// Print the records of topics
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion consume outbox.event.order                    all records, then new ones
  pillion consume orders --from end                     only new records
  pillion consume orders --from -10 --exit-at-end       the last ten of each partition
  pillion consume orders --from 15m                     the last 15 minutes, then new records
  pillion consume orders --from 2026-01-31T12:00:00Z --to 2026-01-31T13:00:00Z
  pillion consume orders --key 42 --header type=OrderPlaced --pretty
  pillion consume orders --group billing                join a group and commit what is printed
  pillion consume jobs --share-group workers            join a share group and accept what is printed
  pillion consume orders --wait -n 1 --json             wait for the topic, then print one record
  pillion consume orders -f '%p %o %k %h %s\\n'

Format (-f), as in kcat: %s value, %S value length, %R value length as four bytes, %k key,
%K key length, %t topic, %p partition, %o offset, %T timestamp in ms, %h headers, %% a percent
sign. The escapes are \\n, \\t, \\r, and \\x41 or \\65 for a byte.
A null key or value prints nothing; its length is -1. On a terminal, control characters in
records are escaped; a pipe or a file gets their exact bytes.")]
pub(super) struct Arguments {
    /// Topics to read
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Start position: start, end, an offset, -N for the last N records of each partition, a time, or an age such as 15m
    #[arg(short = 'o', long, value_name = "POSITION", default_value = "start", allow_hyphen_values = true)]
    from: Start,
    /// Stop before this position: end (the end when the command starts), an offset, a time, or an age
    #[arg(long, value_name = "POSITION")]
    to: Option<Stop>,
    /// Read only this partition; can be repeated
    #[arg(short, long = "partition", value_name = "PARTITION", value_parser = clap::value_parser!(i32).range(0..))]
    partitions: Vec<i32>,
    /// Exit after this many records
    #[arg(short = 'n', long, value_name = "COUNT")]
    count: Option<u64>,
    /// Exit at the end that each partition had when the command started; the same as --to end. With
    /// --share-group, exit once no record has been available for a second
    #[arg(short, long, conflicts_with = "to")]
    exit_at_end: bool,
    /// Join this consumer group, resume at its committed offsets, and commit what is printed. --from start or end
    /// applies to partitions without a committed offset
    #[arg(short = 'G', long, value_name = "GROUP", conflicts_with_all = ["partitions", "to"])]
    group: Option<String>,
    /// Rebalance protocol of --group (group.protocol); the default is classic
    #[arg(long, value_name = "PROTOCOL", requires = "group", conflicts_with_all = ["share_group", "partitions", "to"])]
    group_protocol: Option<Protocol>,
    /// Join this share group and acknowledge each record after it is printed. The start position and isolation level
    /// are settings of the group (`pillion group config`); by default, a new group reads only new records
    #[arg(
        long,
        value_name = "GROUP",
        conflicts_with_all = NOT_FOR_SHARE_GROUPS
    )]
    share_group: Option<String>,
    /// How --share-group acknowledges a printed record; the default is accept
    #[arg(long, value_name = "OUTCOME", requires = "share_group", conflicts_with_all = NOT_FOR_SHARE_GROUPS)]
    ack: Option<Outcome>,
    #[command(flatten)]
    filter: Filter,
    /// Output format of each record
    #[arg(short, long, value_name = "FORMAT", default_value = "%s\\n")]
    format: Format,
    /// Print one JSON object per line
    #[arg(short = 'J', long, conflicts_with = "format")]
    json: bool,
    /// Print each record on several lines, with JSON values indented
    #[arg(long, conflicts_with_all = ["format", "json"])]
    pretty: bool,
    /// Skip the records of aborted and open transactions (isolation.level=read_committed)
    #[arg(long)]
    read_committed: bool,
    /// Wait until the broker is up and the topics exist: for up to a day, or as long as --wait=DURATION says
    #[arg(
        short,
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        default_missing_value = "1d",
        require_equals = true,
        value_parser = duration::parse
    )]
    wait: Option<Duration>,
    #[command(flatten)]
    cluster: ClientFlags,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Protocol {
    /// Works with every broker, and can also join a group whose members use the consumer protocol
    Classic,
    /// KIP-848: the broker assigns the partitions; needs pillion or Kafka 4
    Consumer,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, async {
            let stop = signals::stop_on_signal()?;
            let cluster = self.cluster.resolve()?;
            let client = match self.wait {
                Some(limit) => match stop.run_until_cancelled(waiting::connect(&cluster, &self.topics, limit)).await {
                    Some(connected) => connected?,
                    None => return Ok(()),
                },
                None => cluster.connect().await?,
            };
            let outcome = self.consume(&client, &stop).await;
            client.shutdown().await;
            outcome
        })
    }

    async fn consume(&self, client: &Client, stop: &CancellationToken) -> Result<()> {
        let isolation_level =
            if self.read_committed { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted };
        let config = consumer_config(isolation_level);
        let style = match (self.json, self.pretty) {
            (true, _) => Style::Json,
            (_, true) => Style::Pretty,
            _ => Style::Format(self.format.clone().escaping(std::io::stdout().is_terminal())),
        };
        let warns = !self.read_committed && self.share_group.is_none() && std::io::stderr().is_terminal();
        let aborted = warns.then(|| AbortedNotice::new(limits::record_counter(client)));
        let mut printer = Printer { style, filter: self.filter.clone(), left: self.count.unwrap_or(u64::MAX), aborted };
        if let Some(group) = &self.share_group {
            let outcome = self.ack.unwrap_or(Outcome::Accept);
            let share = Share { group, topics: &self.topics, config, outcome, exits_when_idle: self.exit_at_end };
            return share::read(client, share, &mut printer, stop).await;
        }
        if let Some(group) = &self.group {
            let offset_reset = match self.from {
                Start::Beginning => OffsetReset::Earliest,
                Start::End => OffsetReset::Latest,
                _ => anyhow::bail!(
                    "with --group, --from must be start or end; see `pillion group reset-offsets --help` for another position"
                ),
            };
            let topics = self.topics.clone();
            let config = GroupConfig { offset_reset, consumer: config, ..GroupConfig::new(group, topics) };
            let protocol = match self.group_protocol {
                Some(Protocol::Consumer) => GroupProtocol::Consumer,
                Some(Protocol::Classic) | None => GroupProtocol::Classic,
            };
            return member::read(client, config, protocol, self.exit_at_end, &mut printer, stop).await;
        }
        let to = self.to.or(self.exit_at_end.then_some(Stop::End));
        let range = Range { topics: &self.topics, partitions: &self.partitions, from: self.from, to, config };
        assigned::read(client, range, &mut printer, stop).await
    }
}
