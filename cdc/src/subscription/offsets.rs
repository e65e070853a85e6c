//! Compares the stored offsets with the cluster, and resets them. The subscription may be running meanwhile.

use pillion_client::lag::PartitionLag;
use pillion_client::reset::{Planned, Target};
use pillion_client::{Admin, Client, GroupMetadata, IsolationLevel, reset};

use super::anchor::positions_at;
use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::expiry::{ExpiredTopic, expired_topics};
use super::position::Log;
use super::redelivery_sql::{mark_skipped, mark_waiting};
use super::session::committed;
use super::staging::{self, CONTENT, Staging, TABLE};
use super::store::{self, Store};
use super::topics::{self, Topics};
use super::{history, origin, repeats, schema};

/// A subscription's place in its topics.
#[derive(Debug, Default)]
pub struct Offsets {
    /// The subscribed partitions that exist.
    pub partitions: Vec<PartitionOffsets>,
    /// The named topics that do not exist.
    pub missing_topics: Vec<String>,
    /// The reasons why it cannot deliver, each with its fix.
    pub problems: Vec<String>,
    /// Whether a process has run it in the last minute.
    pub is_running: bool,
}

/// A subscription's place in one partition.
#[derive(Debug)]
pub struct PartitionOffsets {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The next offset to deliver; `None` until the subscription has started on this partition.
    pub offset: Option<i64>,
    /// Whether it has read everything up to the high watermark.
    pub is_at_end: bool,
    /// The high watermark.
    pub end: i64,
}

/// Reads the offsets, and applies the checks of a start to them.
///
/// # Errors
/// If the database, its tables or the cluster cannot be used.
pub async fn offsets(config: &SubscriptionConfig) -> Result<Offsets> {
    let database = Database::open(config).await?;
    let admin = topics::connect(config).await?.admin();
    let topics = list_topics(&admin, &database).await?;
    let logs = topics.logs(&admin).await?;
    let positions = store::positions(&database).await?;
    let is_running = is_running(&database).await?;
    let mut offsets = Offsets { missing_topics: topics.missing(), is_running, ..Offsets::default() };
    let deleted = topics.deleted(&positions);
    let are_all_found = origin::are_all_found(&positions, &logs, &deleted);
    for log in logs {
        let position = positions.get(&(log.topic.clone(), log.partition)).map(|it| it.updated(&log));
        offsets
            .problems
            .extend(position.as_ref().and_then(|it| it.start(&log, &config.name).err()).map(|it| it.to_string()));
        let offset = position.map(|position| position.next_offset);
        let is_at_end = offset.unwrap_or(log.start) >= log.end;
        offsets.partitions.push(PartitionOffsets {
            topic: log.topic,
            partition: log.partition,
            offset,
            is_at_end,
            end: log.end,
        });
    }
    offsets.problems.dedup();
    if offsets.problems.is_empty() {
        let pause: Option<String> =
            database.value(&format!("SELECT to_json(error) FROM {}", database.name("_owner"))).await?;
        offsets.problems.extend(pause.map(|reason| format!("its last run failed: {reason}")));
    }
    offsets.problems.extend(topics::deletion(&deleted, &config.name));
    if !are_all_found && let Some(problem) = origin::problem(&database, &admin).await? {
        offsets.problems = vec![problem];
    }
    Ok(offsets)
}

async fn is_running(database: &Database<'_>) -> Result<bool> {
    let query = "SELECT to_json(count(*) > 0) FROM {table_owner} WHERE seen_at > now() - interval '1 minute'";
    database.value(&database.sql(query)).await
}

/// The effect of a [`reset()`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetMode {
    /// Nothing is changed.
    Preview,
    /// The offsets move, and remembered events are skipped. It is refused if they move back beyond those.
    Move,
    /// The offsets move even beyond the remembered events.
    Force,
    /// The offsets move, and the events after them are forgotten. A reset of all partitions forgets every event.
    MoveAndForget,
}

