//! Removes rows that are old and published.
//!
//! The stream reads the log, not the table, so a row may be deleted at any time without being lost to it. It is kept
//! all the same until it is published, for everything else that reads the table: `outbox republish`,
//! `snapshot=initial`, and whoever has to find out by hand what happened.
//!
//! A row counts as published if the connector has moved past it ([`Coverage`]) and the publication sends it. Rows that a
//! row filter leaves out stay: they may be another connector's.
//!
//! Each batch is a transaction of its own, and a partition that is dropped too: whatever ends the command, what is done
//! is done, and running it again goes on.

mod earlier_rows;
mod holds;
mod id_set;
pub mod retention;
mod rows;
mod whole_partitions;

use std::time::Duration;

use super::coverage::{self, Coverage, PruneError};
use crate::catalog::{Catalog, Member, OutboxTable};
use crate::config::{ConnectorConfig, SourceMode};
use crate::postgres::profile::PRUNE;
use crate::postgres::quoting::literal;
use crate::postgres::{Client, Control, TableName};
use crate::preflight::{self, Check};
use crate::setup::partitions;
use crate::source::stored::Chronology;

/// The alias of the table in every query that has a [`Rule`]'s conditions.
const ROW: &str = "pillion_row";
/// Stands for the time of a row's event in those conditions. No name or constant contains it.
const ROW_TIME: &str = "\0time";
/// Stands for [`Rule::is_old`] in the same way.
const IS_OLD: &str = "\0old";

/// What is removed, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PruneOptions {
    /// Only rows written longer ago than this.
    pub older_than: Duration,
    /// About so many rows in one transaction, 1 or more.
    pub batch: u32,
    /// How long a connector that is behind may take to catch up.
    pub wait: Duration,
    /// Only count.
    pub dry_run: bool,
}

/// What was removed of one table, or would be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pruned {
    /// The table.
    pub table: TableName,
    /// Rows deleted one by one.
    pub rows: u64,
    /// Partitions dropped, with all their rows.
    pub partitions: Vec<String>,
    /// Partitions that are old and stay for now, and why.
    pub kept: Vec<String>,
    /// Batches passed over because somebody else had locked their rows.
    pub batches_locked: u64,
}

/// What makes a row old and published.
struct Rule {
    /// Rows written before this, as a `timestamptz` constant.
    cutoff: String,
    coverage: Coverage,
    is_polled: bool,
    /// SQL: a further condition for removing a row. Never NULL.
    only: String,
}

impl Rule {
    /// SQL: whether a row is old enough. It is NULL if the row's time is unknown.
    fn is_old(&self, table: &Chronology) -> Result<String, PruneError> {
        Ok(format!("({} < {}::timestamptz)", table.latest_time()?, literal(&self.cutoff)))
    }

    /// SQL: whether a row of `member` is published. Never NULL.
    fn is_published(&self, table: &OutboxTable, member: &Member) -> String {
        let mut condition = format!("({} and {} and {}", self.coverage.condition(), member.row_filter(), self.only);
        // The stream lacks the rows that a child got before it was added to the publication.
        let added_by = |member: &Member| member.published.as_ref()?.added_by;
        if let Some(added) = added_by(member).filter(|added| !self.is_polled && Some(*added) != added_by(table.root()))
        {
            condition += &format!(" and not {}", coverage::precedes(added));
        }
        condition + ")"
    }
}

/// Runs `work` in a transaction, which is rolled back if it fails.
async fn in_transaction<T, E: From<tokio_postgres::Error>>(
    client: &Client,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    client.batch_execute(&format!("begin; {PRUNE}")).await?;
    let outcome = work.await;
    let ended = client.batch_execute(if outcome.is_ok() { "commit" } else { "rollback" }).await;
    outcome.and_then(|value| Ok(ended.map(|()| value)?))
}

/// Removes from every table what is old and published. Needs SELECT and DELETE on the tables; to drop partitions and
/// make the coming ones, their owner. With polling also the cluster.
///
/// # Errors
/// [`PruneError`]; what was removed before stays removed.
pub async fn prune(config: &ConnectorConfig, options: &PruneOptions) -> Result<Vec<Pruned>, PruneError> {
    let (control, rule) = prepare(config, options).await?;
    prune_tables(&control, config, &rule, options).await
}

