//! Which rows are meant, in which order: SQL over one table.

use tokio_postgres::error::SqlState;

use super::{RepublishError, RepublishFrom};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, ControlError, Lsn};
use crate::source::stored::{Chronology, Order, RowTime, Start, Table, TransactionIds, inserting_transactions};

/// The order in which one transaction wrote its rows: by statement, for a later one may fill space that vacuum has freed.
const WITHIN_TRANSACTION: &str = "t.cmin::text::int8, t.tableoid, t.ctid";

/// Rows of one table.
pub(super) struct Selection {
    /// FROM, joins and WHERE; the table is `t`.
    pub(super) rows: String,
    /// ORDER BY.
    pub(super) order: String,
    /// The order in words.
    pub(super) order_name: &'static str,
    /// When a row was written, of type `timestamptz`.
    pub(super) time: String,
    /// Whether the identity column and the rows' times disagree.
    pub(super) is_doubtful: bool,
}

/// Makes what [`selection`] needs in the open transaction; for a position, the transactions committed from there on.
pub(super) async fn prepare(client: &Client, from: &RepublishFrom) -> Result<(), RepublishError> {
    let RepublishFrom::Lsn(lsn) = from else { return Ok(()) };
    let has_extension = "select exists (select from pg_extension where extname = 'pg_walinspect')";
    if !client.query_one(has_extension, &[]).await?.try_get::<_, bool>(0)? {
        return Err(RepublishError::NoWalInspect { lsn: *lsn });
    }
    // A row's transaction may be a subtransaction, which is committed with its parent. The record of COMMIT PREPARED
    // has its transaction's id only in the description.
    let commits = format!(
        "create temporary table pillion_commits on commit drop as
        select c.start_lsn as pillion_commit_lsn, x.xid as pillion_xid from
            (select start_lsn, description,
                case record_type when 'COMMIT_PREPARED' then substring(description from '^[0-9]+')::xid else xid end as xid
             from pg_get_wal_records_info('{lsn}', pg_current_wal_flush_lsn())
             where resource_manager = 'Transaction' and record_type like 'COMMIT%') c,
            lateral (select c.xid union all
                select unnest(string_to_array(trim(substring(c.description from 'subxacts: ([0-9 ]+)')), ' '))::xid) x (xid)"
    );
    client.batch_execute(&commits).await.map_err(|source| wal_error(*lsn, source))
}

fn wal_error(lsn: Lsn, error: tokio_postgres::Error) -> RepublishError {
    let is_unreadable = |state: &SqlState| {
        *state == SqlState::UNDEFINED_FILE
            || *state == SqlState::INVALID_PARAMETER_VALUE
            || *state == SqlState::INSUFFICIENT_PRIVILEGE
            || *state == SqlState::INTERNAL_ERROR
    };
    match ControlError::from(error) {
        error if error.sql_state().is_some_and(is_unreadable) => {
            RepublishError::NoWal { lsn, reason: error.safe_message() }
        }
        error => RepublishError::Control(error),
    }
}

