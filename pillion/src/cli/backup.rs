//! `pillion backup`: takes, lists and verifies backups.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use futures_util::{StreamExt, stream};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use pillion_backup::{Entry, Selection, Store, Verifier, fork, histories};
use pillion_broker::backup::Restore;
use pillion_cdc::admin::doctor::Verdict;
use pillion_trace_context::clock::now_ms;
use serde_json::{Value, json};

use super::flags::ConfigurationFlags;
use super::process::{self, Kind};
use super::report::Report;
use super::text::{Table, escaped, instant, or_dash, size, time_or_age, write_json};
use crate::backups::control;
use crate::backups::restored::{ON_HOLD, Restored};
use crate::config::{self, Layers, Parts};

const DAY_MS: i64 = 86_400_000;

/// Take, list and verify backups of the broker
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  pillion backup now
  pillion backup list s3://bucket/shop
  pillion backup verify /mnt/backups --all

S3 keys are read from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. See also `pillion restore`.")]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Ask the running broker for a backup, and wait for it
    #[command(after_help = "\
Examples:
  pillion backup now
  pillion backup now --data-dir /var/lib/pillion

Run it on the broker's machine, as the broker's user. The backup is kept for backup.retention.ms.")]
    Now {
        /// Data directory of the broker [default: ./pillion-data]
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
        /// Back up although the earlier backups are gone from the destination
        #[arg(long)]
        start_over: bool,
        #[command(flatten)]
        common: CommonFlags,
    },
    /// List the backups at a destination
    #[command(
        alias = "ls",
        after_help = "\
Examples:
  pillion backup list
  pillion backup list s3://bucket/shop --json"
    )]
    List(DestinationFlags),
    /// Read a backup completely, and check every checksum
    #[command(after_help = "\
Examples:
  pillion backup verify
  pillion backup verify /mnt/backups --all

