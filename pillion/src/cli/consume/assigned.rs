//! Reading partitions by hand: from a place to a place, nothing committed.

use std::collections::HashMap;
use std::io::{BufWriter, Write};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use pillion_client::{Assignment, Client, Consumer, ConsumerConfig, IsolationLevel, ListedOffset, Offset};
use tokio_util::sync::CancellationToken;

use super::expired::skip_expired;
use super::limits::{record_counter, with_advice};
use super::printing::Printer;
use super::range::{Start, Stop};
use super::waiting::is_unknown_topic;

/// How long one poll waits for records; Ctrl-C is noticed at once all the same.
const POLL_WAIT: Duration = Duration::from_millis(500);

/// What to read.
pub(super) struct Range<'a> {
    pub(super) topics: &'a [String],
    /// All of them where there are none.
    pub(super) partitions: &'a [i32],
    pub(super) from: Start,
    /// `None` goes on.
    pub(super) to: Option<Stop>,
    pub(super) config: ConsumerConfig,
}

/// A partition to be read: where its log starts, ended when the command began, and where reading ends.
struct Part {
    topic: String,
    partition: i32,
    log_start: i64,
    end: i64,
    stop: Option<i64>,
}

/// Reads and prints until the end of the range, enough records, or `stop`.
pub(super) async fn read(
    client: &Client,
    range: Range<'_>,
    printer: &mut Printer,
    stop: &CancellationToken,
) -> Result<()> {
    let parts = parts(client, &range).await?;
    let Some(assignments) = stop.run_until_cancelled(assignments(client, &range, &parts)).await else { return Ok(()) };
    let mut consumer = client.consumer(range.config.clone());
    consumer.set_limits(printer.limits());
    consumer.assign(assignments?).await?;
    let stops: HashMap<(&str, i32), i64> =
        parts.iter().filter_map(|part| Some(((part.topic.as_str(), part.partition), part.stop?))).collect();
    let end_of =
        |topic: &str, partition| Some(parts.iter().find(|it| it.topic == topic && it.partition == partition)?.end);
    let mut unfinished = parts.iter().peekable();
    while printer.left > 0 {
        while unfinished.next_if(|part| is_at_end(&consumer, part)).is_some() {}
        if range.to.is_some() && unfinished.peek().is_none() {
            break;
        }
        let records = match stop.run_until_cancelled(consumer.poll(POLL_WAIT)).await {
            None => return Ok(()),
            Some(Err(error)) if matches!(range.from, Start::Beginning | Start::Time(_)) => {
                skip_expired(client, &mut consumer, error, end_of).await?;
                continue;
            }
            Some(polled) => polled.map_err(with_advice)?,
        };
        let mut stdout = BufWriter::new(std::io::stdout().lock());
        for record in &records {
            let end = stops.get(&(&*record.topic, record.partition));
            if end.is_none_or(|end| record.offset < *end) {
                printer.print(&mut stdout, record)?;
            }
        }
        stdout.flush()?;
        printer.check_aborted().await;
    }
    Ok(())
}

/// Where a topic's partitions end for this reader: one of committed records does not get past an open transaction, and would
/// wait for it.
///
/// # Errors
/// When the topic is unknown, or a leader does not answer in time.
pub(super) async fn ends(client: &Client, topic: &str, isolation: IsolationLevel) -> Result<Vec<ListedOffset>> {
    let admin = client.admin();
    let listed = match isolation {
        IsolationLevel::ReadCommitted => admin.list_stable_offsets(topic).await,
        IsolationLevel::ReadUncommitted => admin.list_offsets(topic, Offset::Latest).await,
    };
    match listed {
        Err(error) if is_unknown_topic(&error) => {
            bail!(
                "topic {topic} does not exist. Check the name with `pillion topic list`, or add --wait to wait for it"
            )
        }
        Ok(listed) if isolation == IsolationLevel::ReadUncommitted => reachable_ends(client, topic, listed).await,
        listed => Ok(listed?),
    }
}

