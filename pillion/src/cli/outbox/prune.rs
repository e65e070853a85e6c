//! `pillion outbox prune`: removes what is old and published.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use pillion_backup::{Selection, Store, histories};
use pillion_cdc::admin::outbox_only;
use pillion_cdc::admin::prune::retention::{NeededRows, prune_on_request};
use pillion_cdc::admin::prune::{PruneOptions, Pruned};
use pillion_cdc::subscription::ReceivedUntil;
use serde_json::{Value, json};

use crate::cli::connectors::{Chosen, ConnectorsFlags};
use crate::cli::duration;
use crate::cli::process::{self, Kind};
use crate::cli::status::condition;
use crate::cli::text::escaped;
use crate::{config, signals};

/// Delete old rows that have been published, or drop their partitions
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion outbox prune --older-than 7d --dry-run   only count them
  pillion outbox prune --older-than 7d
  pillion outbox prune --older-than 7d --every 1h

A row is deleted only if its transaction committed before the slot's confirmed position. Nothing
is deleted while the connector lags, or while configured brokers cannot be read. The rows of open
or expired dead letters and of a recorded gap are kept, and so are those that another slot or
polling connector has not reached. So are those that the newest backup may lack. Without
backups, nothing is deleted while a configured subscription cannot catch up. Unlike
outbox.retention.ms, this also deletes rows that the connector skipped or never received, so run
`pillion outbox audit` first. A row's age comes from table.field.event.timestamp, the column
created_at, or its commit time (track_commit_timestamp).

If a table is partitioned by that column, old partitions are dropped and upcoming ones are
created, which needs the table's owner. Otherwise SELECT and DELETE are enough.")]
pub(super) struct Prune {
    #[command(flatten)]
    connectors: ConnectorsFlags,
    /// Delete only rows older than this, such as 7d or 12h
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    older_than: Duration,
    /// Repeat at this interval until stopped
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    every: Option<Duration>,
    /// Only report what would be deleted once the connector has caught up
    #[arg(long)]
    dry_run: bool,
    /// Delete rows even if the brokers cannot be read, dead letters have expired, or no backup has their events
    #[arg(long)]
    force: bool,
    /// Approximate number of rows to delete in one transaction
    #[arg(long, value_name = "ROWS", default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    batch: u32,
    /// Wait this long for the connector to catch up
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration::parse)]
    wait: Duration,
    /// Print one JSON object per table
    #[arg(short = 'J', long)]
    json: bool,
}

impl Prune {
    pub(super) fn execute(self) -> Result<()> {
        let (chosen, capturing) = (self.connectors.outboxes()?, self.connectors.table_connectors()?);
        let options =
            PruneOptions { older_than: self.older_than, batch: self.batch, wait: self.wait, dry_run: self.dry_run };
        let Some(every) = self.every else {
            return process::run(Kind::Tool, prune_all(&chosen, &capturing, &options, &self));
        };
        process::run(Kind::Conversation, async {
            let stop = signals::stop_on_signal()?;
            loop {
                // What ends one round may have passed by the next one.
                tokio::select! {
                    () = stop.cancelled() => return Ok(()),
                    outcome = prune_all(&chosen, &capturing, &options, &self) => if let Err(error) = outcome {
                        tracing::warn!("{error:#}");
                    },
                }
                tokio::select! {
                    () = stop.cancelled() => return Ok(()),
                    () = tokio::time::sleep(every.max(Duration::from_secs(1))) => {}
                }
            }
        })
    }
}

