//! Copies records from the topics into a temporary table, so that one transaction can act on any number of them.
//!
//! A redelivery and a reset use it. An interrupted command changes nothing, and its memory does not depend on the range.

use std::ops::Range;
use std::time::Duration;

use pillion_client::{Admin, Assignment, Client, ClientError, ConsumedRecord, Offset};
use tokio::time::Instant;

use super::batch::{Batch, record_bytes};
use super::database::{Database, placeholders};
use super::error::{Result, SubscriptionError};
use super::position::Log;
use super::reader::Reader;
use super::schema::EVENT_COLUMNS;
use crate::postgres::profile::HOLD_LOCK;
use crate::postgres::quoting::identifier;

/// The temporary table. It has the columns of an event, its `hash` among the remembered ids, its [`CONTENT`],
/// and its `variant` among the skipped events.
pub(super) const TABLE: &str = "pg_temp.pillion_chosen";
/// A digest by which a row `e` of any table is recognized as the same event.
pub(super) const CONTENT: &str = "sha256(convert_to(row(e.topic, coalesce(e.id, e.partition || '/' || e.record_offset), e.type, e.key, e.payload)::text, 'UTF8'))";
/// The longest wait for the next record.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Fills the temporary table of a transaction that has [begun](begin).
pub(super) struct Staging<'a> {
    database: &'a Database<'a>,
    admin: Admin,
    reader: Reader,
    insert: String,
    /// The number of records that were skipped because they are damaged or too large.
    unreadable: u64,
}

/// Begins a transaction with an empty temporary table. The connection must be dropped after an error.
pub(super) async fn begin(database: &Database<'_>) -> Result<()> {
    let privilege = "SELECT json_build_array(has_database_privilege(current_database(), 'TEMPORARY'), current_user)";
    let (is_allowed, role): (bool, String) = database.value(privilege).await?;
    if !is_allowed {
        let (name, role) = (identifier(database.config.postgres.database()), identifier(&role));
        return Err(SubscriptionError::Fatal(format!(
            "this needs a temporary table, and nothing was changed. As the database's owner, run: \
                 GRANT TEMPORARY ON DATABASE {name} TO {role};"
        )));
    }

    // The transaction is idle while the topics are searched.
    let create = format!(
            "BEGIN; {HOLD_LOCK} SET LOCAL idle_in_transaction_session_timeout = '1h';
             CREATE TEMPORARY TABLE {TABLE} ON COMMIT DROP AS
                SELECT NULL::uuid AS hash, NULL::bytea AS content, NULL::bigint AS variant, NULL::text AS history, false AS is_newer, {EVENT_COLUMNS}
                FROM {} WITH NO DATA;
             ALTER TABLE {TABLE} ADD PRIMARY KEY (hash), ALTER is_newer SET DEFAULT false",
            database.name("")
        );
    database.bulk_value(&create).await
}

/// Waits for a running delivery, and holds up further ones until the transaction ends.
pub(super) async fn stop_deliveries(database: &Database<'_>) -> Result<()> {
    let owner = database.name("_owner");
    database
        .value(&format!("SET LOCAL idle_in_transaction_session_timeout = '2min'; UPDATE {owner} SET token = token"))
        .await
}

impl<'a> Staging<'a> {
    /// Unless it `keeps_payloads`, the table's payloads are null.
    pub(super) fn new(database: &'a Database<'a>, client: &Client, keeps_payloads: bool) -> Self {
        Self::of_table(TABLE, database, client, keeps_payloads)
    }

