//! The outbox tables in one snapshot, and a cursor over the rows that may be unpublished, in the order of their writing.

use std::collections::BTreeMap;

use super::Attempt;
use super::assessment::Assessment;
use super::bound::{Bound, CLOCK_MARGIN_MS, DAY_MS, Updates};
use super::error::{RecoveryError, Result};
use crate::catalog::PUBLICATION_CHANGE;
use crate::config::ConnectorConfig;
use crate::postgres::pgoutput::Cell;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, ControlError};
use crate::progress::anchor::{Witness, Witnesses};
use crate::source::stored::{
    self, COMMIT_TIME, Chronology, NEXT_TRANSACTION, Order, Rows, Start, Table, TableReader, TransactionIds,
    count_updates, has_recorded_updates, limit_row, mark_withheld, widen,
};

const FETCH_ROWS: u32 = 4096;
const NO_TIME: &str = "NULL::timestamptz";

/// The tables, which are locked until the transaction ends.
pub(super) struct Outbox<'a> {
    pub(super) client: &'a Client,
    config: &'a ConnectorConfig,
    pub(super) tables: Vec<Table>,
    /// For each table.
    chronologies: Vec<Chronology>,
    pub(super) next_xid: u64,
    /// A time by which every row in the snapshot was committed.
    pub(super) now_ms: i64,
}

/// The result of [`Outbox::select`].
pub(super) struct Selected {
    /// Whether the times contradict the numbers by which the candidates are ordered.
    pub(super) has_doubtful_order: bool,
}

/// A row that may be unpublished.
pub(super) struct Candidate {
    /// An index into [`Outbox::tables`].
    pub(super) table: usize,
    pub(super) time_ms: Option<i64>,
    pub(super) xid: u32,
    /// Its place in the order of commits or of insertion, if that order may be truer than the one in use.
    pub(super) other_order: Option<i64>,
    /// Whether it precedes the bound, and was selected only for its id.
    pub(super) precedes_bound: bool,
    pub(super) cells: Vec<Cell>,
}

/// One pass over the candidates. Every pass returns the same rows in the same order.
pub(super) struct Candidates<'a> {
    outbox: &'a Outbox<'a>,
    rows: Rows,
    /// The next fetch, which the server prepares meanwhile. Its rows wait in the socket.
    ahead: Option<Rows>,
    fetched: u32,
}

impl<'a> Outbox<'a> {
    /// Begins a transaction, in an exported snapshot if one is given.
    pub(super) async fn open(
        Attempt { connector, control, .. }: &'a Attempt<'a>,
        snapshot: Option<&str>,
    ) -> Result<Self> {
        let client = control.client();
        client.batch_execute(&stored::begin(snapshot)).await?;
        let tables = TableReader::new(&connector.tables, &connector.publication).open(client).await?;
        let mut chronologies = Vec::new();
        for table in &tables {
            chronologies.push(Chronology::read(client, table.name(), &connector.router).await?);
        }
        let now = format!("select {NEXT_TRANSACTION}, ceil(1000 * extract(epoch from clock_timestamp()))::int8");
        let now = client.query_one(&now, &[]).await?;
        let (next_xid, now_ms) = (now.try_get::<_, i64>(0)?.unsigned_abs(), now.try_get(1)?);
        Ok(Self { client, config: connector, tables, chronologies, next_xid, now_ms })
    }

    pub(super) fn has_times(&self) -> bool {
        self.chronologies.iter().all(|table| table.insert_time().is_some())
    }

    /// Whether the server fills in the times. An application may store any time.
    pub(super) fn has_default_times(&self) -> bool {
        self.chronologies.iter().all(|table| table.insert_time().is_some_and(|it| it.has_default()))
    }

    /// Whether each row has the time of its insert, and not of its transaction's start or of another clock.
    pub(super) fn has_exact_times(&self) -> bool {
        self.chronologies.iter().all(Chronology::has_exact_times)
    }

