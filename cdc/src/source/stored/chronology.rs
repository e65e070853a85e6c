//! The columns that record when, and in which order, an outbox table's rows were written.
//!
//! Recovery, pruning, the audit, republishing and doctor all use this description, so that they agree about a row.

mod order;

use thiserror::Error;

pub(crate) use self::order::{Order, Start};

use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, ControlError, TableName};
use crate::router::RouterOptions;

/// The time column of the tables that pillion creates.
const CREATED_AT: &str = "created_at";
/// SQL for the time of a row's commit, which needs [`Chronology::has_commit_times`].
pub(crate) const COMMIT_TIME: &str = "pg_xact_commit_timestamp(xmin)";

/// A sequence whose values are cached, or handed out in blocks, is not in the order of insertion.
const COLUMNS: &str = "select attname::text, atttypid = 'timestamptz'::regtype, atttypid = 'timestamp'::regtype,
        pg_get_expr(adbin, adrelid),
        exists (select from pg_depend d join pg_sequence on seqrelid = d.objid
            where d.classid = c.tableoid and d.refclassid = c.tableoid and d.refobjid = c.oid and d.refobjsubid = attnum
              and seqcache = 1 and seqincrement = 1),
        attidentity <> ''
    from pg_attribute join pg_class c on c.oid = attrelid join pg_namespace n on n.oid = c.relnamespace
    left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
    where n.nspname = $1 and c.relname = $2 and attnum > 0 and not attisdropped order by attnum";

/// Nothing says when the table's rows were written.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "table {table} does not record when its rows were written. Add a column (ALTER TABLE {quoted} ADD COLUMN created_at timestamptz NOT NULL DEFAULT now(), ALTER created_at SET DEFAULT clock_timestamp()), or name an existing one in table.field.event.timestamp. Alternatively, set track_commit_timestamp = on and restart PostgreSQL, which covers only rows written afterwards",
    quoted = table.quoted()
)]
pub struct NoRowTime {
    table: TableName,
}

/// A table's times and ordering columns.
#[derive(Debug, Clone)]
pub(crate) struct Chronology {
    table: TableName,
    columns: Vec<Column>,
    /// `table.field.event.timestamp`. The service chooses this time, so it may be far from the time of writing.
    event_column: Option<String>,
    /// `track_commit_timestamp`.
    has_commit_times: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Column {
    name: String,
    kind: Kind,
    default: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    TimeWithZone,
    TimeWithoutZone,
    /// A sequence numbers the rows in the order of their insertion.
    Sequence,
    /// The same, in a column that is not meant to be set.
    Identity,
    Other,
}

/// A row's time in SQL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RowTime {
    /// An expression of type `timestamptz`, which is NULL if the time is unknown.
    pub(crate) expression: String,
    /// The column that it reads, or `None` for the time of the commit.
    pub(crate) column: Option<String>,
}

impl Chronology {
    pub(crate) async fn read(client: &Client, table: &TableName, router: &RouterOptions) -> Result<Self, ControlError> {
        let mut columns = Vec::new();
        for row in client.query(COLUMNS, &[&table.schema, &table.name]).await? {
            let kind = if row.try_get(1)? {
                Kind::TimeWithZone
            } else if row.try_get(2)? {
                Kind::TimeWithoutZone
            } else if row.try_get(4)? {
                if row.try_get(5)? { Kind::Identity } else { Kind::Sequence }
            } else {
                Kind::Other
            };
            columns.push(Column { name: row.try_get(0)?, kind, default: row.try_get(3)? });
        }
        let is_tracked = "select current_setting('track_commit_timestamp') = 'on'
            and has_function_privilege('pg_xact_commit_timestamp(xid)', 'execute')";
        let has_commit_times = client.query_one(is_tracked, &[]).await?.try_get(0)?;
        Ok(Self { table: table.clone(), columns, event_column: router.event_timestamp.clone(), has_commit_times })
    }

    /// The best column for the time of a row's insertion. A time without a zone could be off by hours, so it is never chosen.
    pub(crate) fn insert_time(&self) -> Option<&Column> {
        let records_insertion = |column: &&Column| {
            let is_event_time = self.event_column.as_ref() == Some(&column.name);
            column.name == CREATED_AT || !is_event_time && column.defaults_to_now()
        };
        let times = self.columns.iter().filter(|column| column.kind == Kind::TimeWithZone);
        times.filter(records_insertion).min_by_key(|column| (!column.is_exact(), column.name != CREATED_AT))
    }

    /// Whether each row has the time of its insert, and not that of its transaction's start or of another clock.
    pub(crate) fn has_exact_times(&self) -> bool {
        self.insert_time().is_some_and(Column::is_exact)
    }

    /// Whether the server records the time of each commit.
    pub(crate) fn has_commit_times(&self) -> bool {
        self.has_commit_times
    }

