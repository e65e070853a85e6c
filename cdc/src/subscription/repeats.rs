//! Refuses a start or a reset that would make handled events take effect again.

use std::time::Duration;

use pillion_client::{Admin, Assignment, Client, ClientError, CommittedOffset, ErrorCode, GroupMetadata, Offset};
use tokio::time::Instant;

use super::batch::Identity;
use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::position::Log;
use super::reader::Reader;
use super::store;

const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest default retention under which stored ids may have expired.
pub(super) const FORMER_ID_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The time for which all delivered events are remembered. It is below the retention after the ids were lost.
pub(super) async fn remembered_for(config: &SubscriptionConfig) -> Duration {
    let since_loss = age_of_oldest_id(config, &format!("hash = '{}'", store::IDS_LOST)).await;
    since_loss.into_iter().chain(config.id_retention).min().unwrap_or(Duration::MAX)
}

/// The age up to which a republished event is certainly recognized. The retention may have been shorter before, so beyond
/// its shortest default only the oldest id shows how far the ids reach.
pub async fn recognized_age(config: &SubscriptionConfig) -> Duration {
    let reach = age_of_oldest_id(config, "true").await.unwrap_or_default().max(FORMER_ID_RETENTION);
    reach.min(remembered_for(config).await)
}

async fn age_of_oldest_id(config: &SubscriptionConfig, condition: &str) -> Option<Duration> {
    let database = Database::open(config).await.ok()?;
    let age =
        format!("SELECT extract(epoch FROM now() - min(stored_at)) FROM {} WHERE {condition}", database.name("_ids"));
    Duration::try_from_secs_f64(database.value::<Option<f64>>(&age).await.ok()??).ok()
}

/// The copy of the offsets in the consumer group, whose ACL is optional.
pub(super) async fn copied_offsets(config: &SubscriptionConfig, admin: &Admin) -> Result<Vec<CommittedOffset>> {
    match admin.group_offsets(&config.group()).await {
        Err(error)
            if matches!(error.error_code(), Some(ErrorCode::GroupAuthorizationFailed | ErrorCode::GroupIdNotFound)) =>
        {
            Ok(Vec::new())
        }
        offsets => Ok(offsets?),
    }
}

/// Fails if the group has read a partition of which new or emptied tables know nothing. A database that was restored as
/// a whole still has the record of its first start, and the offset of each checkpoint.
pub(super) async fn check_tables(database: &Database<'_>, client: &Client, logs: &[Log]) -> Result<()> {
    let config @ SubscriptionConfig { name, table, .. } = database.config;
    let [owner, offsets, checkpoints] = ["_owner", "_offsets", "_checkpoints"].map(|suffix| database.name(suffix));
    let is_intact = format!(
        "SELECT to_json(EXISTS (SELECT FROM {owner} WHERE topics IS NOT NULL)
            AND NOT EXISTS (SELECT topic, partition FROM {checkpoints} EXCEPT SELECT topic, partition FROM {offsets}))"
    );
    if config.is_disposable || logs.is_empty() || database.value(&is_intact).await? {
        return Ok(());
    }
    // The positions are read last, because another process stores them before it copies them.
    let mut lost = copied_offsets(config, &client.admin()).await?;
    let positions = store::positions(database).await?;
    lost.retain(|it| !positions.contains_key(&(it.topic.clone(), it.partition)));
    lost.retain(|it| logs.iter().any(|log| log.partition == it.partition && log.topic == it.topic && log.end > 0));
    let Some(topic) = lost.first().map(|it| it.topic.clone()) else { return Ok(()) };
    // This keeps the evidence from expiring during the pause. The next attempt repeats it.
    let _ = client.commit_offsets(&GroupMetadata::outside(config.group()), lost).await;
    Err(SubscriptionError::Fatal(format!(
        "{topic} was delivered before, but {table} has no record of that: its tables were dropped or replaced. Restore \
         them, or run `pillion subscription reset {name} --all-topics --to current --execute`, which skips the events \
         that were waiting in them, and after a crash may repeat the last second's. If the whole database is new, or \
         was restored from before the first start, use `--to start`, with which all events take effect"
    )))
}