    pub(super) fn has_exact_order(&self) -> bool {
        self.chronologies.iter().all(|table| table.has_exact_order(self.tables.len()))
    }

    /// Whether a table without times is known to have been updated, which makes its rows look new.
    pub(super) async fn has_untimed_updates(&self) -> Result<bool> {
        let untimed = self.tables.iter().zip(&self.chronologies).filter(|(_, it)| it.insert_time().is_none());
        Ok(count_updates(self.client, untimed.map(|(table, _)| &table.catalog)).await? > 0)
    }

    /// Whether every table has a row of an earlier transaction.
    pub(super) async fn has_rows_before(&self, xid: u64) -> Result<bool> {
        let is_earlier = TransactionIds::Xmin { next: self.next_xid }.below(xid);
        let exists =
            self.tables.iter().map(|it| format!(" and exists (select from {} where {is_earlier})", it.quoted()));
        Ok(self.client.query_one(&format!("select true{}", exists.collect::<String>()), &[]).await?.try_get(0)?)
    }

    /// Whether transaction `xid` or a later one has changed the publication, or added one of the tables to it.
    pub(super) async fn has_publication_changed_since(&self, xid: u64) -> Result<bool> {
        let changed = self.client.query_opt(PUBLICATION_CHANGE, &[&self.config.publication]).await?;
        let changed: Option<i64> = changed.map(|row| row.try_get(0)).transpose()?;
        let members = self.tables.iter().flat_map(|table| &table.catalog.members);
        let mut changes = members.filter_map(|member| member.published.as_ref()?.added_by).chain(changed);
        Ok(changes.any(|change| widen(change as u32, self.next_xid) >= xid))
    }

    /// The table of a witness, which may have been named after a partition.
    pub(super) fn table_of(&self, name: &str) -> Option<usize> {
        self.tables.iter().position(|table| table.catalog.members.iter().any(|it| it.name.to_string() == name))
    }

    /// The witnesses that are still there, with their current transaction ids.
    pub(super) async fn find(&self, witnesses: &Witnesses) -> Result<Witnesses> {
        let mut found = BTreeMap::new();
        for (name, witness) in witnesses {
            let Some(index) = self.table_of(name) else { continue };
            // After a restore, a later row may have the same id.
            let is_later = format!("{} > {}", self.time(index), timestamp(witness.time_ms + CLOCK_MARGIN_MS));
            let (table, id) = (self.tables[index].quoted(), identifier(&self.config.router.event_id));
            let query = format!(
                "select xmin::text::int8 from {table} where {id} = {} and ({is_later}) is not true limit 1",
                literal(&witness.id)
            );
            if let Some(row) = self.client.query_opt(&query, &[]).await? {
                found.insert(name.clone(), Witness { xid: row.try_get::<_, i64>(0)? as u32, ..witness.clone() });
            }
        }
        Ok(found)
    }

    /// The time of the newest row before `time_ms`.
    pub(super) async fn last_time_before(&self, time_ms: i64) -> Result<Option<i64>> {
        let of_table = |(index, table): (usize, &Table)| {
            format!("(select max({0}) from {1} where {0} < {2})", self.time(index), table.quoted(), timestamp(time_ms))
        };
        let times = Vec::from_iter(self.tables.iter().enumerate().map(of_table)).join(", ");
        Ok(self
            .client
            .query_one(&format!("select {}", milliseconds(&format!("greatest({times})"))), &[])
            .await?
            .try_get(0)?)
    }

    /// The ids that no table has.
    pub(super) async fn lacking(&self, ids: Vec<String>) -> Result<Vec<String>> {
        self.lacking_until(ids, None).await
    }

