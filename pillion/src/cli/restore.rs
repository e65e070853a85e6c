//! `pillion restore`: writes a backup into an empty data directory.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use pillion_backup::{BackupError, Manifest, now_ms};
use pillion_broker::internal::backup::Restore;

use super::backup::{BYTES, DestinationFlags, SelectionFlags, document, progress_bar};
use super::process::{self, Kind};
use super::text::{escaped, instant, size, write_json};
use crate::backups::restored::Restored;

const NEXT_STEPS: &str = "\
If it replaces the original:
  1. Stop your Kafka clients, because new records will reuse the offsets that they have seen.
  2. Start pillion once with --resume-after-restore.
  3. A connector in a separate `pillion cdc` does not publish its later events again. Repair its
     topics as in docs/backups.md#restore-an-older-backup.";
/// The most topics that a warning names.
const TOPICS_MAX: usize = 10;

/// Restore a backup into an empty data directory
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion restore --config pillion.toml
  pillion restore s3://bucket/shop --data-dir /var/lib/pillion
  pillion restore /mnt/backups --data-dir rehearsal --at 2h

Then start pillion once with --resume-after-restore, which publishes the events since the backup
again. Without that flag only the broker runs, so a rehearsal cannot affect production.
Run the command as the broker's user. If it is interrupted, run it again.")]
pub(super) struct Arguments {
    #[command(flatten)]
    destination: DestinationFlags,
    /// Directory to restore into [default: ./pillion-data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Restore this partition without its records, if they are damaged; can be repeated
    #[arg(long, value_name = "TOPIC-PARTITION")]
    skip: Vec<String>,
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, self.restore())
    }

    async fn restore(self) -> Result<()> {
        crate::allocator::fit_to(pillion_broker::MemoryBudget::detect());
        let (store, directory) = self.destination.open(self.data_dir)?;
        // The broker could not open root's files.
        let owner = directory.metadata().map_or(0, |it| it.uid());
        if owner != 0 && rustix::process::geteuid().is_root() {
            bail!("{} belongs to user {owner}; run the command as that user, not as root", directory.display());
        }
        let selection = self.selection.selection();
        let all = selection.histories(&store).await?;
        let (history, entry) = selection.find(&store, &all)?;
        let mut manifest = entry.manifest(&store).await.map_err(with_advice)?;
        if let Some(unknown) = self.skip.iter().find(|partition| !manifest.skip(partition)) {
            bail!("--skip {unknown} names no partition of a topic in the backup; write it like orders-0");
        }
        let header = &manifest.header;
        let slots = serde_json::from_value(header.slots.clone().into())?;
        // Running clients may know the epoch of any later backup, also of one after an earlier restore.
        let mut leader_epoch = header.leader_epoch;
        for newest in all.iter().filter_map(|history| history.backups.last()) {
            let related = newest.header(&store).await.ok().filter(|it| it.cluster_id == header.cluster_id);
            leader_epoch = leader_epoch.max(related.map_or(0, |it| it.leader_epoch));
        }
        let mut target = Restore::begin(&directory)?;
        let progress = progress_bar("restoring".to_owned(), BYTES)?;
        pillion_backup::restore(&store, entry, &manifest, &mut target, &progress).await?;
        Restored { history: entry.history.clone(), number: entry.number, slots }.write(&directory)?;
        target.finish(&header.cluster_id, leader_epoch)?;
        drop(progress);

        let is_newest = history.backups.last() == Some(entry);
        let older = "this is not the newest backup, so connectors cannot publish the later events by themselves; see \
                     docs/backups.md#restore-an-older-backup";
        let older = (!is_newest && !header.slots.is_empty()).then(|| older.to_owned());
        let skipped = "the skipped records are gone; publish them again with `pillion outbox republish` or `pillion cdc snapshot`";
        let skipped = self.skip.first().map(|_| skipped.to_owned());
        let warnings: Vec<String> = older.into_iter().chain(skipped).chain(retention_warning(&manifest)).collect();
        let (mut out, directory) = (io::stdout().lock(), directory.display().to_string());
        if self.destination.common.json {
            let mut document = document(entry);
            document["bytes"] = header.bytes.into();
            document["directory"] = directory.into();
            document["warnings"] = warnings.into();
            return Ok(write_json(&mut out, &document)?);
        }
        warnings.iter().try_for_each(|warning| writeln!(io::stderr(), "warning: {}", escaped(warning)))?;
        let (number, time, bytes) = (entry.number, instant(entry.time_ms), size(header.bytes));
        writeln!(
            out,
            "restored backup {number} of {time} ({bytes}, from {}) into {}",
            escaped(&header.host),
            escaped(&directory)
        )?;
        Ok(writeln!(out, "{NEXT_STEPS}")?)
    }
}

fn with_advice(error: BackupError) -> anyhow::Error {
    match error {
        BackupError::Missing { .. } | BackupError::Damaged { .. } => {
            anyhow!("{error}; find a valid backup with `pillion backup verify --all`, and choose it with --backup")
        }
        error => error.into(),
    }
}

fn retention_warning(manifest: &Manifest) -> Option<String> {
    let topics = manifest.logs_expiring_by(now_ms()).filter_map(|log| Some(log.rsplit_once('-')?.0.to_owned()));
    let topics: BTreeSet<String> = topics.collect();
    let mut names: Vec<&str> = topics.iter().take(TOPICS_MAX).map(String::as_str).collect();
    names.extend((topics.len() > TOPICS_MAX).then_some("and others"));
    (!names.is_empty()).then(|| {
        format!(
            "restored records of {} are older than retention.ms, and will be deleted; to keep them, start with --set \
             log.retention.check.interval.ms=86400000 and raise retention.ms",
            names.join(", ")
        )
    })
}