/// The rows of `table`.
pub(super) async fn selection(
    client: &Client,
    (table, tables): (&Table, &[Table]),
    config: &ConnectorConfig,
    from: &RepublishFrom,
) -> Result<Selection, RepublishError> {
    let ids = inserting_transactions(client, table).await?;
    let chronology = Chronology::read(client, table.name(), &config.router).await?;
    if let RepublishFrom::Lsn(_) = from {
        return Ok(from_position(table, &chronology, &ids));
    }
    let (table, filter, xid) = (table.name(), &table.filter, ids.xid());
    let has_commit_times = chronology.has_commit_times();
    let name = table.quoted();
    let RowTime { expression: time, .. } = chronology.event_time()?;
    let moment = |xid: &str, time: &str| {
        let commit_time = format!("coalesce(pg_xact_commit_timestamp({xid}), '-infinity')");
        if has_commit_times { format!("{commit_time}, {time}") } else { time.to_owned() }
    };
    let holder = match from {
        RepublishFrom::Id(id) => Some(holder(client, tables, config, id).await?),
        _ => None,
    };
    let start = match from {
        RepublishFrom::Id(id) if holder.map(Table::name) == Some(table) => {
            Some(Start { id_column: &config.router.event_id, id, committed_ms: None })
        }
        _ => None,
    };
    let of_table = chronology.order(client, None).await?;
    let after_start = if start.is_some() { chronology.order(client, start).await? } else { Order::Exact };
    let Sorting { uses_numbers, is_doubtful } = Sorting::of(of_table, after_start);

    let (written, written_name) = match chronology.identity().filter(|_| uses_numbers) {
        Some(identity) => (format!("{}, {time}", chronology.row_number(identity)), "their identity column"),
        None => (time.clone(), "the time they were written"),
    };
    let order_name = if has_commit_times { "commit time" } else { written_name };
    let order = format!("{}, {xid}::text::int8, {WITHIN_TRANSACTION}", moment(&xid, &written));

    let condition = match (from, holder) {
        (RepublishFrom::Time(at), _) => format!("{time} >= {}::timestamptz", literal(at)),
        (RepublishFrom::Id(id), Some(holder)) => {
            let (id_column, id) = (identifier(&config.router.event_id), literal(id));
            let event = format!("{} t where t.{id_column}::text = {id} limit 1", holder.quoted());
            let follows = |own: &str, of_event: &str| format!("({own}) >= (select {of_event} from {event})");
            if holder.name() != table {
                // The other tables begin at the event's moment.
                let of_holder = Chronology::read(client, holder.name(), &config.router).await?.event_time()?;
                let holders_xid = inserting_transactions(client, holder).await?.xid();
                follows(&moment(&xid, &time), &moment(&holders_xid, &of_holder.expression))
            } else if let Some(identity) = chronology.identity().filter(|_| is_doubtful) {
                let number = chronology.row_number(identity);
                let written = chronology.write_time()?;
                let conditions = [order.as_str(), &number, &written].map(|key| follows(key, key));
                format!("({})", conditions.join(" or "))
            } else {
                follows(&order, &order)
            }
        }
        _ => "true".to_owned(),
    };
    Ok(Selection { rows: format!("{name} t where {filter} and {condition}"), order, order_name, time, is_doubtful })
}

/// The rows whose commits [`prepare`] has collected.
fn from_position(table: &Table, chronology: &Chronology, ids: &TransactionIds) -> Selection {
    let (name, filter, xid) = (table.quoted(), &table.filter, ids.xid());
    // An update replaces a row's command id too.
    let identity = chronology.identity().filter(|_| matches!(ids, TransactionIds::Original { .. }));
    let within = identity.map_or_else(|| WITHIN_TRANSACTION.to_owned(), |column| column.quoted());
    Selection {
        // The subquery has no `xmin`, which would be ambiguous.
        rows: format!("{name} t join (table pillion_commits) c on pillion_xid = {xid} where {filter}"),
        order: format!("pillion_commit_lsn, {within}"),
        order_name: "commit",
        // Positions need no times; a record's timestamp is then that of its being published again.
        time: chronology.event_time().map_or_else(|_| "now()".to_owned(), |time| time.expression),
        is_doubtful: false,
    }
}

/// The use of a table's identity column.
#[derive(Debug, PartialEq, Eq)]
struct Sorting {
    /// Whether it orders the rows. Otherwise their times do.
    uses_numbers: bool,
    /// Whether the numbers and the times disagree, so that a start from an id selects the rows that follow it by either.
    is_doubtful: bool,
}

impl Sorting {
    /// `after_start` concerns the rows after the first event. If they have lower numbers, those would put them before it.
    fn of(table: Order, after_start: Order) -> Self {
        let is_restarted = table == Order::Restarted;
        Self {
            uses_numbers: !is_restarted && after_start == Order::Exact,
            is_doubtful: !is_restarted && (table == Order::Doubtful || after_start == Order::Doubtful),
        }
    }
}

/// The table that has the event.
pub(super) async fn holder<'t>(
    client: &Client,
    tables: &'t [Table],
    config: &ConnectorConfig,
    id: &str,
) -> Result<&'t Table, RepublishError> {
    let id_column = identifier(&config.router.event_id);
    for table in tables {
        let query = format!("select exists (select from {} where {id_column}::text = $1)", table.quoted());
        if client.query_one(&query, &[&id]).await?.try_get(0)? {
            return Ok(table);
        }
    }
    Err(RepublishError::NoEvent { id: id.to_owned() })
}
