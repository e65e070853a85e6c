//! `pillion restore`: writes a backup into an empty data directory.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use pillion_backup::Manifest;
use pillion_trace_context::clock::now_ms;

use super::backup::{BYTES, DestinationFlags, SelectionFlags, document, progress_bar};
use super::process::{self, Kind};
use super::text::{escaped, instant, size, write_json};
use crate::backups::restored::{Chosen, with_advice};

const NEXT_STEPS: &str = "\
If it replaces the original:
  1. Stop consumers that store their own offsets, because new records will reuse those offsets.
  2. Start pillion once with --resume-after-restore.";
const SEPARATE_CONNECTOR_STEP: &str = "  \
  3. A connector in a separate `pillion cdc` does not publish its later events again. Recover
     them as in docs/other-setups.md#restore-a-separate-broker.";
/// The most topics that a warning names.
const TOPICS_MAX: usize = 10;

/// Restore a backup into an empty data directory
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion restore
  pillion restore s3://bucket/shop --data-dir /var/lib/pillion
  pillion restore /mnt/backups --data-dir rehearsal --at 2h

Then start pillion once with --resume-after-restore, which publishes the events since the backup
again. Without that flag only the broker runs, so a rehearsal cannot affect production.
Run the command as the broker's user or as root. If it is interrupted, run it again.")]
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
        let selection = self.selection.selection();
        let all = selection.histories(&store).await?;
        let (history, entry) = selection.find(&store, &all)?;
        let mut manifest = entry.manifest(&store).await.map_err(with_advice)?;
        if let Some(unknown) = self.skip.iter().find(|partition| !manifest.skip(partition)) {
            bail!("--skip {unknown} names no partition of a topic in the backup; write it like orders-0");
        }
        let header = &manifest.header;
        let owner = prepare_for_owner(&std::path::absolute(&directory)?)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        let progress = progress_bar("restoring".to_owned(), BYTES)?;
        let is_newest = history.backups.last() == Some(entry);
        let is_chosen_time = !is_newest || selection.at_ms.is_some();
        let chosen = Chosen {
            store: &store,
            all: &all,
            history,
            entry,
            manifest: &manifest,
            is_automatic: false,
            is_chosen_time,
        };
        chosen.restore(&directory, &progress).await?;
        if let Some(owner) = owner {
            hand_over(&directory, &owner).with_context(|| format!("cannot give the files to user {}", owner.uid()))?;
        }
        drop(progress);

        let older = "this is not the newest backup, so connectors cannot publish the later events by themselves, \
                     except for outboxes with on.gap=recover; see docs/backups.md#other-setups";
        let needs_copy = header.slots.iter().any(|copy| header.recovering.iter().all(|slot| copy["slot"] != **slot));
        let older = (!is_newest && needs_copy).then(|| older.to_owned());
        let skipped = "the skipped records are gone; republish them with `pillion outbox republish --from TIME` or `pillion cdc snapshot TABLE`";
        let skipped = self.skip.first().map(|_| skipped.to_owned());
        let warnings: Vec<String> = history
            .superseded(&all)
            .into_iter()
            .chain(older)
            .chain(header.uncovered.clone())
            .chain(skipped)
            .chain(retention_warning(&manifest))
            .collect();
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
        writeln!(out, "{NEXT_STEPS}")?;
        if header.databases.is_empty() || !header.uncovered.is_empty() {
            writeln!(out, "{SEPARATE_CONNECTOR_STEP}")?;
        }
        Ok(())
    }
}

/// If root restores into or below another user's directory, creates the missing directories for that user, and returns it.
fn prepare_for_owner(directory: &Path) -> io::Result<Option<Metadata>> {
    if let Ok(existing) = directory.metadata() {
        return Ok((existing.uid() != 0 && rustix::process::geteuid().is_root()).then_some(existing));
    }
    let Some(owner) = directory.parent().map(prepare_for_owner).transpose()?.flatten() else { return Ok(None) };
    std::fs::DirBuilder::new().mode(0o700).create(directory)?;
    lchown(directory, Some(owner.uid()), Some(owner.gid()))?;
    Ok(Some(owner))
}

/// The broker could not open root's files.
fn hand_over(directory: &Path, owner: &Metadata) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name() != "lost+found" {
            if entry.file_type()?.is_dir() {
                hand_over(&entry.path(), owner)?;
            }
            lchown(entry.path(), Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}

fn retention_warning(manifest: &Manifest) -> Option<String> {
    let topics = manifest.logs_expiring_by(now_ms()).filter_map(|log| Some(log.rsplit_once('-')?.0.to_owned()));
    let topics: BTreeSet<String> = topics.collect();
    let mut names: Vec<&str> = topics.iter().take(TOPICS_MAX).map(String::as_str).collect();
    names.extend((topics.len() > TOPICS_MAX).then_some("and others"));
    (!names.is_empty()).then(|| {
        format!(
            "restored records of {} are older than retention.ms, and will be deleted after --resume-after-restore; to keep \
             them, start without that flag first and raise retention.ms",
            names.join(", ")
        )
    })
}
