//! Compares captured tables with the last record of each key in their topics, while the connector runs.
//!
//! ```text
//!  1  rows, in chunks, as the records that a snapshot would publish ─┐
//!  2  wait until the connector has passed the last chunk             ├▶ sorted by key ─▶ 4 comparison
//!  3  topics, read_committed, to their ends ─────────────────────────┘
//! ```
//!
//! A key with a record from after the audit's start is not compared, because its row may have been read before or after.

mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pillion_client::Client as KafkaClient;
use tokio::time::{Instant, sleep};

use super::{AuditError, AuditStage, OnProgress};
use crate::admin::coverage::{Coverage, PruneError};
use crate::admin::stored_state::StoredState;
use crate::capture::snapshot::{Failure, NO_KEY, Read, Wait, scan_index};
use crate::capture::stored::{Content, Origin, commit_lsn};
use crate::capture::{Capture, Change, Layout, Rows, Table, Transaction, describe};
use crate::catalog::CapturedTable;
use crate::config::ConnectorConfig;
use crate::postgres::{Control, Lsn, TableName};
use crate::preflight::captured;
use crate::publish::KafkaCluster;
use crate::readback::{Extent, Keyed, Sorter, TopicReader, is_unknown, next_key};
use crate::registry::{Registry, RegistryError};
use crate::source::chunks::Reader;
use summary::{Kind, ROW, Summary};

/// The most keys that are listed for each table and kind of difference.
const LISTED_MAX: usize = 100;
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The findings for one table.
#[derive(Debug, Clone)]
pub struct TableAudit {
    /// The name under which the table is captured.
    pub table: TableName,
    /// Why it was not compared, if it was not.
    pub skipped: Option<String>,
    /// The rows that equal their last record.
    pub equal: u64,
    /// The keys that got a record during the audit.
    pub changed: u64,
    /// The rows whose record retention may have removed, or which cannot be compared with it.
    pub unverifiable: u64,
    /// The rows whose key has no record, or a delete.
    pub missing: Keys,
    /// The keys whose last record shows a row that does not exist.
    pub extra: Keys,
    /// The rows that differ from their last record.
    pub different: Keys,
}

/// A number of keys, and the beginnings of the first of them.
#[derive(Debug, Clone, Default)]
pub struct Keys {
    /// How many there are.
    pub count: u64,
    /// At most 100.
    pub listed: Vec<String>,
}

impl TableAudit {
    fn new(table: TableName, skipped: Option<String>) -> TableAudit {
        let (missing, extra, different) = Default::default();
        TableAudit { table, skipped, equal: 0, changed: 0, unverifiable: 0, missing, extra, different }
    }
}

impl Keys {
    fn add(&mut self, key: &Summary) {
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            self.listed.push(key.key_text());
        }
    }
}

/// A table that is being audited.
struct Subject {
    report: TableAudit,
    /// Whether records may have been removed from its topic.
    is_truncated: bool,
    /// The offset of the last truncate event in each partition.
    truncates: BTreeMap<i32, i64>,
}

/// Audits the tables `named`, or else all captured tables. `wait` limits each wait for the connector. It does blocking
/// I/O on temporary files.
///
/// # Errors
/// [`AuditError`]. Differences are findings, not errors.
pub async fn audit_tables(
    config: &ConnectorConfig,
    named: &[TableName],
    wait: Duration,
    on_progress: &(dyn Fn(AuditStage, u64, u64) + Sync),
) -> Result<Vec<TableAudit>, AuditError> {
    let client = KafkaCluster::new(config).command_client().await.map_err(AuditError::cluster)?;
    let control = Control::connect(&config.postgres).await?;
    let auditor = Auditor { config, client: &client, control: &control, wait, on_progress };
    let outcome = auditor.run(named).await;
    client.shutdown().await;
    outcome
}