    /// As [`new`](Self::new), for another temporary table with the same columns.
    pub(super) fn of_table(table: &str, database: &'a Database<'a>, client: &Client, keeps_payloads: bool) -> Self {
        let values = EVENT_COLUMNS.replace("headers", "headers::jsonb");
        let values = if keeps_payloads { values } else { values.replace("payload", "NULL") };
        let (parameters, variant) = (placeholders(13), database.sql("{variant}"));
        // A topic may have an event twice, and the first copy counts.
        let insert = format!(
            "WITH inserted AS (INSERT INTO {table} (hash, content, variant, {EVENT_COLUMNS})
                SELECT hash, {CONTENT}, {variant}, {values} FROM unnest({parameters}) e (hash, {EVENT_COLUMNS}) ON CONFLICT DO NOTHING)
             SELECT 1"
        );
        Self { database, admin: client.admin(), reader: Reader::new(database.config, client), insert, unreadable: 0 }
    }

    /// Copies the committed records in a range of offsets that `is_chosen` accepts.
    pub(super) async fn copy(
        &mut self,
        log: &Log,
        offsets: Range<i64>,
        is_chosen: &(dyn Fn(&ConsumedRecord) -> bool + Sync),
    ) -> Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        let Log { topic, partition, .. } = log;
        let assignment = Assignment { topic: topic.clone(), partition: *partition, start: Offset::At(offsets.start) };
        self.reader.consumer.assign(vec![assignment]).await?;

        let (mut next_offset, mut deadline) = (offsets.start, Instant::now() + READ_TIMEOUT);
        while next_offset < offsets.end {
            if Instant::now() > deadline {
                return Err(SubscriptionError::Unavailable(format!("{topic}-{partition} cannot be fetched")));
            }
            match self.reader.poll().await {
                Err(ClientError::Records { offset, .. }) => {
                    self.unreadable += u64::from(offsets.contains(&offset));
                    self.reader.consumer.seek(topic, *partition, Offset::At(offset.max(next_offset) + 1))?;
                }
                Err(ClientError::OffsetOutOfRange { .. } | ClientError::LogTruncated { .. }) => {
                    let start = self.start_after_expiry(log, next_offset).await?;
                    self.reader.consumer.seek(topic, *partition, Offset::At(start))?;
                }
                polled => {
                    let mut records = polled?;
                    records.retain(|record| offsets.contains(&record.offset) && is_chosen(record));
                    self.insert(&records).await?;
                }
            }
            if let Some(position) = self.reader.consumer.position(topic, *partition).filter(|read| *read > next_offset)
            {
                (next_offset, deadline) = (position, Instant::now() + READ_TIMEOUT);
            }
        }
        Ok(())
    }

    /// The start of a log whose record at `offset` has expired since the log was listed.
    async fn start_after_expiry(&self, log: &Log, offset: i64) -> Result<i64> {
        let starts = self.admin.list_offsets(&log.topic, Offset::Earliest).await?;
        let start = starts.iter().find(|start| start.partition == log.partition).and_then(|start| start.offset);
        start.filter(|start| *start > offset).ok_or_else(|| {
            SubscriptionError::Unavailable(format!(
                "{} was truncated while it was read. Nothing was changed; try again",
                log.topic
            ))
        })
    }

    async fn insert(&mut self, records: &[ConsumedRecord]) -> Result<()> {
        let config = self.database.config;
        let mut batch = Batch::default();
        for record in records {
            if record_bytes(record) > config.record_bytes_max {
                self.unreadable += 1;
            } else {
                batch.push(record, config, None);
            }
        }
        if !records.is_empty() {
            self.database.call(&self.insert, &batch.columns()).await?;
        }
        Ok(())
    }

    /// Ends the reading, and returns the number of unreadable records. The transaction stays open.
    pub(super) async fn finish(self) -> Result<u64> {
        drop(self.reader);
        self.database.bulk_value::<()>(&format!("ANALYZE {TABLE} (hash, content, history, lane, type, topic)")).await?;
        Ok(self.unreadable)
    }
}

/// A condition that holds if the row `e` of the table of events has the key of a copied record. It saves computing digests.
pub(super) fn has_chosen_key() -> String {
    format!("EXISTS (SELECT FROM {TABLE} k WHERE coalesce(k.lane, 0) = coalesce(e.lane, 0))")
}

/// A condition that holds if the row `s` of the skipped events belongs to the copied record `c`. Earlier revisions
/// have stored the lane as the variant.
pub(super) fn is_skipped(database: &Database<'_>) -> String {
    let fingerprint = database.name("_fingerprint");
    format!(
        "s.fingerprint = {fingerprint}(c.topic, c.partition, c.record_offset, c.id, c.type) AND s.variant IN (c.variant, coalesce(c.lane, 0))"
    )
}

/// A statement that deletes the rows `s` of the skipped events that `selection` chooses, and corrects their types' counts.
/// It returns their number, and needs the lock.
pub(super) fn forget_skipped(database: &Database<'_>, selection: &str) -> String {
    let [skipped, types] = ["_skipped", "_types"].map(|suffix| database.name(suffix));
    format!(
        "WITH forgotten AS (DELETE FROM {skipped} s {selection} RETURNING s.name, s.is_discarded), counted AS (
            UPDATE {types} t SET skipped = greatest(t.skipped - f.events, 0)
            FROM (SELECT name, count(*) AS events FROM forgotten WHERE NOT is_discarded GROUP BY name) f WHERE t.name = f.name)
         SELECT count(*) FROM forgotten"
    )
}
