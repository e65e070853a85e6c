//! Reads the outbox tables in one snapshot, and routes each row as the connector does to find its topic and id.

use std::str::FromStr;

use super::covered::{self, Covered};
use super::entries::{Flags, Id, Key, NO_TOPIC, Place, Row, TopicNames};
use super::report::{Audit, Unverifiable};
use super::{AuditError, AuditStage, Context};
use crate::postgres::pgoutput::Cell;
use crate::postgres::{ControlError, Lsn, ask};
use crate::preflight::schemas::with_schemas;
use crate::progress::SourceName;
use crate::readback::Sorter;
use crate::router::{Poison, PoisonContent, TableLayout};
use crate::source::polling::identity;
use crate::source::stored::{self, Chronology, Table, TableReader};

/// The system columns that [`place`] reads.
pub(super) const PLACE_COLUMNS: [&str; 4] = ["xmin", "cmin", "tableoid", "ctid"];
/// Every topic accepts a record of this size.
const SMALL_EVENT_BYTES: usize = 4096;

/// The result of reading the tables.
pub(super) struct Scan {
    pub(super) source: SourceName,
    pub(super) table_count: usize,
    pub(super) topics: TopicNames,
    pub(super) rows: Sorter<Row>,
}

/// SQL expressions over one table's rows.
struct Expressions {
    /// The row's time in microseconds since the Unix epoch; NULL if it is unknown or in the future.
    time: String,
    is_in_scope: String,
    predates_publication: String,
    has_filter: bool,
}

struct Scanner<'a> {
    context: Context<'a>,
    scan: Scan,
    covered: Covered,
    done: u64,
    total: u64,
}

/// Reads every row. Those that cannot be looked up in a topic are added to `report`.
pub(super) async fn scan(context: Context<'_>, report: &mut Audit) -> Result<Scan, AuditError> {
    let (config, client) = (context.config, context.control.client());
    let source = identity::source_name(context.control, config).await?.map_err(AuditError::Cluster)?;
    let covered = covered::find(context, &source).await?;
    client.batch_execute(&stored::begin(None)).await?;
    let tables = TableReader::new(&config.tables, &config.publication).open(client).await?;
    let (mut total, mut expressions) = (0, Vec::new());
    for table in &tables {
        let sql = Expressions::of(context, table).await?;
        let query = format!(
            "SELECT count(*) FILTER (WHERE {filter}), count(*) FILTER (WHERE NOT {filter} AND {}) FROM {}",
            sql.is_in_scope,
            table.quoted(),
            filter = table.filter
        );
        let counts = ask(client, &query).await?;
        let count = |index: usize| counts.first().and_then(|row| row.get(index)?.parse::<u64>().ok()).unwrap_or(0);
        total += count(0);
        report.add_unverifiable(Unverifiable::RowFilter, if sql.has_filter { count(1) } else { 0 });
        expressions.push(sql);
    }
    let scan = Scan { source, table_count: tables.len(), topics: TopicNames::default(), rows: Sorter::new() };
    let mut scanner = Scanner { context, scan, covered, done: 0, total };
    for (table, sql) in tables.iter().zip(&expressions) {
        scanner.read(table, sql, report).await?;
    }
    // The snapshot and the locks are not held while the topics are read.
    client.batch_execute("COMMIT").await?;
    Ok(scanner.scan)
}

impl Expressions {
    async fn of(context: Context<'_>, table: &Table) -> Result<Expressions, AuditError> {
        let (client, router) = (context.control.client(), &context.config.router);
        let time = Chronology::read(client, table.name(), router).await?.write_time();
        let since_ms = context.options.since_ms.filter(|since| *since > 0);
        let time = match time {
            Ok(time) => time,
            Err(error) if since_ms.is_some() => {
                return Err(AuditError::NotReady(format!("{error}; or audit every row with --since all")));
            }
            Err(_) => "NULL::timestamptz".to_owned(),
        };
        let entries = || table.catalog.members.iter().filter_map(|member| member.published.as_ref());
        let added_by = entries().filter_map(|entry| entry.added_by).collect::<std::collections::BTreeSet<_>>();
        let predates = added_by.iter().map(|xid| format!(" OR age(xmin) NOT BETWEEN 0 AND age('{xid}'::xid)"));
        Ok(Expressions {
            is_in_scope: since_ms.map_or_else(
                || "true".to_owned(),
                |since| format!("coalesce({time} >= to_timestamp({since} / 1000.0), true)"),
            ),
            time: format!(
                "CASE WHEN {time} BETWEEN 'epoch' AND clock_timestamp() THEN (extract(epoch FROM {time}) * 1000000)::int8 END"
            ),
            predates_publication: format!("(false{})", predates.collect::<String>()),
            has_filter: entries().any(|entry| entry.filter.is_some()),
        })
    }
}

