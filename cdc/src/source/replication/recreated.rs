//! Publishes an outbox table that the service has dropped and created again, as an ORM may do at each start.
//!
//! A publication that names its tables loses a dropped one, and the stream omits the new table's rows until it is added. So one
//! transaction locks the table, adds it, and deletes and inserts the rows that it has. They then precede all later rows.
//!
//! A table that may be a copy of the former one is left to an operator, because its rows have been published.

use pillion_trace_context::causes;
use tokio_postgres::error::SqlState;

use crate::catalog::{OutboxTable, PublishedTable, other_publications};
use crate::config::{Autocreate, ConnectorConfig, Delivery};
use crate::handle::Connector;
use crate::postgres::profile::REPUBLISH_TABLE;
use crate::postgres::quoting::{array, identifier};
use crate::postgres::{Client, Control, ControlError};
use crate::publish::inspection;
use crate::setup::original_xmin;
use crate::source::stored::Chronology;
use crate::source::{ReplicationError, of_control};

/// The service's writes wait while the rows are rewritten.
const TABLE_BYTES_MAX: i64 = 16 << 20;
/// A shorter id may come from a sequence, which starts again in the new table.
const UNIQUE_ID_BYTES: usize = 16;

const DELETED_ROWS: &str = "rows of the new outbox table may have been deleted before it joined the publication; only the service can write them again";
const UNCLEAR_ORDER: &str =
    "the first events of the new outbox table may be out of order, because it has no identity column";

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
/// Pillion's own trigger `$2` and its column `$3` are ignored.
const CONTENTS: &str = "select pg_relation_size(c.oid) = 0, pg_table_size(c.oid),
        relhasrules or relrowsecurity or exists (select from pg_constraint where confrelid = c.oid)
            or exists (select from pg_trigger where tgrelid = c.oid and not tgisinternal and tgname <> $2),
        (select string_agg(quote_ident(attname), ', ') from pg_attribute
         where attrelid = c.oid and attnum > 0 and not attisdropped and attgenerated = '' and attname <> $3)
    from pg_class c where c.oid = $1::oid";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Unchanged,
    /// It was added. `risk` describes what may have happened to its earlier rows.
    Published {
        risk: Option<&'static str>,
    },
}

