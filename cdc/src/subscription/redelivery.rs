//! Gives chosen events to a subscription's workers again. It changes no position and forgets no id.
//!
//! Only records before the subscription's positions are read, because the later ones will be delivered anyway.
//!
//! Workers may handle a key's later events while the earlier ones are being read or confirmed. Those later events are
//! then added too, or the key would end with an outdated event.

use std::collections::BTreeMap;

use pillion_client::{Client, ConsumedRecord, Offset};
use serde::{Deserialize, Serialize};

use super::batch::{Identity, type_name};
use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::expiry::{ExpiredTopic, expired_topics};
use super::findings::Findings;
use super::later_events::{LaterEvents, LaterSearch};
use super::offsets::list_topics;
use super::position::Log;
use super::redelivery_sql::{
    counting, delete_needless, delete_outdated, insertion, lock_waiting, mark_histories, mark_waiting, meets_catch_up,
    note_handled, revive_types, revived_types,
};
use super::staging::{self, Staging, TABLE};
use super::{history, store, topics};
use crate::postgres::quoting::literal;

/// The time for which the transaction waits for a person's confirmation. It holds back vacuum and new slots meanwhile.
const CONFIRMATION_TIME: &str = "3min";

/// The events to deliver again. An event must meet every condition that is set, with any value of a list.
#[derive(Debug, Clone, Default)]
pub struct Choice {
    /// The events' ids.
    pub ids: Vec<String>,
    /// The records' keys. Each also matches the JSON string with that text.
    pub keys: Vec<String>,
    /// The types, or the topics of events without a type.
    pub types: Vec<String>,
    /// The topics.
    pub topics: Vec<String>,
    /// The earliest timestamp.
    pub since_ms: Option<i64>,
    /// The timestamp before which the range ends.
    pub until_ms: Option<i64>,
    /// The partition and the offset of one record.
    pub record: Option<(i32, i64)>,
    /// Whether only ignored events are chosen, together with any that `is_discarded` chooses.
    pub is_ignored: bool,
    /// Whether only discarded events are chosen, together with any that `is_ignored` chooses.
    pub is_discarded: bool,
    /// Whether only the events are chosen that their sender has lost. Otherwise those are never chosen.
    pub is_undone: bool,
}

/// The offset up to which each partition has been read.
pub(super) type Ends = BTreeMap<(String, i32), i64>;

/// The events that a redelivery has found.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The counts for each type.
    pub types: Vec<TypeCounts>,
    /// The topics that may have lost chosen events.
    pub expired: Vec<ExpiredTopic>,
    /// The ids of the choice that no chosen event has.
    pub missing_ids: Vec<String>,
    /// The number of records in the range that are damaged or larger than `max.record.bytes`.
    pub unreadable: u64,
    /// The given-up types that the redelivery takes up again.
    pub revived_types: Vec<String>,
    /// The handled events that follow the chosen ones in their keys, and are not chosen.
    pub later_events: LaterEvents,
}

/// The chosen events of one type.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TypeCounts {
    /// The type. The empty name counts the types that are not listed.
    pub name: String,
    /// The number of events that will be delivered again.
    pub events: u64,
    /// The number of those that a worker has handled, also if a redelivery of them was discarded since.
    pub handled_before: u64,
    /// The number of events that were discarded, and that will be delivered again.
    pub discarded: u64,
    /// The number of events that will be delivered again, and of which it is unknown whether they were handled.
    pub unknown: u64,
    /// The number of further events that are still waiting, and are not added again.
    pub waiting: u64,
    /// The number of further events that are not added, because the service ignores the type.
    pub without_handler: u64,
}

/// A redelivery in an open transaction. Dropping it changes nothing.
pub struct Redelivery<'a> {
    database: Database<'a>,
    client: Client,
    choice: &'a Choice,
    ends: Ends,
    later_search: LaterSearch,
    /// The events that it has found.
    pub plan: Plan,
}

/// The result of a redelivery.
#[derive(Debug, Default, Deserialize)]
pub struct Redelivered {
    /// The number of events that were added.
    pub count: u64,
    /// Up to 100 chosen keys whose handlers were so slow that their events may be out of order.
    pub held_keys: Vec<String>,
}

impl Choice {
    /// Whether it has every event that follows one of its events in a key.
    pub(super) fn has_all_later_events(&self) -> bool {
        self.ids.is_empty() && self.types.is_empty() && self.until_ms.is_none() && self.depends_only_on_content()
    }

