//! Which rows are meant, in which order: SQL over one table.

use tokio_postgres::error::SqlState;

use super::{RepublishError, RepublishFrom};
use crate::config::ConnectorConfig;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, ControlError, Lsn};
use crate::source::stored::{Chronology, RowTime, Table};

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
    let (table, filter) = (table.name(), &table.filter);
    let has_commit_times: bool =
        client.query_one("select current_setting('track_commit_timestamp') = 'on'", &[]).await?.try_get(0)?;
    let chronology = Chronology::read(client, table, &config.router).await?;
    let row_time = chronology.event_time();
    let name = table.quoted();
    if let RepublishFrom::Lsn(_) = from {
        // Positions need no times; a record's timestamp is then that of its being published again.
        let time = row_time.map_or_else(|_| "now()".to_owned(), |time| time.expression);
        return Ok(Selection {
            rows: format!("{name} t join pillion_commits c on pillion_xid = t.xmin where {filter}"),
            order: format!("pillion_commit_lsn, {WITHIN_TRANSACTION}"),
            order_name: "commit",
            time,
        });
    }
    let RowTime { expression: time, .. } = row_time?;
    let commit_time = "coalesce(pg_xact_commit_timestamp(t.xmin), '-infinity')";
    let moment = |time: &str| if has_commit_times { format!("{commit_time}, {time}") } else { time.to_owned() };
    let (written, written_name) = match chronology.identity() {
        Some(identity) if !chronology.has_restarted(client).await? => {
            if chronology.has_receding_times(client).await? {
                tracing::warn!(
                    %table,
                    "the identity column and the rows' times disagree. If its sequence has started again, events may be out \
                     of order, and a start from an id may omit later events, so start from a time"
                );
            }
            (format!("{}, {time}", chronology.row_number(identity)), "their identity column")
        }
        _ => (time.clone(), "the time they were written"),
    };
    let order_name = if has_commit_times { "commit time" } else { written_name };
    let order = format!("{}, t.xmin::text::int8, {WITHIN_TRANSACTION}", moment(&written));
    let condition = match from {
        RepublishFrom::Time(at) => format!("{time} >= {}::timestamptz", literal(at)),
        RepublishFrom::Id(id) => {
            let holder = holder(client, tables, config, id).await?.name();
            // The other tables begin at the event's moment.
            let (own, of_event) = match holder == table {
                true => (order.clone(), order.clone()),
                false => {
                    let of_holder = Chronology::read(client, holder, &config.router).await?.event_time()?;
                    (moment(&time), moment(&of_holder.expression))
                }
            };
            let (holder, id_column, id) = (holder.quoted(), identifier(&config.router.event_id), literal(id));
            format!("({own}) >= (select {of_event} from {holder} t where t.{id_column}::text = {id} limit 1)")
        }
        RepublishFrom::Lsn(_) => "true".to_owned(),
    };
    Ok(Selection { rows: format!("{name} t where {filter} and {condition}"), order, order_name, time })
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