/// Moves the offsets of the subscribed partitions that `is_selected` accepts. Those of a deleted topic are removed.
///
/// # Errors
/// As [`offsets`], and if the offsets belong to another deployment that is running.
pub async fn reset(
    config: &SubscriptionConfig,
    is_selected: &dyn Fn(&str, i32) -> bool,
    target: Target,
    mode: ResetMode,
) -> Result<Vec<Planned>> {
    let database = Database::open(config).await?;
    let client = topics::connect(config).await?;
    let admin = client.admin();
    let topics = list_topics(&admin, &database).await?;
    let mut logs = topics.logs(&admin).await?;
    let forgets_all = mode == ResetMode::MoveAndForget && logs.iter().all(|log| is_selected(&log.topic, log.partition));
    let positions = store::positions(&database).await?;
    let mut deleted = topics.deleted(&positions);
    let takeover = takeover_note(&database, &admin, origin::are_all_found(&positions, &logs, &deleted)).await?;
    logs.retain(|log| is_selected(&log.topic, log.partition));
    let mut copied =
        if target == Target::Current { repeats::copied_offsets(config, &admin).await? } else { Vec::new() };
    copied.retain(|it| !positions.contains_key(&(it.topic.clone(), it.partition)));
    let stored = logs.iter().map(|log| {
        let position = positions.get(&(log.topic.clone(), log.partition)).filter(|it| !it.is_of_other_topic(log));
        let copy = copied.iter().find(|it| it.partition == log.partition && it.topic == log.topic);
        let committed = position.map(|position| position.next_offset).or(copy.map(|copy| copy.offset));
        PartitionLag { topic: log.topic.clone(), partition: log.partition, committed, ..PartitionLag::default() }
    });
    let stored: Vec<_> = stored.collect();
    let (mut plans, mut starts) = (Vec::new(), Vec::new());
    for logs in logs.chunk_by(|one, other| one.topic == other.topic) {
        let planned = reset::plan(&admin, &logs[0].topic, target, IsolationLevel::ReadCommitted, &stored).await?;
        for log in logs {
            let Some(Some(plan)) = planned.get(log.partition as usize) else { continue };
            if mode == ResetMode::Move
                && let Some(current) = plan.current.filter(|current| *current > plan.offset)
            {
                repeats::check_reset(&database, &client, log, plan.offset, current).await?;
            }
            starts.push((log, plan.offset));
            let stored = positions.get(&(log.topic.clone(), log.partition));
            let is_recreated = stored.is_some_and(|it| it.is_of_other_topic(log));
            if mode == ResetMode::Move && is_recreated {
                repeats::check_rebuilt(&database, &client, log, plan.offset).await?;
            }
            let note = is_recreated.then_some("the topic was recreated");
            plans.push(Planned { note: takeover.or(plan.note).or(note), ..plan.clone() });
        }
    }
    deleted.retain(|topic| is_selected(topic, 0));
    for position in positions.values().filter(|position| deleted.contains(&position.topic)) {
        let (topic, partition, current) = (position.topic.clone(), position.partition, Some(position.next_offset));
        plans.push(Planned { topic, partition, current, offset: 0, note: takeover.or(Some("the topic was deleted")) });
    }
    if mode != ResetMode::Preview && !plans.is_empty() {
        let moved = positions_at(config, &client, &starts).await?;
        let (store, _) = Store::open(&database).await?;
        if mode == ResetMode::Move {
            store.reset(&moved, &deleted, false).await?;
        } else {
            prepare_repeats(&database, &client, &starts, mode == ResetMode::MoveAndForget).await?;
            store.reset(&moved, &deleted, forgets_all).await?;
            database.value::<()>("COMMIT").await?;
        }
        // Otherwise the group's copy would make a move backwards look like a restored database. Its ACL is optional.
        let _ =
            client.commit_offsets(&GroupMetadata::outside(config.group()), moved.iter().map(committed).collect()).await;
    }
    Ok(plans)
}

