//! The stored positions. Every write compares and replaces the owner's token, which is the only fencing.
//!
//! Tokens are random, so that a database which has lost commits never returns to a token with other positions.

use std::collections::BTreeMap;

use tokio::sync::Mutex;
use tokio_postgres::types::{Json, ToSql, Type};

use super::batch::Batch;
use super::database::{Database, placeholders};
use super::error::{Result, SubscriptionError};
use super::position::{Checkpoint, Position};
use super::schema;
use crate::postgres::ControlError;
use crate::postgres::quoting::{literal, text_array};

/// A row of the ids with this hash has the time before which delivered events were forgotten. It expires like the others.
pub(super) const IDS_LOST: uuid::Uuid = uuid::Uuid::nil();

/// The positions by topic and partition.
pub(super) type Positions = BTreeMap<(String, i32), Position>;

pub(super) struct Store<'a> {
    database: &'a Database<'a>,
    /// The delivery and a catch-up write in turns, and each holds this during its write.
    token: Mutex<i64>,
    /// The regular expression for the topics that were subscribed at the last start.
    pub(super) selection: Option<String>,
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
        Ok((Self { database, token: Mutex::new(token), selection }, positions(database).await?))
    }

    /// Inserts the events and advances the positions. Returns the number of events that were not duplicates.
    pub(super) async fn deliver(
        &self,
        batch: Batch<'_>,
        positions: &[&Position],
        temporary: Option<&Database<'_>>,
    ) -> Result<usize> {
        let positions = Json(positions);
        let arguments = [(&positions as _, Type::JSONB)].into_iter().chain(batch.columns()).collect();
        let duplicates = self.write("_deliver", arguments, temporary).await;
        batch.finish(duplicates).await
    }

    /// Inserts those of the events that are set aside for a catch-up. Returns their number, and whether it has left some
    /// out, because a handler has a later event of their key.
    pub(super) async fn catch_up(&self, batch: &Batch<'_>, temporary: Option<&Database<'_>>) -> Result<(u64, bool)> {
        match self.write("_catch_up", batch.columns().into(), temporary).await?[..] {
            [stored, busy_keys] => Ok((stored.cast_unsigned(), busy_keys > 0)),
            _ => Err(SubscriptionError::Fatal(format!(
                "the functions of {} have been altered",
                self.database.config.table
            ))),
        }
    }

    /// Ends the catch-up of these types, unless the database has lost one of its writes. Returns the number of their
    /// events that it has not found.
    pub(super) async fn end_catch_up(&self, names: &[String]) -> Result<u64> {
        let token = self.token.lock().await;
        let [owner, types] = ["_owner", "_types"].map(|suffix| self.database.name(suffix));
        let statements = format!(
            "SELECT {lock};
             WITH fence AS (SELECT FROM {owner} WHERE token = {token}),
             ended AS (UPDATE {types} SET catching_up_since = NULL FROM fence WHERE name = ANY ({names}) RETURNING skipped)
             SELECT (SELECT greatest(sum(skipped), 0) FROM ended) FROM fence",
            lock = schema::lock(&self.database.config.table),
            names = text_array(names),
        );
        self.database.value::<Option<u64>>(&statements).await?.ok_or(SubscriptionError::Fenced)
    }

    /// Calls a function that takes the old and the new token before `arguments`, and returns null for an outdated token.
    async fn write(
        &self,
        suffix: &str,
        arguments: Vec<(&(dyn ToSql + Sync), Type)>,
        temporary: Option<&Database<'_>>,
    ) -> Result<Vec<i64>> {
        let mut token = self.token.lock().await;
        let (old, new) = (*token, rand::random::<i64>());
        let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = vec![(&old, Type::INT8), (&new, Type::INT8)];
        parameters.extend(arguments);
        let query = format!(
            "SELECT {}({}) FROM set_config('pillion.history_retention', '{} seconds', true)",
            self.database.name(suffix),
            placeholders(parameters.len()),
            self.database.config.history_retention().as_secs_f64()
        );
        let row = temporary.unwrap_or(self.database).call(&query, &parameters).await?;
        *token = new;
        row.try_get::<_, Option<_>>(0).map_err(ControlError::from)?.ok_or(SubscriptionError::Fenced)
    }

    /// Replaces positions and the selection, and deletes the checkpoints that do not lead to those positions.
    pub(super) async fn replace(&self, positions: &[Position]) -> Result<()> {
        let mut token = self.token.lock().await;
        let old = std::mem::replace(&mut *token, rand::random());
        let statement = self.replacement(positions, Some(old), *token);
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
        statements.push_str(&self.replacement(positions, None, rand::random()));
        self.database.value::<bool>(&statements).await.map(drop)
    }

    /// Notices a reset, or a failover behind a pooler, while there is nothing to write.
    pub(super) async fn check_token(&self) -> Result<()> {
        let token = self.token.lock().await;
        let query = format!("SELECT 'true' FROM {} WHERE token = {token}", self.database.name("_owner"));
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

    /// A reset has no `old_token`. It deletes all checkpoints of its partitions, so that no rewind delivers what it has skipped.
    fn replacement(&self, positions: &[Position], old_token: Option<i64>, token: i64) -> String {
        let is_reset = old_token.is_none();
        let condition = old_token.map_or("true".to_owned(), |old_token| format!("token = {old_token}"));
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