    /// The ids that no table has in a row that was written by `time_ms`. A row without a time counts as early enough.
    pub(super) async fn lacking_until(&self, ids: Vec<String>, time_ms: Option<i64>) -> Result<Vec<String>> {
        let id = identifier(&self.config.router.event_id);
        let except = self.tables.iter().enumerate().map(|(index, table)| {
            let is_later =
                time_ms.map_or("false".to_owned(), |ms| format!("{} > {}", self.time(index), timestamp(ms + 1)));
            format!(" except select {id}::text from {} where ({is_later}) is not true", table.quoted())
        });
        let query = format!("select json_array_elements_text($1::json){} order by 1", except.collect::<String>());
        let rows = self.client.query(&query, &[&serde_json::Value::from(ids).to_string()]).await?;
        rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
    }

    /// Selects the candidates. The server scans each table once, and keeps the sorted result for every pass.
    /// `has_forked` means that the server was promoted since the bound. The rows of `further_ids` are candidates in any case.
    pub(super) async fn select(
        &self,
        assessment: &Assessment,
        has_forked: bool,
        further_ids: &[String],
    ) -> Result<Selected> {
        let bound = assessment.bound;
        let (mut sort_keys, mut has_doubtful_order) = (Vec::new(), false);
        for (table, chronology) in self.chronologies.iter().enumerate() {
            let order = self.order(table, &assessment.witnesses).await?;
            // Only exact times can take the place of the numbers.
            has_doubtful_order |=
                order == Order::Doubtful || order == Order::Restarted && !chronology.has_exact_times();
            sort_keys.push(self.sort_keys(table, order));
        }

        let ids = self.transaction_ids(&bound).await?;
        let (commit_key, other_order) = self.orders(&bound, &ids, has_forked).await?;

        // Five values precede the columns, and the sizes of the withheld values follow them.
        let width = self.tables.iter().map(|table| table.relation.columns.len()).max().unwrap_or(0) + 6;
        let has_further_id = self.has_id_among(further_ids);
        let of_table = |(index, table): (usize, &Table)| {
            let time = self.time(index);
            let follows_bound = self.follows_bound(index, &bound, &ids);
            let condition = format!("{follows_bound} OR {has_further_id}");
            let precedes_bound = format!("(({follows_bound}) IS NOT TRUE)::int");
            let leading = [&*index.to_string(), &milliseconds(&time), "xmin", &other_order[index], &precedes_bound];
            let columns = table.limited_values(self.config.row_bytes_max);
            // A union needs equal types, but converting to text before the sort is slow.
            let values = if self.tables.len() == 1 {
                table.select_list(&leading, columns)
            } else {
                texts(table, &leading, &columns, width)
            };
            format!(
                "SELECT {values}, {commit_key} AS committed, {}, {} AS writer, cmin::text::int8 AS command, tableoid AS leaf, ctid AS tuple FROM {} WHERE {} AND ({condition})",
                sort_keys[index],
                ids.value(),
                table.quoted(),
                table.filter,
            )
        };
        let rows = Vec::from_iter(self.tables.iter().enumerate().map(of_table)).join(" UNION ALL ");
        let columns = Vec::from_iter((0..width).map(|index| format!("c{index}"))).join(", ");
        // The rows without a commit time were written before the server began to record it.
        let order = "committed NULLS FIRST, place NULLS FIRST, number, writer, command, leaf, tuple";
        let query = format!("SELECT {columns} FROM ({rows}) candidates ({columns}) ORDER BY {order}");
        let settings = "SET LOCAL cursor_tuple_fraction = 1; SET LOCAL jit = off";
        self.client.batch_execute(&format!("{settings}; DECLARE candidates SCROLL CURSOR FOR {query}")).await?;
        Ok(Selected { has_doubtful_order })
    }

    /// The ids of the transactions that inserted the rows, if all tables have recorded them throughout the gap. Otherwise an
    /// updated row has the id of its last update.
    async fn transaction_ids(&self, bound: &Bound) -> Result<TransactionIds> {
        let next = self.next_xid;
        let Some(since) = bound.xid else { return Ok(TransactionIds::Xmin { next }) };
        for table in &self.tables {
            if !has_recorded_updates(self.client, &table.catalog, since, next).await? {
                return Ok(TransactionIds::Xmin { next });
            }
        }
        Ok(TransactionIds::Original { next })
    }