/// Fails if one of the first records that a reset would read again is older than all remembered ids, and not among them.
pub(super) async fn check_reset(database: &Database<'_>, client: &Client, log: &Log, from: i64, to: i64) -> Result<()> {
    let (config, Log { topic, partition, .. }) = (database.config, log);
    let (mut reader, deadline) = (Reader::new(config, client), Instant::now() + READ_TIMEOUT);
    reader
        .consumer
        .assign(vec![Assignment { topic: topic.clone(), partition: *partition, start: Offset::At(from) }])
        .await?;
    let mut records = Vec::new();
    while records.is_empty() && reader.consumer.position(topic, *partition) < Some(to.min(log.end)) {
        if Instant::now() > deadline {
            return Err(SubscriptionError::Unavailable(format!("{topic}-{partition} cannot be fetched")));
        }
        records = match reader.poll().await {
            // Delivery stops at this record too.
            Err(ClientError::Records { .. }) => return Ok(()),
            polled => polled?,
        };
    }
    let repeated = records.iter().filter(|record| record.offset < to);
    let (hashes, times): (Vec<_>, Vec<_>) =
        repeated.map(|it| (Identity::of(it, config).hash.to_string(), it.timestamp_ms)).unzip();
    let (ids, hashes) = (database.name("_ids"), hashes.join(","));
    let is_safe = format!(
        "SELECT to_json(count(*) = 0) FROM unnest('{{{hashes}}}'::uuid[], ARRAY{times:?}::bigint[]) r (hash, ms)
         WHERE NOT EXISTS (SELECT FROM {ids} WHERE hash = r.hash)
            AND (ms > (SELECT extract(epoch FROM min(stored_at)) * 1000 FROM {ids})) IS NOT TRUE"
    );
    if database.value(&is_safe).await? {
        return Ok(());
    }
    Err(SubscriptionError::Fatal(format!(
        "offset {from} of {topic}-{partition} is older than the remembered ids (deduplicate.retention.ms), so handled \
         events could take effect again. Nothing was changed. Choose a later position, or add --force"
    )))
}

/// Fails if a recreated partition has unknown events from offset `from` up to a remembered one. Events are delivered in order,
/// so those were probably handled and then forgotten. Their timestamps cannot show it, because a recovery assigns new ones.
pub(super) async fn check_rebuilt(database: &Database<'_>, client: &Client, log: &Log, from: i64) -> Result<()> {
    let config = database.config;
    let Log { topic, partition, .. } = log;
    let mut reader = Reader::new(config, client);
    reader
        .consumer
        .assign(vec![Assignment { topic: topic.clone(), partition: *partition, start: Offset::At(from) }])
        .await?;
    let mut deadline = Instant::now() + READ_TIMEOUT;
    let mut unknown = 0;
    while reader.consumer.position(topic, *partition) < Some(log.end) {
        if Instant::now() > deadline {
            return Err(SubscriptionError::Unavailable(format!("{topic}-{partition} cannot be fetched")));
        }
        let records = match reader.poll().await {
            // Delivery stops at this record too.
            Err(ClientError::Records { .. }) => return Ok(()),
            Ok(records) if records.is_empty() => continue,
            polled => polled?,
        };
        deadline = Instant::now() + READ_TIMEOUT;
        let hashes = Vec::from_iter(records.iter().map(|it| Identity::of(it, config).hash.to_string())).join(",");
        let first_known = format!(
            "SELECT min(number) - 1 FROM unnest('{{{hashes}}}'::uuid[]) WITH ORDINALITY r (hash, number) JOIN {} USING (hash)",
            database.name("_ids")
        );
        let index: Option<usize> = database.value(&first_known).await?;
        unknown += index.unwrap_or(records.len());
        match index.and_then(|index| records.get(index)) {
            None => {}
            Some(_) if unknown == 0 => return Ok(()),
            Some(known) => {
                return Err(SubscriptionError::Fatal(format!(
                    "the first {unknown} events of {topic}-{partition} precede a delivered one but are not remembered \
                     (deduplicate.retention.ms), so they would probably take effect again. Nothing was changed. To skip them, \
                     run `pillion subscription reset {} --topic {topic}:{partition} --to {} --execute`. If they are new \
                     events of another service, add --force instead",
                    config.name, known.offset
                )));
            }
        }
    }
    Ok(())
}
