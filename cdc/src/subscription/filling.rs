//! Finds the keys that fill a full table. A sample of its pages chooses them, so this costs the same for any table.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::database::Database;
use super::error::Result;
use super::room::EVENT_BYTES;
use super::schema::TYPE_NAME;

const SAMPLE_EVENTS: f64 = 20_000.0;
const KEYS_MAX: u32 = 3;

/// The events that take the most room in a table. Its texts are users' data, and are shortened.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Filling {
    /// The keys that take the most room, beginning with the largest.
    pub keys: Vec<KeyShare>,
    /// The most frequent type.
    pub main_type: String,
}

/// The waiting events of one key.
#[derive(Debug, Clone, Deserialize, Serialize)]
pub struct KeyShare {
    /// The records' key.
    pub key: String,
    /// The records' topic.
    pub topic: String,
    /// The number of events.
    pub events: u64,
}

impl Filling {
    /// `pending` is the number of events in the table. The result is `None` if the table has become empty.
    pub(super) async fn read(database: &Database<'_>, pending: u64) -> Result<Option<Self>> {
        let table = database.name("");
        let percent = (100.0 * SAMPLE_EVENTS / pending as f64).min(100.0);
        let query = format!(
            "WITH sample AS MATERIALIZED (
                SELECT lane, left(key, 200) AS key, topic, left({TYPE_NAME}, 200) AS type, {EVENT_BYTES} + 100 AS bytes
                FROM {table} e TABLESAMPLE SYSTEM ({percent}))
             SELECT json_build_object('mainType', type, 'keys', ARRAY(
                SELECT json_build_object('key', key, 'topic', topic, 'events', (SELECT count(*) FROM {table} WHERE lane = k.lane))
                FROM (SELECT lane, min(key) AS key, min(topic) AS topic FROM sample WHERE key IS NOT NULL
                    GROUP BY lane ORDER BY sum(bytes) DESC, 2 LIMIT {KEYS_MAX}) k))
             FROM sample GROUP BY type ORDER BY count(*) DESC, type LIMIT 1"
        );
        database.value(&query).await
    }
}

impl fmt::Display for Filling {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the most frequent type is {:?}", self.main_type)?;
        for (index, KeyShare { key, topic, events }) in self.keys.iter().enumerate() {
            let separator = if index == 0 { ", and the largest keys are" } else { "," };
            let noun = if *events == 1 { "event" } else { "events" };
            write!(formatter, "{separator} {key:?} in {topic} ({events} {noun})")?;
        }
        Ok(())
    }
}