The exit code is 1 if anything is missing or damaged.")]
    Verify {
        #[command(flatten)]
        destination: DestinationFlags,
        #[command(flatten)]
        selection: SelectionFlags,
        /// Verify every backup of the history, instead of the newest
        #[arg(long, conflicts_with_all = ["at", "backup"])]
        all: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct CommonFlags {
    #[command(flatten)]
    configuration: ConfigurationFlags,
    /// Print JSON
    #[arg(short = 'J', long)]
    pub(super) json: bool,
}

#[derive(Debug, Args)]
pub(super) struct DestinationFlags {
    /// Directory or s3://BUCKET/PREFIX that has the backups [default: backup.url]
    #[arg(value_name = "URL")]
    url: Option<String>,
    #[command(flatten)]
    pub(super) common: CommonFlags,
}

#[derive(Debug, Args)]
pub(super) struct SelectionFlags {
    /// Use the last backup at or before this time, such as 2026-01-31T12:00:00Z or 2h
    #[arg(long, value_name = "TIME", value_parser = time_or_age)]
    at: Option<i64>,
    /// Use the backup with this number
    #[arg(long, value_name = "NUMBER", conflicts_with = "at")]
    backup: Option<u64>,
    /// Use the backups of this history, instead of the one that continues all others
    #[arg(long, value_name = "ID")]
    history: Option<String>,
}

impl SelectionFlags {
    pub(super) fn selection(self) -> Selection {
        Selection { history: self.history, number: self.backup, at_ms: self.at }
    }
}

impl CommonFlags {
    fn layers(&self, url: Option<&String>, data_dir: Option<PathBuf>) -> Layers {
        self.configuration.layers(Parts { broker: true, connector: true }, |layers| {
            url.into_iter().for_each(|url| layers.add_flag("URL", config::BACKUP_URL, url.clone()));
            data_dir
                .iter()
                .for_each(|path| layers.add_flag("--data-dir", config::LOG_DIRS, path.display().to_string()));
        })
    }
}

impl DestinationFlags {
    /// The destination, and the data directory.
    pub(super) fn open(&self, data_dir: Option<PathBuf>) -> Result<(Store, PathBuf)> {
        let (config, directory) = config::backup_access(self.common.layers(self.url.as_ref(), data_dir))?;
        let store =
            Store::open(&config)?.context("no destination is given; pass its URL, or a --config with backup.url")?;
        Ok((store, directory))
    }
}

impl Arguments {
    pub(super) fn execute(self) -> Result<()> {
        process::run(Kind::Tool, async {
            match self.command {
                Command::Now { data_dir, start_over, common } => now(data_dir, start_over, common).await,
                Command::List(destination) => list(destination).await,
                Command::Verify { destination, selection, all } => {
                    verify(destination, selection.selection(), all).await
                }
            }
        })
    }
}

/// A progress bar on standard error, if that is a terminal. Dropping the function clears it.
pub(super) fn progress_bar(message: String, template: &str) -> Result<impl Fn(u64, u64) + Sync + use<>> {
    let style = ProgressStyle::with_template(&format!("{{spinner}} {{msg}} {{wide_bar}} {template}"))?;
    let bar = ProgressBar::no_length().with_style(style).with_message(message).with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(Duration::from_millis(100));
    Ok(move |done, total: u64| {
        bar.set_length(total.max(1));
        bar.set_position(done);
    })
}

pub(super) const BYTES: &str = "{bytes}/{total_bytes}, {eta} left";

/// The JSON fields that identify a backup.
pub(super) fn document(entry: &Entry) -> Value {
    json!({ "history": entry.history, "number": entry.number, "timeMs": entry.time_ms })
}

async fn now(data_dir: Option<PathBuf>, starts_over: bool, flags: CommonFlags) -> Result<()> {
    let (_, directory) = config::backup_access(flags.layers(None, data_dir))?;
    let taken = control::request(&directory, starts_over, &progress_bar("backing up".to_owned(), BYTES)?).await?;
    if flags.json {
        return Ok(write_json(&mut io::stdout().lock(), &json!(taken))?);
    }
    taken.warnings.iter().try_for_each(|warning| writeln!(io::stderr(), "warning: {}", escaped(warning)))?;
    let (number, bytes, uploaded) = (taken.number, size(taken.bytes), size(taken.uploaded_bytes));
    Ok(writeln!(io::stdout(), "backup {number} is complete: {bytes} of topics, {uploaded} uploaded")?)
}

async fn list(flags: DestinationFlags) -> Result<()> {
    let (store, _) = &flags.open(None)?;
    let progress = progress_bar("listing".to_owned(), "{pos}/{len}")?;
    let all = histories(store).await?;
    let entries: Vec<_> = all.iter().flat_map(|history| history.backups.iter().map(move |it| (history, it))).collect();
    let mut headers = stream::iter(&entries).map(|(_, entry)| entry.header(store)).buffered(8).enumerate();
    let mut table = Table::new(["HISTORY", ">BACKUP", "TIME", ">SIZE", ">UPLOADED", "HOST", "NOTE"]);
    let mut documents = Vec::new();
    while let Some((index, header)) = headers.next().await {
        let (history, Entry { number, time_ms, is_manual, .. }) = entries[index];
        let (error, header) = (header.as_ref().err().map(ToString::to_string), header.as_ref().ok());
        let (bytes, uploaded) = header.map(|it| (it.bytes, it.uploaded_bytes)).unzip();
        let (host, cluster_id) = header.map(|it| (&it.host, &it.cluster_id)).unzip();
        let parent = header.and_then(|it| Some(&it.ancestors.as_ref()?.first()?.history));
        let is_superseded = history.superseded(&all).is_some();
        documents.push(json!({
            "history": history.id, "number": number, "timeMs": time_ms, "isManual": is_manual, "bytes": bytes,
            "uploadedBytes": uploaded, "host": host, "clusterId": cluster_id, "error": error, "parent": parent,
            "isSuperseded": is_superseded,
        }));
        let notes = is_manual.then_some("manual").into_iter().chain(is_superseded.then_some("superseded"));
        let note = error.unwrap_or_else(|| Vec::from_iter(notes).join(", "));
        let [bytes, uploaded] = [bytes, uploaded].map(|bytes| or_dash(bytes.map(size)));
        table.push([history.id.clone(), number.to_string(), instant(*time_ms), bytes, uploaded, or_dash(host), note]);
        progress(index as u64 + 1, entries.len() as u64);
    }
    drop(progress);
    let (mut out, url) = (io::stdout().lock(), escaped(&store.destination().to_string()));
    match (flags.common.json, all.is_empty()) {
        (true, _) => return Ok(write_json(&mut out, &Value::from(documents))?),
        (false, true) => writeln!(out, "{url} has no backup")?,
        (false, false) => table.write(&mut out)?,
    }
    Ok(())
}

async fn verify(flags: DestinationFlags, selection: Selection, verifies_all: bool) -> Result<()> {
    let (store, _) = flags.open(None)?;
    let all = selection.histories(&store).await?;
    let (history, chosen) = selection.find(&store, &all)?;
    let is_old = history.backups.last().is_some_and(|newest| now_ms() - newest.time_ms > DAY_MS);
    let old = is_old.then(|| "the newest backup is more than a day old".to_owned());
    for warning in history.superseded(&all).or(old).into_iter().chain(uncovered(&store, chosen).await) {
        writeln!(io::stderr(), "warning: {}", escaped(&warning))?;
    }
    let (mut verifier, mut report) = (Verifier::default(), Report::new(flags.common.json));
    let mut objects = BTreeSet::new();
    for entry in history.backups.iter().rev().filter(|entry| verifies_all || *entry == chosen) {
        let name = format!("backup {} of {}", entry.number, instant(entry.time_ms));
        let problems = verifier.verify(&store, entry, &progress_bar(name.clone(), BYTES)?).await?;
        if problems.is_empty() {
            report.done(&format!("{name} is valid"), document(entry))?;
        } else if entry == chosen || pillion_backup::History::read(&store, &history.id).await?.backups.contains(entry) {
            // Otherwise it has expired in the meantime.
            let mut document = document(entry);
            document["problems"] = problems.clone().into();
            report.failed(document, format!("{name} cannot be restored"));
            objects.extend(problems.iter().map(|problem| format!("  {}\n", escaped(problem))));
        }
    }
    match report.finish() {
        Err(error) if !error.is::<io::Error>() => {
            let objects = String::from_iter(objects);
            bail!(
                "{error}\n{objects}Delete any damaged object and run `pillion backup now`, which uploads what is missing"
            )
        }
        finished => finished,
    }
}

async fn uncovered(store: &Store, entry: &Entry) -> Vec<String> {
    entry.header(store).await.map(|header| header.uncovered).unwrap_or_default()
}

/// Doctor's finding about the backups; `None` if they are off and nothing was restored.
pub(super) async fn check(layers: Layers) -> Option<(Verdict, String)> {
    let is_on = layers.has(config::BACKUP_URL);
    let checking = async {
        let (config, directory) = config::backup_access(layers)?;
        if Restored::read(&directory)?.is_some_and(|it| !it.is_automatic) && !Restore::is_vacant(&directory) {
            return Ok(Some((Verdict::Warning, ON_HOLD.to_owned())));
        }
        let Some(store) = Store::open(&config)? else { return Ok(None) };
        let all = histories(&store).await.or_else(|error| error.is_damage().then(Vec::new).ok_or(error))?;
        let url = store.destination();
        anyhow::Ok(Some(match all.last().and_then(|history| history.backups.last()) {
            None => (Verdict::Warning, format!("{url} has no backup yet")),
            Some(entry @ Entry { time_ms, .. }) => {
                let newest = format!("the newest backup at {url} is from {}", instant(*time_ms));
                let passed = [vec![newest.clone()], uncovered(&store, entry).await].concat().join("; ");
                match pillion_console::problems::is_backup_overdue(*time_ms, config.interval, now_ms()) {
                    true => (Verdict::Warning, format!("{newest}, and the next is overdue; see the broker's log")),
                    false => fork(&all).map_or((Verdict::Passed, passed), |fork| (Verdict::Warning, fork)),
                }
            }
        }))
    };
    checking.await.unwrap_or_else(|error| is_on.then(|| (Verdict::Failed, format!("{error:#}"))))
}
