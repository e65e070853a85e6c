//! Partitions: which there are, which are old as a whole, and dropping those.

use tokio_postgres::error::SqlState;

use super::{PruneError, PruneOptions, Pruned, ROW, ROW_TIME, Rule};
use crate::catalog::OutboxTable;
use crate::postgres::profile::DROP_PARTITION;
use crate::postgres::quoting::array;
use crate::postgres::{Client, TableName};
use crate::setup::partitions::Interval;
use crate::source::stored::Chronology;

/// A table that holds rows: a partition, an inheritance child or parent, or a plain table.
pub(super) struct Leaf {
    pub(super) table: TableName,
    /// Every row it may hold is older than the cutoff.
    pub(super) is_old: bool,
    /// Every row it may hold is younger.
    pub(super) is_new: bool,
    /// Whether we may drop it.
    pub(super) is_owned: bool,
    /// SQL: whether a row of it is old and published. Never NULL.
    pub(super) is_removable: String,
    pub(super) is_filtered: bool,
    /// SQL for FROM and the start of WHERE. A role with privileges only on the outbox table gets at the rows through it.
    pub(super) rows: String,
    pub(super) oid: u32,
}

/// The result of an attempt to drop a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Dropped,
    HasUnpublished,
    InUse,
}

/// Bounds of a range partition by one column, as `pg_get_expr` prints them; null where they are no times.
const BOUNDS: &str = r"substring(pg_get_expr(c.relpartbound, c.oid) from 'FROM \(''(\d{4}-\d\d-\d\d(?: [0-9:.+]+)?)''\) TO')::timestamptz as lower,
    substring(pg_get_expr(c.relpartbound, c.oid) from 'TO \(''(\d{4}-\d\d-\d\d(?: [0-9:.+]+)?)''\)$')::timestamptz as upper";

/// The tables that hold rows, the oldest partition first. Bounds count only where the partitions are by the column that
/// says how old a row is.
pub(super) async fn leaves(
    client: &Client,
    table: &OutboxTable,
    chronology: &Chronology,
    rule: &Rule,
) -> Result<Vec<Leaf>, PruneError> {
    let query = format!(
        "with leaf as (
            select c.oid, c.relname, c.relowner, c.relispartition and c.oid <> $1::oid as is_partition, {BOUNDS},
                exists (select from pg_inherits i join pg_partitioned_table p on p.partrelid = i.inhparent
                    join pg_attribute a on a.attrelid = p.partrelid and a.attnum = p.partattrs[0]
                    where i.inhrelid = c.oid and a.attname = $2 and p.partnatts = 1 and p.partstrat = 'r') as is_by_time
            from pg_class c where c.oid = any($4::oid[])
        )
        select oid, is_by_time and is_partition and coalesce(upper <= $3::timestamptz, false),
            is_by_time and is_partition and coalesce(lower >= $3::timestamptz, false),
            is_partition and pg_has_role(relowner, 'usage')
        from leaf order by lower nulls last, relname"
    );
    let time = chronology.event_time()?;
    let is_old = rule.is_old(chronology)?;
    let (root, column) = (table.root().oid.to_string(), time.column.clone().unwrap_or_default());
    let oids = array(table.leaves().map(|leaf| leaf.oid));
    let mut leaves = Vec::new();
    for row in client.query(&query, &[&root, &column, &rule.cutoff, &oids]).await? {
        let oid: u32 = row.try_get(0)?;
        let Some(member) = table.leaves().find(|leaf| leaf.oid == oid) else { continue };
        let is_published = rule.is_published(table, member).replace(ROW_TIME, &time.expression);
        leaves.push(Leaf {
            table: member.name.clone(),
            is_old: row.try_get(1)?,
            is_new: row.try_get(2)?,
            is_owned: row.try_get(3)?,
            is_removable: format!("({is_old} is true and {is_published})"),
            is_filtered: member.row_filter() != "true",
            rows: match member.is_readable {
                true => format!("only {} {ROW} where true", member.name.quoted()),
                false => format!("{} {ROW} where tableoid = {oid}", table.name().quoted()),
            },
            oid,
        });
    }
    Ok(leaves)
}

/// How long the newest partition is, if we may make more of its kind.
pub(super) async fn interval(client: &Client, table: &TableName) -> Result<Option<Interval>, PruneError> {
    let query = format!(
        "select extract(epoch from upper - lower)::int8 from
            (select {BOUNDS} from pg_inherits i join pg_class c on c.oid = i.inhrelid
             where i.inhparent = $1::text::regclass and c.relispartition) bounds
        where upper is not null and lower is not null
          and (select pg_has_role(relowner, 'usage') from pg_class where oid = $1::text::regclass)
        order by upper desc limit 1"
    );
    let Some(row) = client.query_opt(&query, &[&table.quoted()]).await? else { return Ok(None) };
    let seconds: i64 = row.try_get(0)?;
    let is_whole = seconds % 86_400 == 0;
    Ok(i32::try_from(seconds / 86_400).ok().filter(|_| is_whole).and_then(Interval::of_days))
}

/// Drops a partition, unless somebody may still be writing to it or has since the horizon. Inserts elsewhere in the
/// table wait for half a second at most.
pub(super) async fn drop_one(
    client: &Client,
    leaf: &Leaf,
    options: &PruneOptions,
    pruned: &mut Pruned,
) -> Result<Outcome, PruneError> {
    let name = leaf.table.quoted();
    let unpublished = format!("select exists (select from {name} {ROW} where not {})", leaf.is_removable);
    if options.dry_run {
        if leaf.is_filtered && client.query_one(&unpublished, &[]).await?.try_get(0)? {
            return Ok(Outcome::HasUnpublished);
        }
        pruned.partitions.push(leaf.table.to_string());
        return Ok(Outcome::Dropped);
    }
    // SHARE keeps writers out of this partition alone while it is looked through. Half a second is less than
    // deadlock_timeout: in doubt we give way.
    let locked = format!("begin; {DROP_PARTITION} lock table {name} in share mode");
    let is_dropped = async {
        client.batch_execute(&locked).await?;
        if client.query_one(&unpublished, &[]).await?.try_get(0)? {
            return Ok(false);
        }
        client.batch_execute(&format!("drop table {name}; commit")).await?;
        Ok::<bool, tokio_postgres::Error>(true)
    };
    let outcome = is_dropped.await;
    if !matches!(outcome, Ok(true)) {
        client.batch_execute("rollback").await?;
    }
    match outcome {
        Ok(true) => {
            pruned.partitions.push(leaf.table.to_string());
            Ok(Outcome::Dropped)
        }
        Ok(false) => {
            pruned
                .kept
                .push(format!("{} has rows that are not known to be published, or were written recently", leaf.table));
            Ok(Outcome::HasUnpublished)
        }
        Err(error) if is_lock_timeout(&error) => {
            pruned.kept.push(format!("{} is in use", leaf.table));
            Ok(Outcome::InUse)
        }
        Err(error) => Err(error.into()),
    }
}

/// Whether somebody else had the lock for too long.
pub(super) fn is_lock_timeout(error: &tokio_postgres::Error) -> bool {
    error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) || error.code() == Some(&SqlState::T_R_DEADLOCK_DETECTED)
}