async fn prune_all(chosen: &[Chosen], capturing: &[Chosen], options: &PruneOptions, flags: &Prune) -> Result<()> {
    let has_cluster = flags.connectors.has_cluster();
    for one in chosen {
        for Chosen { name, config } in capturing {
            let captured = outbox_only::captured_outboxes(&one.config, config).await;
            let captured =
                captured.with_context(|| format!("cannot check whether connector {name} captures the outbox"))?;
            if let Some(table) = captured.first() {
                anyhow::bail!(
                    "connector {name} captures table {table} and would publish the deletes, so it was not pruned. Add \
                     the table to that connector's table.exclude.list"
                );
            }
        }
        let database = one.config.postgres.to_string();
        let others = chosen.iter().filter(|it| it.name != one.name && it.config.postgres.to_string() == database);
        let others = Vec::from_iter(others.map(|it| &it.config));
        let needed = if flags.force { None } else { needed_rows(flags, one).await? };
        let pruned = prune_on_request(
            &pillion_cdc::Connector::new(one.config.clone()),
            &others,
            options,
            has_cluster,
            flags.force,
            needed,
        )
        .await;
        let report = match pruned.map_err(anyhow::Error::msg) {
            pruned if chosen.len() > 1 => pruned.with_context(|| format!("connector {}", one.name))?,
            pruned => pruned?,
        };
        for note in &report.notes {
            writeln!(std::io::stderr(), "note: {}", escaped(note))?;
        }
        let mut stdout = std::io::stdout().lock();
        for table in &report.tables {
            match flags.json {
                true => writeln!(stdout, "{}", document(one, table, options.dry_run))?,
                false => write_pruned(&mut stdout, table, options.dry_run)?,
            }
        }
    }
    Ok(())
}

/// The rows that the newest backup lacks or, without backups, those that a configured subscription has not received.
async fn needed_rows(flags: &Prune, one: &Chosen) -> Result<Option<NeededRows>> {
    if let Some(since_ms) = backed_up_ms(&flags.connectors, one).await? {
        let reason = "the newest backup may lack their events. Run `pillion backup now`, which reports any error";
        return Ok(Some(NeededRows { since_ms, reason }));
    }
    for subscription in flags.connectors.all_subscriptions()? {
        if ReceivedUntil::default().update(&subscription, flags.wait).await.is_none() {
            let reason = "a subscription may not have received their events. Check `pillion subscription status`, or pass --force";
            return Ok(Some(NeededRows { since_ms: 0, reason }));
        }
    }
    Ok(None)
}

/// The time up to which the newest backup has the connector's events, which is 0 before the first backup.
/// `None` if no backups are configured.
async fn backed_up_ms(flags: &ConnectorsFlags, one: &Chosen) -> Result<Option<i64>> {
    let layers = flags.layers(|_| {});
    if layers.value(config::BACKUP_URL).is_none_or(|url| url.trim().is_empty()) {
        return Ok(None);
    }
    // The running process knows its own backups, and this command may lack the destination's credentials.
    if let Some(time_ms) = condition::backed_up_ms(&flags.process(), &one.config).await {
        return Ok(Some(time_ms));
    }
    let listed = async {
        let Some(store) = Store::open(&config::backup_access(layers)?.0)? else { return Ok(None) };
        let all = histories(&store).await?;
        if all.iter().all(|history| history.backups.is_empty()) {
            return Ok(Some(0));
        }
        let (_, newest) = Selection::default().find(&store, &all)?;
        let published_ms = newest.header(&store).await?.published_ms.remove(&one.config.slot);
        anyhow::Ok(Some(published_ms.unwrap_or(newest.time_ms)))
    };
    listed.await.context(
        "no rows are deleted without a check that the newest backup has their events. Make the backups readable, or pass --force",
    )
}

fn document(of: &Chosen, pruned: &Pruned, is_dry: bool) -> Value {
    json!({
        "database": of.config.postgres.to_string(),
        "table": pruned.table.to_string(),
        "dryRun": is_dry,
        "rowsDeleted": pruned.rows,
        "partitionsDropped": pruned.partitions,
        "partitionsKept": pruned.kept,
        "batchesLocked": pruned.batches_locked,
    })
}

fn write_pruned(out: &mut impl Write, pruned: &Pruned, is_dry: bool) -> Result<()> {
    let would = if is_dry { "would be " } else { "" };
    writeln!(out, "{}: {} rows {would}deleted", pruned.table, pruned.rows)?;
    for partition in &pruned.partitions {
        writeln!(out, "{}: partition {partition} {would}dropped", pruned.table)?;
    }
    for kept in &pruned.kept {
        writeln!(out, "{}: partition {kept}", pruned.table)?;
    }
    if pruned.batches_locked > 0 {
        let batches = pruned.batches_locked;
        writeln!(out, "{}: {batches} batches skipped because their rows are locked", pruned.table)?;
    }
    Ok(())
}