/// Finds the rows that are old, and that this connector has moved past.
async fn prepare(config: &ConnectorConfig, options: &PruneOptions) -> Result<(Control, Rule), PruneError> {
    if config.capture.is_enabled() {
        return Err(PruneError::OtherHistory("that of a connector with capture=tables, which has no outbox"));
    }
    let control = Control::connect(&config.postgres).await?;
    let client = control.client();
    let (query, seconds) =
        ("select (now() - $1::float8 * interval '1 second')::text", options.older_than.as_secs_f64().to_string());
    let cutoff = in_transaction(client, client.query_one(query, &[&seconds])).await?.try_get(0)?;
    let is_polled = config.source_options.mode == SourceMode::Polling;
    checked_catalog(&control, config).await?;
    let coverage = match (is_polled, options.dry_run) {
        (true, _) => Coverage::polled(&control, config).await?,
        (false, true) => Coverage::present(&control).await?,
        (false, false) => Coverage::caught_up(&control, &config.slot, options.wait).await?,
    };
    Ok((control, Rule { cutoff, coverage, is_polled, only: "true".to_owned() }))
}

async fn prune_tables(
    control: &Control,
    config: &ConnectorConfig,
    rule: &Rule,
    options: &PruneOptions,
) -> Result<Vec<Pruned>, PruneError> {
    // Checked again: the tables or the publication may have changed during the wait.
    let catalog = checked_catalog(control, config).await?;
    let mut pruned = Vec::with_capacity(catalog.tables.len());
    for table in &catalog.tables {
        pruned.push(prune_table(control.client(), table, config, rule, options).await?);
    }
    Ok(pruned)
}

/// The tables, if the role can see all of their rows and, unless they are polled, those go through the slot.
async fn checked_catalog(control: &Control, config: &ConnectorConfig) -> Result<Catalog, PruneError> {
    let catalog = Catalog::of(control.client(), &config.tables, &config.publication).await?;
    let mut failures = Vec::new();
    if config.source_options.mode != SourceMode::Polling {
        coverage::confirmed(control, &config.slot).await?;
        failures = preflight::replicated(control.client(), config, &catalog).await?;
    }
    failures.extend(preflight::unreadable(control.client(), &catalog).await?);
    let failure = failures.into_iter().find(|failure| failure.check() != Check::Columns);
    failure.map_or(Ok(catalog), |failure| Err(PruneError::NotReplicated(failure.into())))
}

async fn prune_table(
    client: &Client,
    outbox: &OutboxTable,
    config: &ConnectorConfig,
    rule: &Rule,
    options: &PruneOptions,
) -> Result<Pruned, PruneError> {
    let table = outbox.name();
    let chronology = Chronology::read(client, table, &config.router).await?;
    let mut pruned =
        Pruned { table: table.clone(), rows: 0, partitions: Vec::new(), kept: Vec::new(), batches_locked: 0 };
    let mut is_in_use = false;
    for leaf in in_transaction(client, whole_partitions::leaves(client, outbox, &chronology, rule)).await? {
        let mut is_kept = !(leaf.is_old && leaf.is_owned);
        // Dropping takes the whole table for a moment: whoever has it has it for the next partition too, and
        // inserts should not wait again for nothing.
        if !is_kept && is_in_use {
            pruned.kept.push(format!("{} is left for the next run because another partition is in use", leaf.table));
        } else if !is_kept {
            let outcome = whole_partitions::drop_one(client, &leaf, options, &mut pruned).await?;
            is_in_use = outcome == whole_partitions::Outcome::InUse;
            // With a row filter it may never be dropped.
            is_kept = outcome == whole_partitions::Outcome::HasUnpublished && leaf.is_filtered;
        }
        if is_kept && !leaf.is_new {
            rows::delete(client, &leaf, options, &mut pruned).await?;
        }
    }
    if !options.dry_run
        && let Some(interval) = in_transaction(client, whole_partitions::interval(client, table)).await?
    {
        in_transaction(client, client.batch_execute(&partitions::create_ahead(table, interval))).await?;
    }
    Ok(pruned)
}