    /// The identity column. It is the best evidence of the order, because a service can override a time's default.
    pub(crate) fn identity(&self) -> Option<&Column> {
        self.columns.iter().find(|column| column.kind == Kind::Identity)
    }

    /// The column that orders the table's rows better than their times do.
    pub(crate) fn sequence(&self) -> Option<&Column> {
        if self.identity().is_some() || self.has_exact_times() {
            return self.identity();
        }
        self.columns.iter().find(|column| column.kind == Kind::Sequence)
    }

    /// SQL for a row's number in `sequence`. The transaction that adds an identity column numbers the existing rows in their
    /// physical order, so its rows all get 0, which leaves their order to their times. That does not apply if the same
    /// transaction has created the table and its system columns, as the restore of a dump may.
    pub(crate) fn row_number(&self, sequence: &Column) -> String {
        let adding_transaction = format!(
            "select d.xmin from pg_depend d join pg_attribute a on (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid)
             where d.refclassid = 'pg_class'::regclass and d.deptype = 'i' and a.attrelid = {}::regclass and a.attname = {}
               and not d.xmin = (select xmin from pg_attribute where attrelid = a.attrelid and attname = 'ctid')
             limit 1",
            literal(&self.table.quoted()),
            literal(&sequence.name),
        );
        format!("case when xmin = ({adding_transaction}) then 0 else {} end", sequence.quoted())
    }

    /// Whether a recovery can order the rows, in an outbox of `table_count` tables. Only times compare across tables.
    pub(crate) fn has_exact_order(&self, table_count: usize) -> bool {
        self.has_exact_times() || table_count == 1 && self.sequence().is_some()
    }

    /// The time of a row's event, by which users select rows. Without a column of its own, it is the time of writing.
    pub(crate) fn event_time(&self) -> Result<RowTime, NoRowTime> {
        let own = self.event_column.as_ref().and_then(|name| self.column(name)?.time());
        own.or_else(|| self.created_or_committed())
            .or_else(|| self.insert_time()?.time())
            .ok_or_else(|| NoRowTime { table: self.table.clone() })
    }

    /// SQL for the time at which a row was written. The event's own time is the last choice.
    pub(crate) fn write_time(&self) -> Result<String, NoRowTime> {
        Ok(match (self.insert_time().and_then(Column::time), self.created_or_committed()) {
            // A column that was added later is NULL in the older rows.
            (Some(best), Some(other)) if best != other => {
                format!("coalesce({}, {})", best.expression, other.expression)
            }
            (Some(only), _) | (None, Some(only)) => only.expression,
            (None, None) => self.event_time()?.expression,
        })
    }

    /// SQL for the time from which pruning counts a row's age, which is the later of the two. It is NULL if the event's is.
    pub(crate) fn latest_time(&self) -> Result<String, NoRowTime> {
        let event = self.event_time()?.expression;
        let written = self.write_time()?;
        if event == written {
            return Ok(event);
        }
        Ok(format!("case when {written} > {event} then {written} else {event} end"))
    }

    /// The clauses of an `ALTER TABLE` that give later rows an exact time. Adding a column together with a volatile default
    /// would rewrite the table, and make old rows look new.
    pub(crate) fn clauses_for_exact_times(&self) -> String {
        let column = match self.column(CREATED_AT).map(|column| column.kind) {
            Some(Kind::TimeWithZone) => "ALTER created_at",
            Some(_) => "ADD inserted_at timestamptz, ALTER inserted_at",
            None => "ADD created_at timestamptz, ALTER created_at",
        };
        format!("{column} SET DEFAULT clock_timestamp()")
    }

    fn created_or_committed(&self) -> Option<RowTime> {
        let committed = self.has_commit_times.then(|| RowTime { expression: COMMIT_TIME.to_owned(), column: None });
        self.column(CREATED_AT).and_then(Column::time).or(committed)
    }

    fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }
}

impl Column {
    pub(crate) fn quoted(&self) -> String {
        identifier(&self.name)
    }

    pub(crate) fn has_default(&self) -> bool {
        self.default.is_some()
    }

    fn is_exact(&self) -> bool {
        self.default.as_deref() == Some("clock_timestamp()")
    }

    fn defaults_to_now(&self) -> bool {
        self.is_exact() || matches!(self.default.as_deref(), Some("now()" | "CURRENT_TIMESTAMP"))
    }

    fn time(&self) -> Option<RowTime> {
        let expression = match self.kind {
            Kind::TimeWithZone => self.quoted(),
            // The router also reads it as UTC.
            Kind::TimeWithoutZone => format!("{} at time zone 'UTC'", self.quoted()),
            _ => return None,
        };
        Some(RowTime { expression, column: Some(self.name.clone()) })
    }
}

#[cfg(test)]
mod tests;
