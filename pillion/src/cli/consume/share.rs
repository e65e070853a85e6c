//! Reading as a member of a share group. A record is acknowledged only after it has been written to standard output.

use std::io::{BufWriter, IsTerminal, Write};
use std::time::Duration;

use anyhow::Result;
use clap::ValueEnum;
use pillion_client::{Acknowledgement, Client, ClientError, ConsumerConfig, ErrorCode, IsolationLevel, ShareConsumer};
use pillion_trace_context::causes;
use tokio_util::sync::CancellationToken;

use super::assigned;
use super::limits::with_advice;
use super::printing::Printer;

/// How long one poll waits for records.
const POLL_WAIT: Duration = Duration::from_millis(100);
/// The most records that are locked at a time (Kafka's default for `max.poll.records`).
const RECORDS_MAX: u64 = 500;

/// The value of `--ack`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Outcome {
    /// The record is finished
    Accept,
    /// The record is delivered again, up to the group's delivery limit
    Release,
    /// The record is not delivered again, and goes to the group's dead-letter topic if it has one
    Reject,
}

/// The group to join, and how to read.
pub(super) struct Share<'a> {
    pub(super) group: &'a str,
    pub(super) topics: &'a [String],
    pub(super) config: ConsumerConfig,
    pub(super) outcome: Outcome,
    pub(super) exits_when_idle: bool,
}

/// Prints and acknowledges until there are enough records, none is available (`exits_when_idle`), or `stop`.
pub(super) async fn read(
    client: &Client,
    share: Share<'_>,
    printer: &mut Printer,
    stop: &CancellationToken,
) -> Result<()> {
    if share.exits_when_idle {
        // A member waits for topics that do not exist, and would never become idle.
        for topic in share.topics {
            assigned::ends(client, topic, IsolationLevel::ReadUncommitted).await?;
        }
    }
    if std::io::stderr().is_terminal() {
        explain_start(client, share.group).await;
    }
    let mut consumer = client.share_consumer(share.group, share.topics.to_vec(), share.config.clone())?;
    consumer.set_limits(printer.limits());
    let outcome = print(&mut consumer, &share, printer, stop).await;
    let closed = consumer.close().await;
    outcome.and(closed.or_else(warn_of_redelivery))
}

async fn print(
    consumer: &mut ShareConsumer,
    share: &Share<'_>,
    printer: &mut Printer,
    stop: &CancellationToken,
) -> Result<()> {
    let acknowledgement = match share.outcome {
        Outcome::Accept => Acknowledgement::Accept,
        Outcome::Release => Acknowledgement::Release,
        Outcome::Reject => Acknowledgement::Reject,
    };
    while printer.left > 0 && !(share.exits_when_idle && consumer.is_idle()) {
        // A record that is acquired and not printed would lose one of its delivery attempts.
        consumer.set_max_records(printer.left.min(RECORDS_MAX) as usize);
        let Some(polled) = stop.run_until_cancelled(consumer.poll(POLL_WAIT)).await else { break };
        let records = polled.map_err(with_advice)?;
        if records.is_empty() {
            continue;
        }
        {
            let mut stdout = BufWriter::new(std::io::stdout().lock());
            for acquired in &records {
                printer.print(&mut stdout, &acquired.record)?;
            }
            stdout.flush()?;
        }
        records.iter().for_each(|acquired| consumer.acknowledge(acquired, acknowledgement));
        consumer.commit().await.or_else(warn_of_redelivery)?;
    }
    Ok(())
}

/// An expired lock or a lost connection only causes a redelivery. Any other failure would recur, and is returned.
fn warn_of_redelivery(error: ClientError) -> Result<()> {
    let is_temporary = match &error {
        ClientError::Connection(error) => !error.needs_other_settings(),
        other => other.error_code().is_some_and(|code| {
            code.is_retriable() || matches!(code, ErrorCode::InvalidRecordState | ErrorCode::UnknownMemberId)
        }),
    };
    if !is_temporary {
        return Err(error.into());
    }
    let _ = writeln!(std::io::stderr(), "warning: printed records may be delivered again: {}", causes::text(&error));
    Ok(())
}

/// Explains why a new group may print none of the existing records, unlike `pillion consume` without a share group.
async fn explain_start(client: &Client, group: &str) {
    let admin = client.admin();
    let settings = admin.group_settings(group).await.unwrap_or_default();
    let is_default = settings.iter().any(|setting| setting.name == "share.auto.offset.reset" && !setting.is_set);
    if is_default && admin.share_group_offsets(group).await.is_ok_and(|offsets| offsets.is_empty()) {
        let _ = writeln!(
            std::io::stderr(),
            "note: if another share group reads a topic, a new one gets only new records. To include existing ones, stop this command and run \
             `pillion group reset-offsets {group} --topic TOPIC --to start --execute`"
        );
    }
}
