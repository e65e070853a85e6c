//! `outbox.retention.ms` and `pillion outbox prune`: they also keep the rows that other readers and open letters need.
//!
//! Invariant: retention, which nobody supervises, deletes a row only if the connector's [mark](crate::progress::mark)
//! covers it and it has no open letter. It deletes nothing while dead letters can expire or cannot be read.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pillion_client::{AclOperation, Client, ConfigResource};
use pillion_trace_context::causes;

use super::holds::{HoldError, Holds};
use super::{PruneOptions, Pruned, ROW_TIME, prepare, prune_tables};
use crate::admin::coverage::Coverage;
use crate::admin::letters::{self, LetterError, access};
use crate::admin::outbox_only::shared_outboxes;
use crate::config::{ConnectorConfig, Delivery, OnError, SourceMode};
use crate::handle::Connector;
use crate::progress::system_id_of;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a prune.
#[derive(Debug, Default)]
pub struct PruneReport {
    /// What was removed.
    pub tables: Vec<Pruned>,
    /// Reasons for which old rows were kept, and checks that were not possible, each with its fix.
    pub notes: Vec<String>,
}

/// The rows that are needed to publish their events again if the cluster loses them.
#[derive(Debug, Clone, Copy)]
pub struct NeededRows {
    /// The time up to which a backup or the receivers have the events.
    pub since_ms: i64,
    /// The end of the sentence "old rows are kept because", with a fix.
    pub reason: &'static str,
}

/// The allowance for the time between a row's insertion and its event's arrival in a backup.
const PUBLISHING_TIME: Duration = Duration::from_secs(3600);

/// Prunes the rows whose retention ended more than `backup_age` ago; `None` stands for a first backup that is missing. It
/// keeps those that were published within `unreceived_age`, which a subscription may not have received.
/// `others` are the process's other connectors; of those that share a table, the longest retention applies.
///
/// # Errors
/// The cause and its fix.
pub async fn prune_expired(
    connector: &Connector,
    others: &[Arc<ConnectorConfig>],
    backup_age: Option<Duration>,
    unreceived_age: Duration,
) -> Result<PruneReport, String> {
    let readers = readers(connector, others).await?;
    let retention = readers.iter().filter_map(|it| it.outbox_retention).max().unwrap_or(Duration::MAX);
    // The rows are selected by their age, which grows while they are pruned.
    let unreceived_age = unreceived_age + unreceived_age.min(PUBLISHING_TIME);
    let older_than = retention.saturating_add(backup_age.unwrap_or_default()).max(unreceived_age);
    let pruned_until = SystemTime::now() - (older_than - retention);
    let options = PruneOptions { older_than, batch: 5000, wait: CATCH_UP_TIMEOUT, dry_run: false };
    let mark = connector.status.progress().mark();
    let (control, mut rule) = prepare(connector, &options).await.map_err(text)?;
    let mut holds = Holds::new(&control, connector, &mut rule).await.map_err(text)?;
    holds.add_recently_published(mark, older_than).await.map_err(text)?;
    if backup_age.is_none() {
        let reason = "there is no backup yet. Run `pillion backup now`, which reports any error";
        holds.add("false", reason.to_owned()).await.map_err(text)?;
    }
    holds.add_slots(&options).await.map_err(text)?;
    // The process's own pollers may publish to another cluster.
    for poller in readers[1..].iter().filter(|it| it.source_options.mode == SourceMode::Polling) {
        let published = Coverage::polled(&control, poller).await.map_err(text)?.condition();
        holds.add_poller(&published, &poller.slot, "Check it with `pillion doctor`").await.map_err(text)?;
    }
    let (client, slots) =
        (letters::connect(connector).await.map_err(text)?, Vec::from_iter(readers.iter().map(|it| &*it.slot)));
    holds.add_pollers(&client, &slots).await.map_err(text)?;
    for reader in readers {
        let client = letters::connect(reader).await.map_err(text)?;
        check_letters_last(&client, reader).await.map_err(text)?;
        holds.add_letters(&client, reader).await.map_err(text)?;
        client.shutdown().await;
    }
    holds.add_unproven_rows(&client).await.map_err(text)?;
    let notes = holds.into_notes();
    let pruned = prune_tables(&control, connector, &rule, &options).await;
    if pruned.is_ok() && backup_age.is_some() {
        connector.status.set_pruned_until(pruned_until);
    }
    // A row that is still kept needs its letter as the evidence that it was dismissed.
    if pruned.is_ok() && notes.is_empty() {
        erase_closed_letters(&client, connector, others).await;
    }
    client.shutdown().await;
    Ok(PruneReport { tables: pruned.map_err(text)?, notes })
}

/// A failure does not keep any row, so it is only logged. The letters of a connector that keeps its rows stay too.
async fn erase_closed_letters(client: &Client, config: &ConnectorConfig, others: &[Arc<ConnectorConfig>]) {
    let Some(retention) = config.outbox_retention else { return };
    let kept_slots =
        Vec::from_iter(others.iter().filter(|it| it.outbox_retention.is_none()).map(|it| it.slot.as_str()));
    if let Err(error) = letters::erase_closed(client, config, retention, &kept_slots).await {
        tracing::warn!(reason = text(error), "closed dead letters cannot be deleted");
    }
}