impl Scanner<'_> {
    async fn read(&mut self, table: &Table, sql: &Expressions, report: &mut Audit) -> Result<(), AuditError> {
        let layout = self.context.router.layout(&table.relation).map_err(AuditError::not_ready)?;
        let layout = with_schemas(self.context.control.client(), self.context.config, &table.relation, layout).await?;
        let facts = [sql.time.as_str(), &self.covered.condition, &sql.is_in_scope, &sql.predates_publication];
        let columns = table.columns(&[PLACE_COLUMNS, facts].concat());
        let query = format!("SELECT {columns} FROM {} WHERE {}", table.quoted(), table.filter);
        let mut rows = table.rows(self.context.control.client(), &query).await?;
        while let Some(cells) = rows.next().await? {
            let (system, rest) = cells.split_at(PLACE_COLUMNS.len());
            let [time, is_covered, is_in_scope, predates, row @ ..] = rest else { continue };
            let is_true = |cell| text(cell) == "t";
            let is_last = self.covered.last_event_id.is_some() && layout.id_of(row) == self.covered.last_event_id;
            let flags = Flags::default()
                .with(Flags::PENDING, !is_true(is_covered))
                .with(Flags::OUT_OF_SCOPE, !is_true(is_in_scope))
                .with(Flags::PREDATES_PUBLICATION, is_true(predates))
                .with(Flags::FILTERED_TABLE, sql.has_filter)
                .with(Flags::LAST_HANDLED, is_last);
            match self.route(&layout, row)? {
                Some((key, is_refusable)) => {
                    let place = place(table, system, text(time).parse().ok())?;
                    self.scan.rows.push(Row(key, place, flags.with(Flags::REFUSABLE, is_refusable)))?;
                }
                None if flags.has(Flags::OUT_OF_SCOPE) => {}
                None if flags.has(Flags::PENDING) => report.pending += 1,
                None => report.add_unverifiable(Unverifiable::AmbiguousId, 1),
            }
            self.done += 1;
            (self.context.on_progress)(AuditStage::Rows, self.done, self.total);
        }
        Ok(())
    }

    /// Returns the row's key and whether a topic might refuse its record; `None` if it has no id.
    fn route(&mut self, layout: &TableLayout, row: &[Cell]) -> Result<Option<(Key, bool)>, AuditError> {
        let router = self.context.router;
        let Ok(event) = router.route(layout, row, 0) else {
            let content = PoisonContent::Row { layout, row };
            let poison = Poison {
                source: "",
                reason: "",
                table: "",
                commit_lsn: Lsn::ZERO,
                ordinal: 0,
                commit_time_ms: 0,
                content,
            };
            let letter = router.dead_letter("", &poison);
            return Ok(letter.id().map(|id| (Key { id: Id::new(id), topic: NO_TOPIC }, true)));
        };
        let topic = self.scan.topics.number(&event.topic).ok_or_else(|| {
            AuditError::NotReady("the rows are routed to too many topics; check route.by.field".to_owned())
        })?;
        let is_refusable = event.key.is_none() || event.partition.is_some() || event.size() > SMALL_EVENT_BYTES;
        Ok(event.id().map(|id| (Key { id: Id::new(id), topic }, is_refusable)))
    }
}

/// Parses the values of [`PLACE_COLUMNS`].
pub(super) fn place(table: &Table, system: &[Cell], time: Option<i64>) -> Result<Place, ControlError> {
    let column = |index: usize| system.get(index).map_or("", text);
    let (block, line) = column(3).trim_matches(['(', ')']).split_once(',').unwrap_or_default();
    Ok(Place {
        table: table.relation.id,
        time,
        transaction: number(column(0))?,
        command: number(column(1))?,
        relation: number(column(2))?,
        tuple: (number(block)?, number(line)?),
    })
}

fn number<N: FromStr>(text: &str) -> Result<N, ControlError> {
    text.parse().map_err(|_| ControlError::Answer(text.to_owned()))
}

fn text(cell: &Cell) -> &str {
    match cell {
        Cell::Text(bytes) => str::from_utf8(bytes).unwrap_or_default(),
        _ => "",
    }
}
