//! Publishes an outbox table that the service has dropped and created again, as an ORM may do at each start.
//!
//! A publication that names its tables loses a dropped one, and the stream omits the new table's rows until it is added. So one
//! transaction locks the table, adds it, and deletes and inserts the rows that it has. They then arrive once and in order.
//!
//! A table that may be a copy of the former one is left to an operator, because its rows have been published.

use pillion_trace_context::causes;
use tokio_postgres::error::SqlState;

use super::LOG_TARGET;
use crate::catalog::{OutboxTable, PublishedTable, other_publications};
use crate::config::{Autocreate, ConnectorConfig, Delivery};
use crate::postgres::profile::REPUBLISH_TABLE;
use crate::postgres::quoting::{array, identifier};
use crate::postgres::{Client, Control, ControlError};
use crate::publish::inspection;
use crate::source::polling::identity;
use crate::source::stored::Chronology;
use crate::source::{ReplicationError, of_control};

/// The service's writes wait while the rows are rewritten.
const TABLE_BYTES_MAX: i64 = 16 << 20;
/// A shorter id may come from a sequence, which starts again in the new table.
const UNIQUE_ID_BYTES: usize = 16;

/// Returns a row if the role may add table `$1` to publication `$2`, and the table is new: the former table `$4` is gone, or
/// else the table is newer than the changes of slot `$3`. A system column keeps the `xmin` of the table's creation. A rename
/// changes that of the row type, and `pg_restore` adds the primary key in a later transaction.
const IS_NEW: &str = "select from pg_class c join pg_type t on t.oid = c.reltype
        join pg_attribute created on created.attrelid = c.oid and created.attnum = -1
        join pg_constraint key on key.conrelid = c.oid and key.contype = 'p', pg_publication p, pg_replication_slots s
    where c.oid = $1::oid and pubname = $2 and slot_name = $3
      and pg_has_role(relowner, 'USAGE') and pg_has_role(pubowner, 'USAGE')
      and relkind = 'r' and relpersistence = 'p' and not relispartition and not relhassubclass
      and t.xmin = created.xmin and key.xmin = created.xmin and p.oid < c.oid
      and case when $4::oid is null then age(created.xmin) between 0 and age(s.catalog_xmin)
          else not exists (select from pg_class where oid = $4::oid) end";

/// Whether table `$1` is empty, its size, whether a rewrite of its rows has other effects, and its writable columns.
const CONTENTS: &str = "select pg_relation_size(c.oid) = 0, pg_table_size(c.oid),
        relhasrules or relrowsecurity or exists (select from pg_constraint where confrelid = c.oid)
            or exists (select from pg_trigger where tgrelid = c.oid and not tgisinternal),
        (select string_agg(quote_ident(attname), ', ') from pg_attribute
         where attrelid = c.oid and attnum > 0 and not attisdropped and attgenerated = '')
    from pg_class c where c.oid = $1::oid";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Unchanged,
    Published,
    /// It was added, but some of its rows may have been deleted before that.
    PublishedWithGap,
}

/// Whether the settings allow it. `former` is the table of the same name that this process has seen in the publication.
fn is_allowed(config: &ConnectorConfig, former: Option<PublishedTable>) -> bool {
    // `pillion dev` has a trigger for this.
    if config.kafka.tolerates_missing_columns || !config.autocreate().is_none_or(Autocreate::adds_tables) {
        return false;
    }
    match former {
        // A row filter or a column list is dropped with its table, and may have kept data private.
        Some(former) => !former.is_restricted,
        None => (config.auto_init || config.autocreate().is_some()) && !config.takes_slot_over(),
    }
}

/// Adds `table` to the publication together with its rows, if it has replaced the outbox.
pub(super) async fn publish(
    control: &Control,
    config: &ConnectorConfig,
    table: &OutboxTable,
    former: Option<PublishedTable>,
) -> Result<Outcome, ReplicationError> {
    let candidate = Candidate { client: control.client(), config, table, former };
    if !is_allowed(config, former) || !candidate.is_new().await.map_err(of_control)? {
        return Ok(Outcome::Unchanged);
    }
    let last_id = last_published_id(control, config, table).await?;
    let outcome = candidate.add(last_id.as_deref()).await;
    let end = if outcome.is_ok() { "COMMIT" } else { "ROLLBACK" };
    control.client().batch_execute(end).await.map_err(|error| of_control(error.into()))?;
    match outcome {
        Ok(Outcome::Unchanged) => Ok(Outcome::Unchanged),
        Ok(outcome) => {
            tracing::info!(target: LOG_TARGET, table = %table.name(), "the new outbox table was added to the publication");
            Ok(outcome)
        }
        Err(error) if error.is_retryable() || is_conflict(&error) => Err(ReplicationError::Lost(error.into())),
        Err(error) => {
            let reason = causes::text(&error);
            tracing::warn!(target: LOG_TARGET, table = %table.name(), reason, "the new outbox table cannot be published");
            Ok(Outcome::Unchanged)
        }
    }
}

/// Whether another session is using the table, has dropped it, or has added it.
fn is_conflict(error: &ControlError) -> bool {
    let states = [SqlState::LOCK_NOT_AVAILABLE, SqlState::UNDEFINED_TABLE, SqlState::DUPLICATE_OBJECT];
    error.sql_state().is_some_and(|state| states.contains(state))
}

