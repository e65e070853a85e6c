//! `outbox.retention.ms` and `pillion outbox prune`: they also keep the rows that other readers and open letters need.
//!
//! Invariant: retention, which nobody supervises, deletes a row only if a failure to publish it would still show. So it
//! excludes `on.error=skip`, and deletes nothing while dead letters can expire or cannot be read.

use std::sync::Arc;
use std::time::Duration;

use pillion_client::{AclOperation, Client, ConfigResource};
use pillion_trace_context::causes;

use super::holds::{HoldError, Holds};
use super::{PruneOptions, Pruned, prepare, prune_tables};
use crate::admin::coverage::Coverage;
use crate::admin::letters::{self, LetterError, access};
use crate::admin::outbox_only::shared_outboxes;
use crate::config::{ConnectorConfig, OnError, SnapshotMode, SourceMode};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a prune.
#[derive(Debug, Default)]
pub struct PruneReport {
    /// What was removed.
    pub tables: Vec<Pruned>,
    /// Reasons for which old rows were kept, and checks that were not possible, each with its fix.
    pub notes: Vec<String>,
}

/// `outbox.retention.ms`.
pub fn outbox_retention(config: &ConnectorConfig) -> Option<Duration> {
    config.kafka.outbox_retention
}

/// Prunes the rows whose retention ended more than `backup_age` ago; `None` stands for a first backup that is missing.
/// `others` are the process's other connectors; of those that share a table, the longest retention applies.
///
/// # Errors
/// The cause and its fix.
pub async fn prune_expired(
    config: &ConnectorConfig,
    others: &[Arc<ConnectorConfig>],
    backup_age: Option<Duration>,
) -> Result<PruneReport, String> {
    let readers = readers(config, others).await?;
    let retention = readers.iter().filter_map(|it| outbox_retention(it)).max().unwrap_or(Duration::MAX);
    let older_than = retention.saturating_add(backup_age.unwrap_or_default());
    let options = PruneOptions { older_than, batch: 5000, wait: CATCH_UP_TIMEOUT, dry_run: false };
    let (control, mut rule) = prepare(config, &options).await.map_err(text)?;
    let mut holds = Holds::new(&control, config, &mut rule).await.map_err(text)?;
    if backup_age.is_none() {
        let reason = "there is no backup yet. Run `pillion backup now`, which reports any error";
        holds.add("false", reason.to_owned()).await.map_err(text)?;
    }
    if (config.source_options.mode, config.source_options.snapshot) == (SourceMode::Replication, SnapshotMode::Never) {
        holds.add_earlier_rows().await.map_err(text)?;
    }
    holds.add_slots(&options).await.map_err(text)?;
    // The process's own pollers may publish to another cluster.
    for poller in readers[1..].iter().filter(|it| it.source_options.mode == SourceMode::Polling) {
        let published = Coverage::polled(&control, poller).await.map_err(text)?.condition();
        holds.add_poller(&published, &poller.slot, "Check it with `pillion doctor`").await.map_err(text)?;
    }
    let (client, slots) =
        (letters::connect(config).await.map_err(text)?, Vec::from_iter(readers.iter().map(|it| &*it.slot)));
    holds.add_pollers(&client, &slots).await.map_err(text)?;
    client.shutdown().await;
    for reader in readers {
        let client = letters::connect(reader).await.map_err(text)?;
        check_letters_last(&client, reader).await.map_err(text)?;
        holds.add_letters(&client, reader).await.map_err(text)?;
        client.shutdown().await;
    }
    let notes = holds.into_notes();
    Ok(PruneReport { tables: prune_tables(&control, config, &rule, &options).await.map_err(text)?, notes })
}

/// Prunes at an operator's request. Unlike retention, it continues with a note if a cluster cannot be read, because
/// the command needs only the database. `others` are the configuration's other connectors of this database.
///
/// # Errors
/// The cause and its fix.
pub async fn prune_on_request(
    config: &ConnectorConfig,
    others: &[&ConnectorConfig],
    options: &PruneOptions,
) -> Result<PruneReport, String> {
    let (control, mut rule) = prepare(config, options).await.map_err(text)?;
    let mut holds = Holds::new(&control, config, &mut rule).await.map_err(text)?;
    holds.add_slots(options).await.map_err(text)?;
    let mut notes = Vec::new();
    let mut tolerate = |unchecked: &str, outcome| match outcome {
        Err(HoldError::Cluster(error)) => {
            notes.push(format!("rows are deleted without a check for {unchecked}: {}", text(error)));
            Ok(())
        }
        outcome => outcome.map_err(text),
    };
    match letters::connect(config).await {
        Err(error) => tolerate("open dead letters and polling connectors", Err(error.into()))?,
        Ok(client) => {
            tolerate("polling connectors", holds.add_pollers(&client, &[&config.slot]).await)?;
            tolerate("open dead letters", holds.add_letters(&client, config).await)?;
            client.shutdown().await;
        }
    }
    let has_own_letters = |it: &&&ConnectorConfig| {
        (&it.bootstrap_servers, &it.dead_letter_topic) != (&config.bootstrap_servers, &config.dead_letter_topic)
    };
    for other in others.iter().filter(has_own_letters) {
        let added = async { holds.add_letters(&letters::connect(other).await?, other).await };
        tolerate(&format!("open letters in {}", other.dead_letter_topic), added.await)?;
    }
    notes.extend(holds.into_notes());
    Ok(PruneReport { tables: prune_tables(&control, config, &rule, options).await.map_err(text)?, notes })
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