    /// SQL: whether a row of this table may be unpublished.
    fn follows_bound(&self, table: usize, bound: &Bound, ids: &TransactionIds) -> String {
        let time = self.time(table);
        match (bound.xid, self.chronologies[table].insert_time()) {
            // A server that went back in time gives out the same transaction ids again.
            (Some(xid), Some(column)) if column.has_default() => {
                format!(
                    "{} OR {time} BETWEEN {} AND clock_timestamp()",
                    ids.at_least(xid),
                    timestamp(bound.time_ms + 1)
                )
            }
            (Some(xid), _) => ids.at_least(xid),
            (None, _) => format!("({time} < {}) IS NOT TRUE", timestamp(bound.time_ms - DAY_MS)),
        }
    }

    /// SQL: whether a row has one of these ids.
    fn has_id_among(&self, ids: &[String]) -> String {
        if ids.is_empty() {
            return "false".to_owned();
        }
        let list = Vec::from_iter(ids.iter().map(|id| literal(id))).join(", ");
        format!("{}::text IN ({list})", identifier(&self.config.router.event_id))
    }

    /// SQL for the first sort key, and for each table's numbers of another order. If a key's rows contradict that order, either
    /// may be the true one, and the rows are reported.
    ///
    /// Commit times give the true order, except that a copy has those of the copying, and an update replaces a row's.
    async fn orders(&self, bound: &Bound, ids: &TransactionIds, has_forked: bool) -> Result<(String, Vec<String>)> {
        let micros = |time: &str| format!("(1000000 * extract(epoch FROM {time}))::int8");
        let for_all = |numbers: String| vec![numbers; self.tables.len()];
        if bound.xid.is_none() || !self.chronologies.iter().all(Chronology::has_commit_times) {
            return Ok((NO_TIME.to_owned(), for_all(micros(NO_TIME))));
        }
        if let TransactionIds::Original { .. } = ids {
            return Ok((format!("pg_xact_commit_timestamp({})", ids.xid()), for_all(micros(NO_TIME))));
        }
        let count = count_updates(self.client, self.tables.iter().map(|table| &table.catalog)).await?;
        // A standby counts no updates, and a crash resets the counts.
        let has_statistics_of_gap = !has_forked && self.has_statistics_since(bound.time_ms).await?;
        let insertion = |(index, chronology): (usize, &Chronology)| match chronology.sequence() {
            Some(sequence) if self.tables.len() == 1 => format!("({})::int8", chronology.row_number(sequence)),
            _ => micros(&self.time(index)),
        };
        let (key, other_order) = match bound.updates_in_gap(count, has_statistics_of_gap) {
            Updates::Excluded => (COMMIT_TIME, for_all(micros(NO_TIME))),
            Updates::Unknown => (COMMIT_TIME, self.chronologies.iter().enumerate().map(insertion).collect()),
            Updates::Counted => (NO_TIME, for_all(micros(COMMIT_TIME))),
        };
        Ok((key.to_owned(), other_order))
    }

    async fn has_statistics_since(&self, time_ms: i64) -> Result<bool> {
        let query = format!(
            "select from pg_stat_bgwriter server, pg_stat_database own
             where datname = current_database() and greatest(server.stats_reset, own.stats_reset) < {}",
            timestamp(time_ms)
        );
        Ok(self.client.query_opt(&query, &[]).await?.is_some())
    }

