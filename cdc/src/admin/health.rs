//! How an outbox is doing: slot, tables, and what the cluster knows of it. Read-only.
//!
//! Needs no privilege but to connect; the lag in seconds only the role that streams may see, and members of
//! `pg_read_all_stats`.

use std::time::Duration;

use super::coverage::{Coverage, PruneError};
use crate::catalog::{Catalog, OutboxTable};
use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::profile::STATUS;
use crate::postgres::quoting::{array, literal};
use crate::postgres::{Control, ControlError, Lsn, SlotControl, TableName};
use crate::preflight::{self, SlotState};
use crate::progress::Progress;
use crate::publish::inspection::{self, ClusterHealth};
use crate::source::polling::identity;

/// One look at an outbox.
#[derive(Debug, Clone, PartialEq)]
pub struct Health {
    /// The end of the server's WAL, unless the server does not report it.
    pub server: Option<Lsn>,
    /// The slot; None where there is none.
    pub slot: Option<SlotHealth>,
    /// With `source.mode=polling`, which needs no slot, what there is instead.
    pub polling: Option<PollingHealth>,
    /// The tables that exist.
    pub tables: Vec<TableHealth>,
    /// What the cluster knows, or why it cannot be asked.
    pub cluster: Result<ClusterHealth, String>,
}

/// One look at a slot.
#[derive(Debug, Clone, PartialEq)]
pub struct SlotHealth {
    /// Who streams from it.
    pub holder: Option<String>,
    /// Everything committed before this is published.
    pub confirmed: Lsn,
    /// Bytes of log from there on, whatever they hold.
    pub lag_bytes: u64,
    /// How long ago the last confirmed transaction was sent, or, with nobody streaming, how long nobody has (PostgreSQL
    /// 17 and later); zero without a lag. None where it is not known.
    pub lag: Option<Duration>,
    /// Log that is kept for it, in bytes; None once it is lost.
    pub retained_bytes: Option<u64>,
    /// `max_slot_wal_keep_size` in bytes; None without a limit.
    pub retained_bytes_max: Option<u64>,
    /// `wal_status`: `reserved`, `extended`, `unreserved` (about to be lost) or `lost`.
    pub wal_status: String,
    /// Whether nothing can be read from it any more.
    pub is_lost: bool,
}

/// One look at what is polled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PollingHealth {
    /// Who polls.
    pub holder: Option<String>,
    /// Committed rows that are not published yet. None where it is not known: the cluster cannot be asked or has no
    /// record, or the tables may not be read, or not within five seconds.
    pub rows_waiting: Option<u64>,
}

/// One look at a table, by the planner's statistics.
#[derive(Debug, Clone, PartialEq)]
pub struct TableHealth {
    /// The table.
    pub table: TableName,
    /// About how many rows it has; None before it was first analysed.
    pub rows: Option<u64>,
    /// What it takes on disk, indexes and partitions included.
    pub bytes: u64,
    /// Its partitions; 0 for a plain table.
    pub partitions: u64,
}

/// Asks database and cluster.
///
/// # Errors
/// [`ControlError`] when the database cannot be asked; a cluster that cannot be is in the result.
pub async fn health(config: &ConnectorConfig) -> Result<Health, ControlError> {
    let control = Control::connect(&config.postgres).await?;
    let state = preflight::slot_state(&control, &config.slot).await?;
    let server = match control.server_lsn().await {
        // Some hosts refuse the WAL functions unless logical replication is on.
        Err(_) if state.is_none() => None,
        server => Some(server?),
    };
    let slot = match state.zip(server) {
        Some((state, server)) => Some(slot_health(&control, &config.slot, server, state).await?),
        None => None,
    };
    let (catalog, mut tables);
    if config.capture.is_enabled() {
        catalog = preflight::captured::load(control.client(), config).await?.catalog;
        tables = estimated_health(&control, &catalog).await?;
    } else {
        catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
        tables = Vec::with_capacity(catalog.tables.len());
        for table in &catalog.tables {
            tables.extend(table_health(&control, table.name()).await?);
        }
    }
    let cluster = match identity::source_name(&control, config).await? {
        Ok(source) => inspection::health(config, &source).await,
        Err(reason) => Err(reason),
    };
    let is_polled = config.source_options.mode == SourceMode::Polling;
    let polling = if is_polled { Some(polling_health(&control, config, &catalog, &cluster).await?) } else { None };
    Ok(Health { server, slot, polling, tables, cluster })
}

async fn polling_health(
    control: &Control,
    config: &ConnectorConfig,
    catalog: &Catalog,
    cluster: &Result<ClusterHealth, String>,
) -> Result<PollingHealth, ControlError> {
    let holder = identity::holder(control.client(), &config.slot).await?;
    let progress = cluster.as_ref().ok().and_then(|cluster| cluster.progress.as_ref());
    let rows_waiting = match progress {
        Some(progress) => rows_waiting(control, config, catalog, progress).await.ok(),
        None => None,
    };
    Ok(PollingHealth { holder, rows_waiting })
}