/// Whether the settings allow it. `former` is the table of the same name that this process has seen in the publication.
fn is_allowed(config: &ConnectorConfig, former: Option<PublishedTable>) -> bool {
    // `pillion dev` has a trigger for this.
    if config.tolerates_missing_columns || !config.autocreate().is_none_or(Autocreate::adds_tables) {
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
    connector: &Connector,
    table: &OutboxTable,
    former: Option<PublishedTable>,
) -> Result<Outcome, ReplicationError> {
    let candidate = Candidate { client: control.client(), config: connector, table, former };
    if !is_allowed(connector, former) || !candidate.is_new().await.map_err(of_control)? {
        return Ok(Outcome::Unchanged);
    }
    let last_id = last_published_id(control, connector, table).await?;
    let outcome = candidate.add(last_id.as_deref()).await;
    let end = if outcome.is_ok() { "COMMIT" } else { "ROLLBACK" };
    control.client().batch_execute(end).await.map_err(|error| of_control(error.into()))?;
    match outcome {
        Ok(Outcome::Unchanged) => Ok(Outcome::Unchanged),
        Ok(outcome) => {
            tracing::info!(table = %table.name(), "the new outbox table was added to the publication");
            Ok(outcome)
        }
        Err(error) if error.is_retryable() || is_conflict(&error) => Err(ReplicationError::Lost(error.into())),
        Err(error) => {
            let reason = causes::text(&error);
            tracing::warn!(table = %table.name(), reason, "the new outbox table cannot be published");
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
    connector: &Connector,
    table: &OutboxTable,
) -> Result<Option<String>, ReplicationError> {
    let name = table.name().to_string();
    let streamed = connector.status.progress().anchor().current.witnesses.get(&name).map(|witness| witness.id.clone());
    if streamed.is_some() || connector.delivery == Delivery::AtLeastOnce {
        return Ok(streamed);
    }
    let unreadable = |reason| ReplicationError::Lost(format!("the stored progress cannot be read: {reason}").into());
    let source = super::source_name(control, connector).await?;
    let progress = inspection::progress(connector, &source).await.map_err(unreadable)?;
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
        let oid = table.root().oid.to_string();
        let Some(contents) =
            client.query_opt(CONTENTS, &[&oid, &original_xmin::TRIGGER, &original_xmin::COLUMN]).await?
        else {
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
        let mut risk = has_deleted_rows(client, table).await?.then_some(DELETED_ROWS);
        client
            .batch_execute(&format!("ALTER PUBLICATION {} ADD TABLE {name}", identifier(&config.publication)))
            .await?;
        if !is_empty {
            let (order, is_certain) = self.order().await?;
            if !is_certain {
                risk.get_or_insert(UNCLEAR_ORDER);
            }
            self.rewrite_rows(contents.try_get(3)?, &order).await?;
        }
        Ok(Outcome::Published { risk })
    }

    /// Whether the table was filled before it got its primary key, as by a dump, or has the last published event. After a drop
    /// that this process has seen, a short id counts only if it was written together with the table, or if the key's
    /// name has a number, which shows that both tables existed at once.
    async fn is_copy(&self, last_id: Option<&str>) -> Result<bool, ControlError> {
        let is_conclusive = last_id.is_some_and(|id| id.len() >= UNIQUE_ID_BYTES) || self.former.is_none();
        let query = format!(
            "select from {name} o join pg_constraint key on key.conrelid = o.tableoid and key.contype = 'p'
             where o.xmin = key.xmin and o.cmin::text::int8 < key.cmin::text::int8
                or o.{id}::text = $1 and ({is_conclusive} or o.xmin = key.xmin or key.conname ~ '_pkey[0-9]+$')
             limit 1",
            name = self.table.name().quoted(),
            id = identifier(&self.config.router.event_id)
        );
        Ok(self.client.query_opt(&query, &[&last_id]).await?.is_some())
    }

    /// SQL for the order in which the rows were written, and whether that is certain for each key.
    ///
    /// Without a column for it, rows in one page are in the order of their insertion, unless an update has moved one and left
    /// a hole. A later row may go to an earlier page, so across pages the transactions' order has to agree.
    async fn order(&self) -> Result<(String, bool), ControlError> {
        const BY_TRANSACTION: &str = "age(xmin) desc, cmin::text::int8, ctid";
        let chronology = Chronology::read(self.client, self.table.name(), &self.config.router).await?;
        let exact_time = if chronology.has_exact_times() { chronology.insert_time() } else { None };
        if let Some(column) = chronology.sequence().or(exact_time) {
            return Ok((format!("{}, {BY_TRANSACTION}", column.quoted()), true));
        }
        let key_name = &self.config.router.event_key;
        let key = if self.table.attribute(key_name).is_some() { identifier(key_name) } else { "ctid".to_owned() };
        let query = format!(
            "select bool_and(page = 0) is true, bool_or(previous > tuple) is true, bool_or(follows_hole and has_siblings) is true
             from (select ctid as tuple, (ctid::text::point)[0] as page,
                    (ctid::text::point)[1] > row_number() over (partition by (ctid::text::point)[0] order by ctid) as follows_hole,
                    count({key}) over (partition by {key}::text) > 1 as has_siblings,
                    lag(ctid) over (partition by coalesce({key}::text, ctid::text) order by {BY_TRANSACTION}) as previous
                 from {}) places",
            self.table.name().quoted()
        );
        let row = self.client.query_one(&query, &[]).await?;
        let is_one_page: bool = row.try_get(0)?;
        let orders_differ: bool = row.try_get(1)?;
        let may_have_moved: bool = row.try_get(2)?;
        let order = if is_one_page { "ctid" } else { BY_TRANSACTION };
        Ok((order.to_owned(), !may_have_moved && (is_one_page || !orders_differ)))
    }

    async fn rewrite_rows(&self, columns: &str, order: &str) -> Result<(), ControlError> {
        let name = self.table.name().quoted();
        let query = format!("select array(select ctid from {name} order by {order})::text");
        let tuples: String = self.client.query_one(&query, &[]).await?.try_get(0)?;
        // A savepoint gives the rows a later transaction id than the publication's entry, which shows pruning that they are streamed.
        self.client.batch_execute("SAVEPOINT rewrite").await?;
        let rewrite = format!(
            "WITH taken AS (DELETE FROM {name} RETURNING ctid AS pillion_tuple, {columns})
             INSERT INTO {name} ({columns}) OVERRIDING SYSTEM VALUE
             SELECT {columns} FROM taken
             LEFT JOIN unnest($1::tid[]) WITH ORDINALITY places (pillion_tuple, pillion_place) USING (pillion_tuple)
             ORDER BY pillion_place"
        );
        self.client.execute(&rewrite, &[&tuples]).await?;
        Ok(())
    }
}
