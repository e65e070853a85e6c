//! The stored positions. Every write compares and replaces the owner's token, which is the only fencing.
//!
//! Tokens are random, so that a database which has lost commits never returns to a token with other positions.

use std::collections::BTreeMap;

use tokio_postgres::types::{Json, ToSql, Type};

use super::batch::Batch;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::position::{Checkpoint, Position};
use crate::postgres::ControlError;
use crate::postgres::quoting::literal;

/// A row of the ids with this hash has the time before which delivered events were forgotten. It expires like the others.
pub(super) const IDS_LOST: uuid::Uuid = uuid::Uuid::nil();

/// The positions by topic and partition.
pub(super) type Positions = BTreeMap<(String, i32), Position>;

pub(super) struct Store<'a> {
    database: &'a Database<'a>,
    token: i64,
    /// The regular expression for the topics that were subscribed at the last start.
    pub(super) selection: Option<String>,
    deliver: String,
}

pub(super) async fn positions(database: &Database<'_>) -> Result<Positions> {
    let rows: Vec<Position> = database.rows(&format!("SELECT * FROM {}", database.name("_offsets"))).await?;
    Ok(rows.into_iter().map(|row| ((row.topic.clone(), row.partition), row)).collect())
}

impl<'a> Store<'a> {
    /// Reads the token before the positions, so that no write can succeed with outdated ones.
    pub(super) async fn open(database: &'a Database<'a>) -> Result<(Self, Positions)> {
        let (owner, name) = (database.name("_owner"), literal(&database.config.name));
        let claim = format!(
            "INSERT INTO {owner} (name, token) VALUES ({name}, {}) ON CONFLICT (only_row) DO NOTHING;
             SELECT json_build_array(token, topics) FROM {owner} WHERE name = {name}",
            rand::random::<i64>()
        );
        let (token, selection) = database.value::<Option<_>>(&claim).await?.ok_or(SubscriptionError::Fenced)?;
        let parameters: Vec<_> = (1..=16).map(|number| format!("${number}")).collect();
        let deliver = format!("SELECT {}({})", database.name("_deliver"), parameters.join(","));
        Ok((Self { database, token, selection, deliver }, positions(database).await?))
    }

    /// Inserts the events and advances the positions. Returns the number of events that were not duplicates.
    /// A connection never shrinks its buffers, so a large batch uses a `temporary` one.
    pub(super) async fn deliver(
        &mut self,
        batch: Batch<'_>,
        positions: &[&Position],
        temporary: Option<&Database<'_>>,
    ) -> Result<usize> {
        let (old, new, positions) = (self.token, rand::random::<i64>(), Json(positions));
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> =
            vec![(&old, Type::INT8), (&new, Type::INT8), (&positions, Type::JSONB)];
        parameters.extend(batch.columns());
        let duplicates = temporary.unwrap_or(self.database).call(&self.deliver, &parameters).await.and_then(|row| {
            row.try_get::<_, Option<Vec<i64>>>(0).map_err(ControlError::from)?.ok_or(SubscriptionError::Fenced)
        });
        self.token = new;
        batch.finish(duplicates).await
    }

    /// Replaces positions and the selection, and deletes the checkpoints that do not lead to those positions.
    pub(super) async fn replace(&mut self, positions: &[Position]) -> Result<()> {
        let token = rand::random();
        let statement = self.replacement(positions, false, token);
        self.token = token;
        self.database.value::<Option<bool>>(&statement).await?.map(drop).ok_or(SubscriptionError::Fenced)
    }

    /// Replaces positions whatever the token is, which fences a running subscription.
    pub(super) async fn reset(
        self,
        positions: &[Position],
        deleted_topics: &[String],
        forgets_ids: bool,
    ) -> Result<()> {
        let [owner, offsets, checkpoints, ids] =
            ["_owner", "_offsets", "_checkpoints", "_ids"].map(|suffix| self.database.name(suffix));
        // The first statement waits for a running delivery, so that the others see its rows.
        let mut statements = format!("UPDATE {owner} SET error = NULL;");
        for topic in deleted_topics.iter().map(|topic| literal(topic)) {
            statements
                .extend([&offsets, &checkpoints].map(|table| format!("DELETE FROM {table} WHERE topic = {topic};")));
        }
        if forgets_ids {
            statements.push_str(&format!("TRUNCATE {checkpoints}, {ids};"));
        }
        if (forgets_ids || self.selection.is_none()) && positions.iter().any(|it| it.next_offset > 0) {
            statements
                .push_str(&format!("INSERT INTO {ids} (hash) SELECT '{IDS_LOST}' WHERE NOT EXISTS (TABLE {ids});"));
        }
        statements.push_str(&self.replacement(positions, true, rand::random()));
        self.database.value::<bool>(&statements).await.map(drop)
    }

    /// Notices a reset, or a failover behind a pooler, while there is nothing to write.
    pub(super) async fn check_token(&self) -> Result<()> {
        let query = format!("SELECT 'true' FROM {} WHERE token = {}", self.database.name("_owner"), self.token);
        self.database.value::<Option<bool>>(&query).await?.map(drop).ok_or(SubscriptionError::Fenced)
    }

    /// The newest checkpoint before a position. It is within half of the retention, which leaves the other half for
    /// reading the records again before their ids expire.
    pub(super) async fn checkpoint_before(&self, position: &Position) -> Result<Option<Checkpoint>> {
        let query = format!(
            "SELECT to_jsonb(c) || jsonb_build_object('stored_ms', (1000 * extract(epoch FROM stored_at))::bigint)
             FROM {} c WHERE topic = {} AND partition = {} AND last_offset < {}
             AND stored_at > now() - make_interval(secs => {}) ORDER BY last_offset DESC LIMIT 1",
            self.database.name("_checkpoints"),
            literal(&position.topic),
            position.partition,
            position.last_offset,
            self.database.config.history_retention().as_secs_f64() / 2.0
        );
        self.database.value(&query).await
    }

    /// A reset deletes all checkpoints of its partitions, so that no rewind delivers what it has skipped.
    fn replacement(&self, positions: &[Position], is_reset: bool, token: i64) -> String {
        let condition = format!("{is_reset} OR token = {}", self.token);
        let [owner, offsets, checkpoints] = ["_owner", "_offsets", "_checkpoints"].map(|it| self.database.name(it));
        let positions = literal(&serde_json::to_string(positions).expect("positions can be serialized"));
        let selection = self.selection.as_deref().map_or("NULL".to_owned(), literal);
        format!(
            "WITH fence AS (UPDATE {owner} SET token = {token}, topics = {selection} WHERE {condition} RETURNING 1),
             moved AS (
                INSERT INTO {offsets} SELECT p.* FROM jsonb_populate_recordset(NULL::{offsets}, {positions}) p, fence
                ON CONFLICT (topic, partition) DO UPDATE SET topic_id = excluded.topic_id, diverged = excluded.diverged,
                    leader_epoch = excluded.leader_epoch,
                    next_offset = excluded.next_offset, last_offset = excluded.last_offset, last_hash = excluded.last_hash
                RETURNING *),
             outdated AS (
                DELETE FROM {checkpoints} c USING moved m WHERE (c.topic, c.partition) = (m.topic, m.partition)
                    AND ({is_reset} OR m.last_hash IS NULL OR c.last_offset >= m.last_offset))
             SELECT 'true' FROM fence"
        )
    }
}