    /// Whether a record is chosen, whatever the tables say about it.
    pub(super) fn certainly_has(&self, record: &ConsumedRecord, config: &SubscriptionConfig) -> bool {
        self.depends_only_on_content() && self.matches(record, config)
    }

    fn depends_only_on_content(&self) -> bool {
        self.record.is_none() && !self.is_ignored && !self.is_discarded && !self.is_undone
    }

    fn matches(&self, record: &ConsumedRecord, config: &SubscriptionConfig) -> bool {
        let is_among = |texts: &[String], value: Option<&[u8]>| {
            texts.is_empty() || texts.iter().any(|text| Some(text.as_bytes()) == value)
        };
        let key = record.key.as_deref();
        let json_key = || serde_json::from_slice::<String>(key?).ok();
        self.since_ms.is_none_or(|since_ms| record.timestamp_ms >= since_ms)
            && self.until_ms.is_none_or(|until_ms| record.timestamp_ms < until_ms)
            && is_among(&self.types, Some(type_name(record)))
            && (is_among(&self.keys, key) || json_key().is_some_and(|text| self.keys.contains(&text)))
            && is_among(&self.ids, Identity::id_of(record, config))
    }
}

impl<'a> Redelivery<'a> {
    /// Reads the chosen events, and counts them.
    ///
    /// # Errors
    /// If the database, its tables or the cluster cannot be used, or a chosen topic is not subscribed.
    pub async fn prepare(config: &'a SubscriptionConfig, choice: &'a Choice) -> Result<Self> {
        let database = Database::open(config).await?;
        let client = topics::connect(config).await?;
        let mut ends = Ends::new();
        staging::begin(&database).await?;
        let unreadable = copy_delivered(&database, &client, choice, &mut ends).await?;

        let statements = format!(
            "SET LOCAL idle_in_transaction_session_timeout = '{CONFIRMATION_TIME}'; {}; {}; {}",
            mark_histories(&database, choice),
            mark_waiting(&database, "waiting"),
            counting(&database, &choice.ids)
        );
        let (types, missing_ids): (_, Vec<_>) = database.bulk_value(&statements).await?;
        let revived_types =
            database.value(&format!("SELECT to_json(ARRAY({}))", revived_types(&database, choice))).await?;

        let mut later_search = LaterSearch::begin(&database, choice).await?;
        let later_events = later_search.run(&database, &client, choice).await?;

        let mut expired = Vec::new();
        if choice.record.is_none() && (choice.ids.is_empty() || !missing_ids.is_empty()) {
            // Records may have expired during the search.
            let (logs, _) = delivered_logs(&database, &client, choice).await?;
            expired = expired_topics(&client.admin(), &logs, choice.since_ms).await?;
        }
        Ok(Self {
            database,
            client,
            choice,
            ends,
            later_search,
            plan: Plan { types, expired, missing_ids, unreadable, revived_types, later_events },
        })
    }

    /// Adds the events. It must be called within three minutes.
    ///
    /// # Errors
    /// If the database cannot be used. Nothing has changed then, unless the connection was lost during the commit.
    pub async fn execute(mut self) -> Result<Redelivered> {
        self.stop_deliveries().await?;
        self.add(Some(lock_waiting(&self.database))).await
    }