/// How many committed rows are not published, counted for five seconds at most.
async fn rows_waiting(
    control: &Control,
    config: &ConnectorConfig,
    catalog: &Catalog,
    progress: &Progress,
) -> Result<u64, PruneError> {
    let client = control.client();
    client.batch_execute(&format!("begin isolation level repeatable read read only; {STATUS}")).await?;
    let counted = async {
        let (covered, mut waiting) = (Coverage::of_progress(control, config, progress).await?.condition(), 0);
        for table in &catalog.tables {
            let (name, filter) = (table.name().quoted(), table.row_filter());
            let query = format!("select count(*) from {name} where {filter} and not {covered}");
            waiting += client.query_one(&query, &[]).await?.try_get::<_, i64>(0)?.unsigned_abs();
        }
        Ok(waiting)
    };
    let counted = counted.await;
    client.batch_execute("rollback").await?;
    counted
}

async fn slot_health(control: &Control, name: &str, server: Lsn, state: SlotState) -> Result<SlotHealth, ControlError> {
    let query = format!(
        "select extract(epoch from coalesce(r.replay_lag,
                case when s.active_pid is null then now() - (to_jsonb(s)->>'inactive_since')::timestamptz end))::float8,
            (select nullif(setting, '-1')::int8 from pg_settings where name = 'max_slot_wal_keep_size')
        from pg_replication_slots s left join pg_stat_replication r on r.pid = s.active_pid where s.slot_name = {}",
        literal(name)
    );
    // Only the replication login sees the lag in seconds. The other figures must not depend on its password.
    let rows = control.slots().await.unwrap_or(SlotControl::Shared(control)).query(&query).await?;
    let value = |index: usize| rows.first().and_then(|row| row.get(index));
    let seconds: Option<f64> = value(0).and_then(|text| text.parse().ok());
    let megabytes: Option<i64> = value(1).and_then(|text| text.parse().ok());
    let lag_bytes = server.bytes_since(state.confirmed_flush);
    let lag = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Ok(SlotHealth {
        holder: preflight::holder(control.client(), name).await?,
        confirmed: state.confirmed_flush,
        lag_bytes,
        lag: if lag_bytes == 0 { Some(Duration::ZERO) } else { lag },
        retained_bytes: state.restart.map(|restart| server.bytes_since(restart)),
        retained_bytes_max: megabytes.map(|megabytes| megabytes.unsigned_abs() << 20),
        is_lost: state.is_lost(),
        wal_status: state.wal_status.unwrap_or_default(),
    })
}

async fn table_health(control: &Control, table: &TableName) -> Result<Option<TableHealth>, ControlError> {
    let query = "with leaf as (
            select c.oid, c.reltuples from pg_class c
            where c.relkind = 'r' and (c.oid = to_regclass($1::text) or c.oid in
                (select relid from pg_partition_tree(to_regclass($1::text)) where isleaf))
        )
        select (select sum(reltuples) filter (where reltuples >= 0)::int8 from leaf),
            coalesce((select sum(pg_total_relation_size(oid)) from leaf), 0)::int8,
            (select count(*) from pg_inherits where inhparent = to_regclass($1::text))
        where to_regclass($1::text) is not null";
    let Some(row) = control.client().query_opt(query, &[&table.quoted()]).await? else { return Ok(None) };
    let (rows, bytes, partitions): (Option<i64>, i64, i64) = (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
    Ok(Some(TableHealth {
        table: table.clone(),
        rows: rows.map(i64::unsigned_abs),
        bytes: bytes.unsigned_abs(),
        partitions: partitions.unsigned_abs(),
    }))
}

/// As [`table_health`] for captured tables, in one query and from the statistics alone: measuring a table's size locks it.
async fn estimated_health(control: &Control, catalog: &Catalog) -> Result<Vec<TableHealth>, ControlError> {
    let query = "select (sum(c.reltuples) filter (where c.reltuples >= 0 and c.relkind = 'r'))::int8,
            coalesce(sum((select sum(greatest(relpages, 0)) from pg_class where oid = any(
                array[c.oid, c.reltoastrelid] || array(select indexrelid from pg_index where indrelid = c.oid)))), 0)::int8
            * current_setting('block_size')::int8
        from unnest($1::oid[], $2::oid[]) member (position, oid) left join pg_class c using (oid)
        group by position order by position";
    let positions =
        (0..).zip(&catalog.tables).flat_map(|(position, table)| table.members.iter().map(move |_| position));
    let (positions, oids) = (array(positions), array(catalog.members().map(|member| member.oid)));
    let rows = control.client().query(query, &[&positions, &oids]).await?;
    let health = |(table, row): (&OutboxTable, &tokio_postgres::Row)| {
        Ok(TableHealth {
            table: table.name().clone(),
            rows: row.try_get::<_, Option<i64>>(0)?.map(i64::unsigned_abs),
            bytes: row.try_get::<_, i64>(1)?.unsigned_abs(),
            partitions: table.members[1..].iter().filter(|member| !member.is_partitioned).count() as u64,
        })
    };
    catalog.tables.iter().zip(&rows).map(health).collect()
}
