//! Counts the waiting events of each type. No index has the types of all events, so this reads every row.

use serde::Deserialize;

use super::database::Database;
use super::error::Result;

/// The most types that are counted separately.
const TYPES_MAX: u32 = 100;
/// A larger table is read sequentially, which leaves the service's own pages in the buffer cache. A smaller one is read
/// through its primary key, because its file keeps the size of its largest backlog.
const INDEXED_EVENTS_MAX: u64 = 50_000;

/// The events of one type that wait in the table, including those that wait for an earlier event of their key.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct TypeBacklog {
    /// A type that the service handles. The empty name counts all other types, so that no sender can add a name.
    pub name: String,
    /// The number of events.
    pub events: u64,
    /// The time since the oldest of them was sent, or 0.
    pub age_ms: u64,
}

impl TypeBacklog {
    /// Returns the types by name, including those without events. `pending` is the number of events in the table.
    pub(super) async fn read(database: &Database<'_>, pending: u64) -> Result<Vec<Self>> {
        let (disabled, order) =
            if pending > INDEXED_EVENTS_MAX { ("indexscan", "") } else { ("seqscan", "ORDER BY seq") };
        // Once a backlog has been handled, its dead rows would make each reading slow until the next vacuum.
        let has_events = pending > 0;
        let query = database.sql(&format!(
            "SET LOCAL enable_{disabled} = off; SET LOCAL enable_bitmapscan = off; SET LOCAL max_parallel_workers_per_gather = 0;
             WITH named AS MATERIALIZED (
                SELECT name FROM {{table_types}} WHERE requested_at IS NOT NULL AND NOT is_given_up ORDER BY name LIMIT {TYPES_MAX}
             ), counted AS (
                SELECT {{indexed_type}} AS name, count(*) AS events, min(least(e.record_time, e.received_at)) AS sent_at
                FROM (SELECT type, topic, record_time, received_at FROM {{table}} WHERE {has_events} {order}) e GROUP BY 1
             )
             SELECT coalesce(json_agg(r ORDER BY name), '[]') FROM (
                SELECT coalesce(named.name, '') AS name, coalesce(sum(events), 0) AS events,
                    greatest(extract(epoch FROM now() - min(sent_at)) * 1000, 0)::bigint AS age_ms
                FROM named FULL JOIN counted ON counted.name = named.name GROUP BY 1) r"
        ));
        database.value(&query).await
    }
}