    pub(super) fn database(&self) -> &Database<'a> {
        &self.database
    }

    /// Keeps the chosen keys' events from being added or handled, and returns the later events as they are then.
    pub(super) async fn lock_keys(&mut self) -> Result<LaterEvents> {
        self.stop_deliveries().await?;
        let Self { database, client, choice, later_search, .. } = self;
        let statements = [database.sql("SELECT {table_lock}()"), lock_waiting(database), "SELECT NULL".to_owned()];
        database.bulk_value::<()>(&statements.join(";\n")).await?;
        later_search.run(database, client, choice).await
    }

    /// As [`execute`](Self::execute), after [`lock_keys`](Self::lock_keys).
    pub(super) async fn execute_locked(self) -> Result<Redelivered> {
        self.add(None).await
    }

    /// Holds up the deliveries and other redeliveries, and copies the records that were delivered since the count.
    async fn stop_deliveries(&mut self) -> Result<()> {
        let Self { database, client, choice, ends, .. } = self;
        database.bulk_value::<()>(&format!("ALTER TABLE {TABLE} ALTER is_newer SET DEFAULT true")).await.map_err(
            |error| {
                SubscriptionError::Unavailable(format!(
                    "nothing was changed, perhaps because the confirmation took too long: {error}"
                ))
            },
        )?;
        // Most of the newer records are read while the delivery continues.
        copy_delivered(database, client, choice, ends).await?;
        staging::stop_deliveries(database).await?;
        copy_delivered(database, client, choice, ends).await?;

        if database.bulk_value(&meets_catch_up(database)).await? {
            return Err(SubscriptionError::Unavailable(format!(
                "nothing was changed, because a new handler is still getting earlier events of the chosen keys. Try again when \
                 `pillion subscription status {}` shows none of that type as set aside",
                database.config.name
            )));
        }
        Ok(())
    }

    /// Inserts the events, and commits. `lock_waiting` is the statement that locks their keys, unless those are locked already.
    async fn add(&self, lock_waiting: Option<String>) -> Result<Redelivered> {
        let Self { database, choice, .. } = self;
        let mut statements = vec![
            database.sql("SELECT {table_lock}()"),
            revive_types(database, choice),
            delete_outdated(database),
            mark_histories(database, choice),
        ];
        statements.extend(lock_waiting);
        statements.extend([
            mark_waiting(database, "still-waiting"),
            format!("DELETE FROM {TABLE} WHERE history IN ('still-waiting', 'without-handler')"),
            delete_needless(),
            note_handled(database),
            history::note_redeliveries(database, "c.history IS DISTINCT FROM 'set-aside'"),
            insertion(database, choice),
            staging::forget_skipped(database, &format!("USING {TABLE} c WHERE {}", staging::is_skipped(database))),
            format!("SELECT pg_notify({}, '')", literal(&database.config.table.name)),
            format!(
                "SELECT json_build_object('count', count(*), 'held_keys', current_setting('pillion.held_keys')::json)
                 FROM {TABLE}"
            ),
            "COMMIT".to_owned(),
        ]);
        database.bulk_value(&statements.join(";\n")).await
    }
}

/// Copies the chosen records that have been delivered since `ends`, and advances those. Returns the number of unreadable ones.
async fn copy_delivered(database: &Database<'_>, client: &Client, choice: &Choice, ends: &mut Ends) -> Result<u64> {
    let (logs, delivered) = delivered_logs(database, client, choice).await?;
    let findings = Findings::read(client, &logs).await?;
    let is_chosen = |record: &ConsumedRecord| {
        choice.matches(record, database.config) && findings.is_undone(record) == choice.is_undone
    };
    let mut staging = Staging::new(database, client, true);
    for logs in logs.chunk_by(|one, other| one.topic == other.topic) {
        let firsts = match choice.since_ms {
            Some(since_ms) => client.admin().list_offsets(&logs[0].topic, Offset::Timestamp(since_ms.max(0))).await?,
            None => Vec::new(),
        };
        for log in logs {
            let place = (log.topic.clone(), log.partition);
            let end = delivered.get(&place).copied().unwrap_or(0);
            let first = firsts.iter().find(|first| first.partition == log.partition);
            let start =
                first.map_or(log.start, |first| first.offset.unwrap_or(end)).max(ends.insert(place, end).unwrap_or(0));
            let offsets = match choice.record {
                Some((_, offset)) => offset.max(start)..end.min(offset.saturating_add(1)),
                None => start..end,
            };
            staging.copy(log, offsets, &is_chosen).await?;
        }
    }
    staging.finish().await
}

/// The chosen partitions, and the offsets up to which they have been delivered.
pub(super) async fn delivered_logs(
    database: &Database<'_>,
    client: &Client,
    choice: &Choice,
) -> Result<(Vec<Log>, Ends)> {
    let admin = client.admin();
    let mut logs = list_topics(&admin, database).await?.logs(&admin).await?;
    if let Some(topic) = choice.topics.iter().find(|topic| logs.iter().all(|log| log.topic != **topic)) {
        return Err(SubscriptionError::Fatal(format!("topic {topic} is not subscribed, or does not exist")));
    }
    logs.retain(|log| choice.topics.is_empty() || choice.topics.contains(&log.topic));
    logs.retain(|log| choice.record.is_none_or(|(partition, _)| partition == log.partition));

    let positions = store::positions(database).await?;
    let mut ends = BTreeMap::new();
    for log in &logs {
        let place = (log.topic.clone(), log.partition);
        let Some(position) = positions.get(&place) else { continue };
        if position.is_of_other_topic(log) || position.diverged {
            return Err(SubscriptionError::Fatal(format!(
                "topic {} has been recreated or restored since it was delivered. `pillion subscription status {}` shows how to continue",
                log.topic, database.config.name
            )));
        }
        ends.insert(place, position.next_offset.min(log.end));
    }
    Ok((logs, ends))
}