/// Lowers the ends that are after an open transaction, if the broker has the committed view and so holds back every reader there.
async fn reachable_ends(client: &Client, topic: &str, mut ends: Vec<ListedOffset>) -> Result<Vec<ListedOffset>> {
    let counter = record_counter(client);
    for (end, stable) in ends.iter_mut().zip(client.admin().list_stable_offsets(topic).await?) {
        let Some(stable) = stable.offset.filter(|stable| Some(*stable) < end.offset) else { continue };
        let probe = counter.offsets(topic, end.partition, stable..stable + 1, IsolationLevel::ReadUncommitted).await;
        if probe.is_ok_and(|found| found.next_offset == stable) {
            end.offset = Some(stable);
        }
    }
    Ok(ends)
}

/// The start of each partition. The end is the one that was listed, so that no record is missed before the first fetch.
async fn assignments(client: &Client, range: &Range<'_>, parts: &[Part]) -> Result<Vec<Assignment>> {
    let (counter, isolation) = (record_counter(client), range.config.isolation_level);
    let mut assignments = Vec::with_capacity(parts.len());
    for Part { topic, partition, log_start, end, .. } in parts {
        let start = match range.from {
            Start::Beginning => Offset::Earliest,
            Start::End => Offset::At(*end),
            Start::At(offset) => Offset::At(offset),
            Start::Time(ms) => Offset::Timestamp(ms),
            Start::Last(count) => {
                let tail = counter.tail_start(topic, *partition, *log_start..*end, count, isolation).await;
                let tail = tail.map_err(with_advice)?;
                if !tail.is_exact {
                    let note = "is too large to count exactly; the output may have fewer records";
                    writeln!(std::io::stderr(), "note: the requested part of {topic}-{partition} {note}")?;
                }
                Offset::At(tail.offset)
            }
        };
        assignments.push(Assignment { topic: topic.clone(), partition: *partition, start });
    }
    Ok(assignments)
}

async fn parts(client: &Client, range: &Range<'_>) -> Result<Vec<Part>> {
    let admin = client.admin();
    let mut parts = Vec::new();
    for topic in range.topics {
        let ends = ends(client, topic, range.config.isolation_level).await?;
        let starts = admin.list_offsets(topic, Offset::Earliest).await?;
        let at_time = match range.to {
            Some(Stop::Time(ms)) => admin.list_offsets(topic, Offset::Timestamp(ms)).await?,
            _ => Vec::new(),
        };
        let offset = |listed: &[ListedOffset], partition| {
            listed.iter().find(|one| one.partition == partition).and_then(|one| one.offset)
        };
        for listed in &ends {
            let partition = listed.partition;
            if !range.partitions.is_empty() && !range.partitions.contains(&partition) {
                continue;
            }
            let end = listed
                .offset
                .with_context(|| format!("partition {partition} of {topic} has no end offset; it may be offline"))?;
            let log_start = offset(&starts, partition).unwrap_or(0);
            let stop = range.to.map(|to| match to {
                Stop::End => end,
                // What does not exist yet is not waited for.
                Stop::At(offset) => offset.min(end),
                Stop::Time(_) => offset(&at_time, partition).unwrap_or(end),
            });
            parts.push(Part { topic: topic.clone(), partition, log_start, end, stop });
        }
        if let Some(missing) = range.partitions.iter().find(|wanted| ends.iter().all(|end| end.partition != **wanted)) {
            bail!("topic {topic} has no partition {missing}");
        }
    }
    Ok(parts)
}

fn is_at_end(consumer: &Consumer, part: &Part) -> bool {
    let stop = part.stop.unwrap_or(i64::MAX);
    // A position is not known until the start was asked for; where there is nothing to read it need not be.
    stop <= part.log_start || consumer.position(&part.topic, part.partition).is_some_and(|position| position >= stop)
}