/// The plan's note if the positions belong to another deployment. It fails while that deployment is running.
async fn takeover_note(database: &Database<'_>, admin: &Admin, are_all_found: bool) -> Result<Option<&'static str>> {
    if are_all_found || origin::problem(database, admin).await?.is_none() {
        return Ok(None);
    }
    if is_running(database).await? {
        return Err(SubscriptionError::Fatal(format!(
            "another pillion deployment has used {} in {} within the last minute, so nothing was changed. Check the \
             database's URL. If it is right, stop that deployment, wait for a minute, and run this command again",
            database.config.table, database.config.postgres
        )));
    }
    Ok(Some("takes the database over from another deployment"))
}

/// Begins the transaction of a reset after which events are delivered again. It deletes the waiting rows of those events,
/// which would otherwise be handled early and twice. The records are read for this, because an id does not show its
/// topic, and because a waiting row may be the only copy of its event.
async fn prepare_repeats(
    database: &Database<'_>,
    client: &Client,
    starts: &[(&Log, i64)],
    forgets: bool,
) -> Result<()> {
    let ids = database.name("_ids");
    staging::begin(database).await?;
    let mut staging = Staging::new(database, client, false);
    // Most records are read while the delivery continues, and the rest once the owner's row is locked.
    let mut next_offsets = Vec::from_iter(starts.iter().map(|(_, offset)| *offset));
    for is_locked in [false, true] {
        if is_locked {
            staging::stop_deliveries(database).await?;
        }
        let mut ends = Vec::new();
        for (index, (log, _)) in starts.iter().enumerate() {
            if index == 0 || starts[index - 1].0.topic != log.topic {
                ends = client.admin().list_stable_offsets(&log.topic).await?;
            }
            let end = ends.iter().find(|end| end.partition == log.partition).and_then(|end| end.offset).unwrap_or(0);
            staging.copy(log, next_offsets[index]..end, &|_| true).await?;
            next_offsets[index] = end.max(next_offsets[index]);
        }
    }
    staging.finish().await?;

    let mut statements = vec![format!("SELECT {}", schema::lock(&database.config.table))];
    if forgets {
        let was_finished = format!("c.history IS DISTINCT FROM 'still-waiting' AND c.hash IN (SELECT hash FROM {ids})");
        statements.push(mark_skipped(database));
        statements.push(mark_waiting(database, "still-waiting"));
        statements.push(history::note_forgotten(database, &was_finished));
    }
    statements.push(match forgets {
        true => format!("DELETE FROM {ids} i USING {TABLE} c WHERE i.hash = c.hash"),
        false => format!("DELETE FROM {TABLE} c USING {ids} i WHERE i.hash = c.hash"),
    });
    statements.push(history::unmark_repeats(database));
    let is_chosen = format!("{} AND {CONTENT} IN (SELECT content FROM {TABLE})", staging::has_chosen_key());
    statements.push(format!("DELETE FROM {} e WHERE {is_chosen}", database.name("")));
    let is_skipped = staging::is_skipped(database);
    statements.push(staging::forget_skipped(database, &format!("USING {TABLE} c WHERE {is_skipped}")));
    database.bulk_value::<Option<u64>>(&statements.join(";\n")).await.map(drop)
}

/// The topics that lack a part of the history which a reset of the accepted partitions to `target` asks for.
///
/// # Errors
/// As [`offsets`].
pub async fn expired_before(
    config: &SubscriptionConfig,
    is_selected: &dyn Fn(&str, i32) -> bool,
    target: Target,
) -> Result<Vec<ExpiredTopic>> {
    let since_ms = match target {
        Target::Start => None,
        Target::Time(time_ms) => Some(time_ms),
        _ => return Ok(Vec::new()),
    };
    let database = Database::open(config).await?;
    let admin = topics::connect(config).await?.admin();
    let mut logs = list_topics(&admin, &database).await?.logs(&admin).await?;
    logs.retain(|log| is_selected(&log.topic, log.partition));
    expired_topics(&admin, &logs, since_ms).await
}

/// A command without the configuration uses the topics of the subscription's last start.
pub(super) async fn list_topics(admin: &Admin, database: &Database<'_>) -> Result<Topics> {
    let mut config = database.config.clone();
    if config.topics.is_empty() && config.pattern.is_none() {
        config.pattern = database.value(&format!("SELECT to_json(topics) FROM {}", database.name("_owner"))).await?;
        if config.pattern.is_none() {
            config.topics = repeats::copied_offsets(&config, admin).await?.into_iter().map(|it| it.topic).collect();
        }
    }
    Topics::list(admin, &config, &store::positions(database).await?).await
}