    pub(super) async fn candidates(&self) -> Result<Candidates<'_>> {
        self.client.batch_execute("MOVE ABSOLUTE 0 IN candidates").await?;
        Ok(Candidates { outbox: self, rows: self.fetch().await?, ahead: Some(self.fetch().await?), fetched: 0 })
    }

    /// One candidate, by its number from 0.
    pub(super) async fn candidate(&self, number: u32) -> Result<Option<Candidate>> {
        let rows = self.tables[0].rows(self.client, &format!("FETCH ABSOLUTE {} FROM candidates", number + 1)).await?;
        Candidates { outbox: self, rows, ahead: None, fetched: 0 }.next().await
    }

    async fn fetch(&self) -> std::result::Result<Rows, ControlError> {
        self.tables[0].rows(self.client, &format!("FETCH {FETCH_ROWS} FROM candidates")).await
    }

    fn time(&self, table: usize) -> String {
        self.chronologies[table].insert_time().map_or("NULL::timestamptz".to_owned(), |it| it.quoted())
    }

    /// Judges the order of a table's rows after its witness.
    async fn order(&self, table: usize, witnesses: &Witnesses) -> Result<Order> {
        let witness = witnesses.iter().find(|(name, _)| self.table_of(name) == Some(table));
        let start = witness.map(|(_, witness)| Start {
            id_column: &self.config.router.event_id,
            id: &witness.id,
            committed_ms: Some(witness.time_ms),
        });
        Ok(self.chronologies[table].order(self.client, start).await?)
    }

    /// SQL for the columns `place` and `number`, which order a table's rows in that precedence.
    fn sort_keys(&self, table: usize, order: Order) -> String {
        let time = self.time(table);
        let chronology = &self.chronologies[table];
        let sequence = if self.tables.len() == 1 { chronology.sequence() } else { chronology.identity() };
        let by_time = format!("{time} AS place, NULL::int8 AS number");
        let Some(sequence) = sequence else { return by_time };

        let number = chronology.row_number(sequence);
        if order == Order::Restarted && chronology.has_exact_times() {
            by_time
        } else if self.tables.len() == 1 {
            format!("{number} AS place, {time} AS number")
        } else if self.has_exact_times() {
            // Only times compare across tables. The running maximum keeps each table's own rows in their sequence.
            format!("max({time}) OVER (ORDER BY {number}, {time}) AS place, {number} AS number")
        } else {
            by_time
        }
    }
}

impl Candidates<'_> {
    pub(super) async fn next(&mut self) -> Result<Option<Candidate>> {
        if self.fetched == FETCH_ROWS
            && let Some(ahead) = self.ahead.take()
        {
            self.rows.next().await?;
            (self.rows, self.ahead, self.fetched) = (ahead, Some(self.outbox.fetch().await?), 0);
        }
        let Some(mut cells) = self.rows.next().await? else { return Ok(None) };
        self.fetched += 1;
        let number = |index: usize| match cells.get(index)? {
            Cell::Text(text) => str::from_utf8(text).ok()?.parse::<i64>().ok(),
            _ => None,
        };
        let table =
            number(0).and_then(|index| usize::try_from(index).ok()).filter(|index| *index < self.outbox.tables.len());
        let (Some(table), time_ms, Some(xid)) = (table, number(1), number(2)) else {
            return Err(RecoveryError::Refused("the server returned a malformed row".to_owned()));
        };
        let (other_order, precedes_bound) = (number(3), number(4) == Some(1));
        cells.drain(..5);
        cells.truncate(self.outbox.tables[table].relation.columns.len() + 1);
        mark_withheld(&mut cells);
        limit_row(&mut cells, self.outbox.config.row_bytes_max);
        Ok(Some(Candidate { table, time_ms, xid: xid as u32, other_order, precedes_bound, cells }))
    }
}

/// A select list of `width` values of type `text`.
fn texts(table: &Table, leading: &[&str], columns: &[String], width: usize) -> String {
    let columns = columns.iter().map(|value| table.text(value));
    let values = leading.iter().map(|value| table.text(value)).chain(columns);
    Vec::from_iter(values.chain(std::iter::repeat("NULL::text".to_owned())).take(width)).join(", ")
}

fn timestamp(time_ms: i64) -> String {
    format!("to_timestamp({time_ms} / 1000.0)")
}

fn milliseconds(time: &str) -> String {
    format!("CASE WHEN isfinite({time}) THEN floor(1000 * extract(epoch FROM {time}))::int8 END")
}