/// Waits until the connector has received the requests so far, and has finished the snapshots and resynchronizations of
/// `tables`. Returns those that are still stale, with the reason. `wait` limits the time without any progress.
///
/// # Errors
/// [`AuditError`].
pub async fn until_resynchronized(
    config: &ConnectorConfig,
    tables: &[TableName],
    wait: Duration,
) -> Result<Vec<String>, AuditError> {
    let control = Control::connect(&config.postgres).await?;
    let mut listed = captured::list(config, &captured::load(control.client(), config).await?).to_vec();
    listed.retain(|table| tables.contains(&table.name));
    loop {
        catch_up(&control, config, wait).await?;
        let stored = StoredState::read(&control, config).await.map_err(AuditError::Cluster)?;
        if !listed.iter().any(|table| stored.is_busy(table)) {
            return Ok(stored
                .stale(config, &listed)
                .map(|(table, stale)| format!("{table}: {}", stale.reason))
                .collect());
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn catch_up(control: &Control, config: &ConnectorConfig, wait: Duration) -> Result<(), AuditError> {
    match Coverage::caught_up(control, &config.slot, wait).await {
        Ok(_) => Ok(()),
        Err(PruneError::Control(error)) => Err(error.into()),
        Err(PruneError::Behind { .. }) => Err(AuditError::NotReady(format!(
            "the connector of slot {} did not catch up within {} s. Check that it is running, or raise --wait",
            config.slot,
            wait.as_secs()
        ))),
        Err(_) => Err(AuditError::NotReady(format!(
            "replication slot {} is missing or invalidated. Check slot.name, or run `pillion doctor`",
            config.slot
        ))),
    }
}

struct Auditor<'a> {
    config: &'a ConnectorConfig,
    client: &'a KafkaClient,
    control: &'a Control,
    wait: Duration,
    on_progress: OnProgress<'a>,
}

impl Auditor<'_> {
    async fn run(&self, named: &[TableName]) -> Result<Vec<TableAudit>, AuditError> {
        let (config, url) = (self.config, self.control.url());
        let (stored, tables, left_out) = self.tables(named).await?;
        let capture =
            Capture::new(&config.capture, url.database(), 0).of_source(&stored.source.system_id, &config.slot);
        let (mut reader, mut registry) =
            (Reader::new(config, url, None), Registry::new(&config.capture.registry).map_err(AuditError::not_ready)?);
        // Layouts are large, so each stage builds its own.
        let mut layout = async |table: &CapturedTable| {
            let layout = capture
                .layout(&Table { name: &table.name, relation: &describe(table), details: &table.details })
                .map_err(AuditError::not_ready)?;
            for subject in layout.subjects() {
                subject.set_id(match registry.find(subject.name(), subject.schema_text()).await {
                    // No record has this schema yet.
                    Err(RegistryError::NotRegistered { .. }) => u32::MAX,
                    id => id.map_err(AuditError::not_ready)?,
                });
            }
            Ok::<_, AuditError>(layout)
        };
        let start = reader.wal_end().await.map_err(|failure| AuditError::NotReady(explain(failure)))?;
        let (mut subjects, mut entries) = (Vec::new(), Sorter::new());
        for (number, table) in (0..).zip(&tables) {
            let layout = layout(table).await?;
            let skipped = match scan_index(table) {
                None => Some(NO_KEY.to_owned()),
                Some(_) if !layout.has_unique_key() => Some("its record key is not unique".to_owned()),
                Some(_) => self.read_rows(&mut reader, (number, table), (&capture, &layout), &mut entries).await?,
            };
            let report = TableAudit::new(table.name.clone(), skipped);
            subjects.push(Subject { report, is_truncated: false, truncates: BTreeMap::new() });
        }
        catch_up(self.control, config, self.wait).await?;
        for ((number, table), subject) in
            (0..).zip(&tables).zip(&mut subjects).filter(|(_, subject)| subject.report.skipped.is_none())
        {
            let (layout, topic) = (layout(table).await?, config.capture.topic(&table.name));
            let extent = match Extent::of(self.client, &topic).await {
                Err(error) if is_unknown(&error) => continue,
                extent => extent.map_err(AuditError::cluster)?,
            };
            let recent = start..=reader.wal_end().await.map_err(|failure| AuditError::NotReady(explain(failure)))?;
            self.read_topic((number, subject), &layout, (&extent, recent), &mut entries).await?;
        }
        let mut entries = entries.finish()?;
        while let last = next_key(&mut entries)?
            && let Some(first) = last.first()
        {
            subjects[usize::from(first.summary.table)].compare(&last);
            (self.on_progress)(AuditStage::Comparison, entries.taken(), entries.total());
        }
        Ok(subjects.into_iter().map(|subject| subject.report).chain(left_out).collect())
    }

    /// The tables to audit, once none of them has an unfinished snapshot, and the selected ones that are left out.
    async fn tables(
        &self,
        named: &[TableName],
    ) -> Result<(StoredState, Vec<CapturedTable>, Vec<TableAudit>), AuditError> {
        let (config, deadline) = (self.config, Instant::now() + self.wait);
        loop {
            let stored = StoredState::read(self.control, config).await.map_err(AuditError::Cluster)?;
            let selected = captured::load(self.control.client(), config).await?;
            let mut left_out = BTreeMap::new();
            for problem in captured::check(self.control.client(), config, &selected).await? {
                if let Some(table) = problem.left_out().and_then(|oid| selected.table(oid)) {
                    left_out.entry(selected.name(table)).or_insert(problem.message);
                }
            }
            let mut tables = captured::list(config, &selected).to_vec();
            tables.retain(|table| {
                (named.is_empty() || named.contains(&table.name)) && !left_out.contains_key(&table.name)
            });
            let mut names = BTreeSet::from_iter(named);
            if named.is_empty() {
                names.extend(selected.catalog.tables.iter().map(|table| selected.name(table)));
                names
                    .extend(selected.catalog.unmatched.iter().filter(|entry| !entry.is_pattern() || tables.is_empty()));
            }
            tables.iter().for_each(|table| _ = names.remove(&table.name));
            let unknown = || "it is not captured. Run `pillion doctor` for the cause".to_owned();
            let skipped =
                |name: &TableName| TableAudit::new(name.clone(), Some(left_out.remove(name).unwrap_or_else(unknown)));
            match tables.iter().find(|table| stored.is_busy(table)) {
                None => return Ok((stored, tables, names.into_iter().map(skipped).collect())),
                Some(_) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
                Some(table) => {
                    return Err(AuditError::NotReady(format!(
                        "the snapshot of table {} is not finished. Name the other tables, or raise --wait",
                        table.name
                    )));
                }
            }
        }
    }

    /// Returns the reason if the table cannot be read.
    async fn read_rows(
        &self,
        reader: &mut Reader,
        (number, table): (u16, &CapturedTable),
        (capture, layout): (&Capture, &Layout),
        entries: &mut Sorter<Keyed<Summary>>,
    ) -> Result<Option<String>, AuditError> {
        let transaction = Transaction::new(0, Lsn::ZERO, Lsn::ZERO, 0, None);
        let mut read = Read::first(Arc::new(table.clone()), Wait::Writers(self.wait));
        read.allows_new_partitions = true;
        let (mut records, mut done, mut deadline) = (Vec::new(), 0, Instant::now() + self.wait);
        loop {
            let chunk = match reader.read(&read).await {
                Err(Failure::Locked) if Instant::now() < deadline => continue,
                Err(failure) => return Ok(Some(explain(failure))),
                Ok(chunk) => chunk,
            };
            for row in &chunk.rows {
                records.clear();
                let change = Change { rows: Rows::Read(row), lsn: Lsn::ZERO, ordinal: 0, number: 0 };
                let built = capture.records(layout, &change, &transaction, 0, &mut records);
                let content = built.map_or(Content::Unknown, |()| {
                    layout.content(records.first().and_then(|record| record.value.as_deref()))
                });
                if let Some(key) = layout.key_of(row) {
                    entries.push(Summary::of(number, layout, &key, content).at(&key, ROW, 0))?;
                }
            }
            done += chunk.rows.len() as u64;
            (self.on_progress)(AuditStage::Rows, done, chunk.rows_estimated.unwrap_or(0).max(done));
            let Some(next) = read.after(chunk) else { return Ok(None) };
            (read, deadline) = (next, Instant::now() + self.wait);
        }
    }

    /// `recent` are the commits since the audit's start.
    async fn read_topic(
        &self,
        (number, subject): (u16, &mut Subject),
        layout: &Layout,
        (extent, recent): (&Extent, std::ops::RangeInclusive<Lsn>),
        entries: &mut Sorter<Keyed<Summary>>,
    ) -> Result<(), AuditError> {
        let mut reader = TopicReader::new(self.client, layout.topic(), extent);
        // A router may give several tables one topic.
        let is_routed = self.config.capture.routes_topics();
        while let Some(records) = reader.next().await.map_err(AuditError::cluster)? {
            for record in &records {
                let header = |name: &str| record.headers.iter().rfind(|header| &*header.key == name)?.value.as_deref();
                let origin = record.value.as_deref().map_or(Origin::Own, |value| layout.origin(header, value));
                let content = match origin {
                    Origin::Other if is_routed => continue,
                    Origin::Other => Content::Unknown,
                    _ => layout.content(record.value.as_deref()),
                };
                let commit =
                    header("id").and_then(commit_lsn).filter(|_| matches!(origin, Origin::Own | Origin::Similar));
                let Some(key) = &record.key else {
                    subject
                        .truncates
                        .extend((content == Content::Truncated).then_some((record.partition, record.offset)));
                    continue;
                };
                let mut summary = Summary::of(number, layout, key, content);
                summary.commit = commit.map_or(0, Lsn::as_u64);
                if commit.is_some_and(|commit| recent.contains(&commit)) {
                    summary.kind = Kind::Recent;
                } else if is_routed && origin == Origin::Similar && summary.kind == Kind::Row {
                    summary.kind = Kind::Shared;
                }
                entries.push(summary.at(key, record.partition, record.offset))?;
            }
            (self.on_progress)(AuditStage::Topics, extent.offsets() - reader.offsets_left(), extent.offsets());
        }
        subject.is_truncated = extent.truncated().next().is_some() || reader.is_overtaken();
        Ok(())
    }
}

impl Subject {
    /// Takes a key's row, if it has one, and its last record in each partition.
    fn compare(&mut self, entries: &[Keyed<Summary>]) {
        let row = entries.first().filter(|entry| entry.partition == ROW).map(|entry| &entry.summary);
        let last = entries.iter().filter(|entry| entry.partition != ROW).max_by_key(|entry| entry.summary.commit);
        let kind = last.map(|last| match self.truncates.get(&last.partition) {
            Some(truncate) if *truncate > last.offset && last.summary.kind != Kind::Recent => Kind::Deleted,
            _ => last.summary.kind,
        });
        let report = &mut self.report;
        match (row, kind.zip(last.map(|last| &last.summary))) {
            _ if report.skipped.is_some() => {}
            (_, Some((Kind::Recent, _))) => report.changed += 1,
            (None, None | Some((Kind::Deleted, _))) => {}
            (Some(_), None) if self.is_truncated => report.unverifiable += 1,
            (Some(row), None | Some((Kind::Deleted, _))) => report.missing.add(row),
            (_, Some((Kind::Unknown, _))) | (None, Some((Kind::Shared, _))) => report.unverifiable += 1,
            (None, Some((_, record))) => report.extra.add(record),
            (Some(row), Some(_)) if row.kind == Kind::Unknown => report.unverifiable += 1,
            (Some(row), Some((_, record))) if record.has_fields_of(row) => report.equal += 1,
            (Some(row), Some(_)) => report.different.add(row),
        }
    }
}

fn explain(failure: Failure) -> String {
    match failure {
        Failure::Other(reason) => reason,
        Failure::Locked => "another session holds an exclusive lock on it".to_owned(),
        _ => "it was altered during the audit. Run the audit again".to_owned(),
    }
}