async fn last_published_id(
    control: &Control,
    config: &ConnectorConfig,
    table: &OutboxTable,
) -> Result<Option<String>, ReplicationError> {
    let name = table.name().to_string();
    let streamed = config.status.progress().anchor().read(|it| Some(it.current.witnesses.get(&name)?.id.clone()));
    if streamed.is_some() || config.delivery == Delivery::AtLeastOnce {
        return Ok(streamed);
    }
    let unreadable = |reason| ReplicationError::Lost(format!("the stored progress cannot be read: {reason}").into());
    let source = identity::source_name(control, config).await.map_err(of_control)?.map_err(unreadable)?;
    let progress = inspection::progress(config, &source).await.map_err(unreadable)?;
    Ok(progress.and_then(|it| it.last_event_id).map(|id| String::from_utf8_lossy(&id).into_owned()))
}

/// Whether a new table may have lost rows. The statistics lag by seconds, so the table's first row is looked for too.
pub(in crate::source) async fn has_deleted_rows(client: &Client, table: &OutboxTable) -> Result<bool, ControlError> {
    let query = format!(
        "select from unnest($1::oid[]) t where pg_stat_get_tuples_deleted(t) > 0 or (pg_relation_size(t) > 0
            and not exists (select from {} o where o.tableoid = t.t and o.ctid = '(0,1)')) limit 1",
        table.name().quoted()
    );
    Ok(client.query_opt(&query, &[&array(table.leaves().map(|it| it.oid))]).await?.is_some())
}

/// An outbox table that is not in the publication.
struct Candidate<'a> {
    client: &'a Client,
    config: &'a ConnectorConfig,
    table: &'a OutboxTable,
    former: Option<PublishedTable>,
}

impl Candidate<'_> {
    async fn is_new(&self) -> Result<bool, ControlError> {
        let oid = self.table.root().oid.to_string();
        let former = self.former.map(|former| former.oid.to_string());
        Ok(self
            .client
            .query_opt(IS_NEW, &[&oid, &self.config.publication, &self.config.slot, &former])
            .await?
            .is_some())
    }

    /// Begins a transaction, which the caller ends.
    async fn add(&self, last_id: Option<&str>) -> Result<Outcome, ControlError> {
        let Self { client, config, table, .. } = self;
        let name = table.name().quoted();
        client.batch_execute(&format!("BEGIN; {REPUBLISH_TABLE} LOCK {name} IN EXCLUSIVE MODE")).await?;
        let Some(contents) = client.query_opt(CONTENTS, &[&table.root().oid.to_string()]).await? else {
            return Ok(Outcome::Unchanged);
        };
        let is_empty: bool = contents.try_get(0)?;
        let is_too_large = contents.try_get::<_, i64>(1)? > TABLE_BYTES_MAX;
        // The reader of another publication would get the rows twice.
        let has_other_effects = contents.try_get(2)?
            || !other_publications(client, &config.publication, &[table.root().oid]).await?.is_empty();
        if !is_empty && (is_too_large || has_other_effects || self.is_copy(last_id).await?) {
            return Ok(Outcome::Unchanged);
        }
        let has_gap = has_deleted_rows(client, table).await?;
        client
            .batch_execute(&format!("ALTER PUBLICATION {} ADD TABLE {name}", identifier(&config.publication)))
            .await?;
        if !is_empty {
            self.rewrite_rows(contents.try_get(3)?).await?;
        }
        Ok(if has_gap { Outcome::PublishedWithGap } else { Outcome::Published })
    }

    /// Whether the table has the last published event. After a drop that this process has seen, a short id counts only if the
    /// transaction that created the table has written it.
    async fn is_copy(&self, last_id: Option<&str>) -> Result<bool, ControlError> {
        let Some(id) = last_id else { return Ok(false) };
        let is_conclusive = id.len() >= UNIQUE_ID_BYTES || self.former.is_none();
        let query = format!(
            "select from {} o join pg_attribute created on created.attrelid = o.tableoid and created.attnum = -1
             where o.{}::text = $1 and ({is_conclusive} or o.xmin = created.xmin) limit 1",
            self.table.name().quoted(),
            identifier(&self.config.router.event_id)
        );
        Ok(self.client.query_opt(&query, &[&id]).await?.is_some())
    }

    async fn rewrite_rows(&self, columns: &str) -> Result<(), ControlError> {
        let chronology = Chronology::read(self.client, self.table.name(), &self.config.router).await?;
        let exact_time = if chronology.has_exact_times() { chronology.insert_time() } else { None };
        let first = chronology.sequence().or(exact_time).map_or(String::new(), |column| column.quoted() + ",");
        let name = self.table.name().quoted();
        let query = format!(
            "select array(select ctid from {name} order by {first} age(xmin) desc, cmin::text::int8, ctid)::text"
        );
        let order: String = self.client.query_one(&query, &[]).await?.try_get(0)?;
        // A savepoint gives the rows a later transaction id than the publication's entry, which shows pruning that they are streamed.
        self.client.batch_execute("SAVEPOINT rewrite").await?;
        let rewrite = format!(
            "WITH taken AS (DELETE FROM {name} RETURNING ctid AS pillion_tuple, {columns})
             INSERT INTO {name} ({columns}) OVERRIDING SYSTEM VALUE
             SELECT {columns} FROM taken
             LEFT JOIN unnest($1::tid[]) WITH ORDINALITY places (pillion_tuple, pillion_place) USING (pillion_tuple)
             ORDER BY pillion_place"
        );
        self.client.execute(&rewrite, &[&order]).await?;
        Ok(())
    }
}
