//! Finds the handled events that follow a redelivery's events in their keys, and that it does not repeat.
//!
//! The tables do not keep a handled event's key, so the topics are read from each key's first chosen record on.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pillion_client::{Client, ConsumedRecord};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::batch::lane;
use super::database::Database;
use super::error::Result;
use super::findings::Findings;
use super::history;
use super::redelivery::{Choice, delivered_logs};
use super::staging::{self, CONTENT, Staging, TABLE};

/// The temporary table with the later records. It has the columns of [`TABLE`], and no payloads.
const LATER_TABLE: &str = "pg_temp.pillion_later";
const KEYS_MAX: usize = 10_000;
const RECORDS_MAX: usize = 1000;
const TYPES_MAX: u32 = 5;
/// The time for reading the topics, for one chosen record and for any other choice.
const SINGLE_SEARCH_TIME: Duration = Duration::from_secs(3);
const SEARCH_TIME: Duration = Duration::from_secs(10);

/// The handled events that a redelivery's events would overtake in effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LaterEvents {
    /// The number of events that were found.
    pub handled: u64,
    /// The first of their types. They are users' data, and are shortened.
    pub types: Vec<String>,
    /// Whether there may be more, because the search has reached a bound, or an event's outcome is unknown.
    pub may_be_more: bool,
}

/// A search in a redelivery's transaction. It can be continued with the records that were delivered since.
#[derive(Default)]
pub(super) struct LaterSearch {
    partitions: BTreeMap<(String, i32), Partition>,
    copied: AtomicUsize,
    is_cut: bool,
}

struct Partition {
    /// The offset of each key's first chosen record, by the key's lane.
    first_offsets: BTreeMap<i64, i64>,
    next_offset: i64,
}

impl LaterSearch {
    /// Reads the keys of the chosen records, whose histories must be marked.
    pub(super) async fn begin(database: &Database<'_>, choice: &Choice) -> Result<Self> {
        let mut search = Self::default();
        if choice.has_all_later_events() {
            return Ok(search);
        }
        let statements = format!(
            "CREATE TEMPORARY TABLE {LATER_TABLE} (LIKE {TABLE} INCLUDING ALL) ON COMMIT DROP;
             SELECT coalesce(json_agg(json_build_array(topic, partition, keys)), '[]') FROM (
                SELECT topic, partition, json_object_agg(lane, first_offset) AS keys FROM (
                    SELECT topic, partition, lane, min(record_offset) AS first_offset FROM {TABLE}
                    WHERE lane IS NOT NULL AND coalesce(history, '') NOT IN ('waiting', 'set-aside', 'without-handler')
                    GROUP BY topic, partition, lane LIMIT {KEYS_MAX}) k
                GROUP BY topic, partition) p"
        );
        let partitions: Vec<(String, i32, BTreeMap<i64, i64>)> = database.bulk_value(&statements).await?;
        search.is_cut = partitions.iter().map(|(.., keys)| keys.len()).sum::<usize>() == KEYS_MAX;
        for (topic, partition, first_offsets) in partitions {
            let next_offset = first_offsets.values().min().map_or(0, |offset| offset + 1);
            search.partitions.insert((topic, partition), Partition { first_offsets, next_offset });
        }
        Ok(search)
    }

    /// Reads the records that have been delivered since the last call, and counts all that were handled.
    pub(super) async fn run(
        &mut self,
        database: &Database<'_>,
        client: &Client,
        choice: &Choice,
    ) -> Result<LaterEvents> {
        if self.partitions.is_empty() {
            return Ok(LaterEvents::default());
        }
        let search_time = if choice.record.is_some() { SINGLE_SEARCH_TIME } else { SEARCH_TIME };
        match timeout(search_time, Box::pin(self.copy(database, client, choice))).await {
            Ok(copied) => copied?,
            Err(_) => self.is_cut = true,
        }
        let mut found: LaterEvents = database.bulk_value(&counting(database)).await?;
        found.may_be_more |= self.is_cut || *self.copied.get_mut() > RECORDS_MAX;
        Ok(found)
    }

    async fn copy(&mut self, database: &Database<'_>, client: &Client, choice: &Choice) -> Result<()> {
        let (logs, ends) = delivered_logs(database, client, choice).await?;
        let findings = Findings::read(client, &logs).await?;
        let mut staging = Staging::of_table(LATER_TABLE, database, client, false);
        for log in &logs {
            let place = (log.topic.clone(), log.partition);
            let Some((partition, &end)) = self.partitions.get_mut(&place).zip(ends.get(&place)) else { continue };
            let offsets = partition.next_offset.max(log.start)..end;
            // A search that runs out of time is not continued, because that would hold up the deliveries.
            partition.next_offset = end;
            let is_later = |record: &ConsumedRecord| {
                let first_offset = lane(record).and_then(|lane| partition.first_offsets.get(&lane));
                first_offset.is_some_and(|first_offset| record.offset > *first_offset)
                    && !choice.certainly_has(record, database.config)
                    && !findings.is_undone(record)
                    && self.copied.fetch_add(1, Ordering::Relaxed) < RECORDS_MAX
            };
            staging.copy(log, offsets, &is_later).await?;
        }
        Ok(())
    }
}

/// Returns the [`LaterEvents`] among the copied records. A republished copy that was skipped is no later event. A record
/// that was skipped in a rebuilt topic still is.
fn counting(database: &Database<'_>) -> String {
    let table = database.name("");
    let skipped = database.name("_skipped");
    let type_name = database.sql("{type_name}");
    let is_skipped = staging::is_skipped(database);
    let is_repeat = history::is_repeat(database);
    let is_remembered = history::is_remembered(database);
    let history = history::json_of_copied(database, "false");
    format!(
        r#"WITH waiting AS MATERIALIZED (SELECT {CONTENT} AS content FROM {table} e WHERE lane IN (SELECT lane FROM {LATER_TABLE})),
         later AS (
            SELECT c.type, c.topic, c.record_offset, CASE WHEN EXISTS (SELECT FROM {skipped} s WHERE {is_skipped})
                THEN ({history} ->> 'wasHandled')::boolean ELSE nullif({is_remembered}, false) END AS was_handled
            FROM {LATER_TABLE} c WHERE NOT EXISTS (SELECT FROM {TABLE} chosen WHERE chosen.hash = c.hash)
                AND c.content NOT IN (SELECT content FROM waiting)
                AND NOT (c.headers @> '[{{"key": "pillion.republished"}}]' AND {is_repeat}))
         SELECT json_build_object('handled', count(*) FILTER (WHERE was_handled), 'mayBeMore', count(was_handled) < count(*),
            'types', ARRAY(SELECT left({type_name}, 200) FROM later e WHERE was_handled GROUP BY 1 ORDER BY min(record_offset) LIMIT {TYPES_MAX}))
         FROM later"#
    )
}