/// Prunes at an operator's request. `others` are the configuration's other connectors of this database. If a cluster
/// cannot be read, it fails if the user has named one and does not force it. Otherwise it continues with a note, and keeps
/// the rows that a letter could not replace.
///
/// # Errors
/// The cause and its fix.
pub async fn prune_on_request(
    connector: &Connector,
    others: &[&ConnectorConfig],
    options: &PruneOptions,
    has_cluster: bool,
    is_forced: bool,
    needed: Option<NeededRows>,
) -> Result<PruneReport, String> {
    let (control, mut rule) = prepare(connector, options).await.map_err(text)?;
    let mut holds = Holds::new(&control, connector, &mut rule).await.map_err(text)?;
    holds.add_slots(options).await.map_err(text)?;
    if let Some(NeededRows { since_ms, reason }) = needed {
        let limit_ms = (since_ms - options.older_than.min(PUBLISHING_TIME).as_millis() as i64).max(0);
        holds.add(&format!("{ROW_TIME} < to_timestamp({limit_ms} / 1000.0)"), reason.to_owned()).await.map_err(text)?;
    }
    let mut notes = Vec::new();
    for reader in [&connector.config].into_iter().chain(others.iter().copied()) {
        holds.add_recreated_slot(&reader.slot).await.map_err(text)?;
        let checked = async {
            let client = letters::connect(reader).await?;
            let pollers = if std::ptr::eq(reader, &connector.config) {
                holds.add_pollers(&client, &[&connector.slot]).await
            } else {
                Ok(())
            };
            let letters = add_visible_letters(&mut holds, &client, reader).await;
            let losses = holds.add_recorded_losses(&client, reader, letters.is_ok() && !is_forced).await;
            client.shutdown().await;
            Ok([pollers, letters, losses].into_iter().filter_map(Result::err).collect())
        };
        for error in checked.await.unwrap_or_else(|error| vec![HoldError::Cluster(error)]) {
            let HoldError::Cluster(cause) = error else { return Err(text(error)) };
            let unchecked =
                format!("without a check for open dead letters, gaps and polling connectors: {}", text(cause));
            if has_cluster && !is_forced {
                return Err(format!("nothing is deleted {unchecked}. Fix that, or pass --force"));
            }
            notes.push(format!("rows that fit in a letter are deleted {unchecked}"));
            holds
                .add_large_rows(reader, &format!("{} cannot be read", reader.dead_letter_topic))
                .await
                .map_err(text)?;
        }
    }
    notes.extend(holds.into_notes());
    notes.dedup();
    Ok(PruneReport { tables: prune_tables(&control, connector, &rule, options).await.map_err(text)?, notes })
}

/// Keeps the rows of open letters. A cluster that shows no trace of the connector may be the wrong one.
async fn add_visible_letters(
    holds: &mut Holds<'_>,
    client: &Client,
    config: &ConnectorConfig,
) -> Result<(), HoldError> {
    holds.add_letters(client, config).await?;
    let topics = client.admin().list_topics().await.map_err(LetterError::from)?;
    // A polled server that refuses to report its system id has a name that `system_id_of` does not recognize.
    let polled = config.kafka.progress_topic(&holds.polled_source().await?);
    let is_own = |topic: &str| {
        topic == config.dead_letter_topic || topic == polled || system_id_of(topic, &config.slot).is_some()
    };
    if config.delivery == Delivery::ExactlyOnce && !topics.iter().any(|topic| is_own(&topic.name)) {
        let cause = "the cluster shows no topic of this connector. Check bootstrap.servers and delivery. With ACLs, the \
                     user needs Read on the progress topic";
        return Err(LetterError::Cluster(cause.to_owned()).into());
    }
    Ok(())
}

/// This connector, and then those of the `others` that read one of its tables.
async fn readers<'a>(
    config: &'a ConnectorConfig,
    others: &'a [Arc<ConnectorConfig>],
) -> Result<Vec<&'a ConnectorConfig>, String> {
    let mut readers = vec![config];
    for other in others {
        let slot = &other.slot;
        let unknown = |error| format!("cannot check whether the connector of slot {slot} reads it: {}", text(error));
        match shared_outboxes(config, other).await.map_err(unknown)?.first() {
            Some(table) if other.capture.is_enabled() => {
                return Err(format!(
                    "the connector of slot {slot} captures {table} and would publish the deletes. Add the table to its table.exclude.list"
                ));
            }
            Some(table) if other.on_error == OnError::Skip => {
                return Err(format!(
                    "the connector of slot {slot} may have skipped rows of {table}. Give it on.error=dead-letter"
                ));
            }
            Some(_) => readers.push(other),
            None => {}
        }
    }
    Ok(readers)
}

/// Fails unless the dead-letter topic keeps its letters: the row of an expired one would look published.
async fn check_letters_last(client: &Client, config: &ConnectorConfig) -> Result<(), LetterError> {
    let topic = &config.dead_letter_topic;
    if !letters::has_topic(client, config).await? {
        return Ok(());
    }
    if access::permits(client, topic, &[AclOperation::DescribeConfigs]).await? == Some(false) {
        return Err(LetterError::Forbidden(format!(
            "the ACLs do not allow checking whether the letters in {topic} expire. Grant DescribeConfigs on it"
        )));
    }
    let described = client.admin().describe_configs(vec![ConfigResource::Topic(topic.clone())]).await?;
    let mut fix = String::new();
    for entry in described.into_iter().map(|it| it.result).next().transpose()?.unwrap_or_default() {
        match (&*entry.name, entry.value.as_deref().unwrap_or_default()) {
            (name @ ("retention.ms" | "retention.bytes"), limit) if !limit.starts_with('-') => {
                fix += &format!(" --set {name}=-1");
            }
            ("cleanup.policy", policy) if policy.contains("compact") => fix += " --set cleanup.policy=delete",
            _ => {}
        }
    }
    if fix.is_empty() {
        return Ok(());
    }
    Err(LetterError::Refused(format!(
        "the letters in {topic} expire, after which their rows would look published. Check for such rows with `pillion \
         outbox audit`, then run `pillion topic alter {topic}{fix}`"
    )))
}

fn text(error: impl std::error::Error) -> String {
    causes::text(&error)
}
