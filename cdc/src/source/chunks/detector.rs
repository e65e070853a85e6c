//! Notices the changes of tables that the WAL does not carry, by comparing each new description with its fingerprint.
//!
//! Where only the rows can decide, a task queries them. The fingerprint stays as it was until then, so a restart asks again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::Reader;
use crate::capture::snapshot::{Cause, Failure, Snapshotter};
use crate::capture::{Capture, Fingerprint, Layout, Probe, Table, Verdict, describe};
use crate::catalog::CapturedTable;
use crate::config::ConnectorConfig;
use crate::postgres::PostgresUrl;

/// A table that is still locked after this many attempts, of a second each, counts as stale.
const ATTEMPTS_MAX: u32 = 3600;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Detector {
    capture: Capture,
    config: ConnectorConfig,
    url: PostgresUrl,
    /// The task works on the first.
    doubts: VecDeque<Doubt>,
    task: JoinSet<Finding>,
}

/// A table that is trusted, with this fingerprint, if the probes hold.
struct Doubt {
    table: Arc<CapturedTable>,
    fingerprint: Fingerprint,
    probes: Vec<Probe>,
    attempts: u32,
}

/// The probe of a table that does not hold, if there is one.
pub(super) struct Finding(Arc<CapturedTable>, Result<Option<Probe>, Failure>);

impl Detector {
    pub(super) fn new(config: &ConnectorConfig, url: &PostgresUrl) -> Detector {
        let (capture, doubts, task) =
            (Capture::new(&config.capture, url.database(), 0), VecDeque::new(), JoinSet::new());
        Detector { capture, config: config.clone(), url: url.clone(), doubts, task }
    }

    pub(super) fn has_doubts(&self) -> bool {
        !self.doubts.is_empty()
    }

    pub(super) fn layout(&self, table: &CapturedTable) -> Option<Layout> {
        self.capture.layout(&Table { name: &table.name, relation: &describe(table), details: &table.details }).ok()
    }

    /// Takes a table's new description.
    pub(super) fn check(&mut self, table: Arc<CapturedTable>, snapshotter: &mut Snapshotter) {
        let (oid, state) = (table.details.oid, snapshotter.state());
        self.doubts.retain(|doubt| doubt.table.details.oid != oid);
        // A table without a layout is about to be left out.
        let Some(layout) = self.layout(&table) else { return };
        let fingerprint = Fingerprint::new(&table, &layout);
        let verdict = state.fingerprint(oid).map(|stored| stored.compare(&table, &layout, state.horizon()));
        let Verdict { mut causes, is_rekeyed, probes } = verdict.unwrap_or_default();
        // Changes were published under that description, and the stored fingerprint misses what has come and gone since.
        if let Some(pending) = state.notes(oid).pending {
            causes.extend(pending.compare(&table, &layout, state.horizon()).causes);
        }
        causes.into_iter().for_each(|cause| snapshotter.mark_stale(oid, cause));
        if is_rekeyed {
            snapshotter.mark_rekeyed(oid);
        }
        if probes.is_empty() {
            return conclude(oid, fingerprint, None, snapshotter);
        }
        snapshotter.set_pending_fingerprint(oid, fingerprint);
        self.doubts.push_back(Doubt { table, fingerprint, probes, attempts: 0 });
    }

    /// Starts the next probes, and waits for their result. It is cancel safe, and returns `None` if there are none.
    pub(super) async fn next(&mut self, horizon: u32) -> Option<Finding> {
        if let Some(Doubt { table, probes, .. }) = self.doubts.front().filter(|_| self.task.is_empty()) {
            let (mut reader, table, probes) =
                (Reader::new(&self.config, &self.url, None), Arc::clone(table), probes.clone());
            self.task.spawn(async move {
                let result = tokio::time::timeout(RESPONSE_TIMEOUT, reader.probe(&table, &probes, horizon)).await;
                Finding(table, result.unwrap_or(Ok(probes.first().copied())))
            });
        }
        self.task.join_next().await?.ok()
    }

    pub(super) fn take(&mut self, Finding(table, result): Finding, snapshotter: &mut Snapshotter) {
        let Some(mut doubt) = self.doubts.pop_front_if(|doubt| Arc::ptr_eq(&doubt.table, &table)) else { return };
        doubt.attempts += 1;
        let failed = match result {
            Err(Failure::Locked) if doubt.attempts < ATTEMPTS_MAX => return self.doubts.push_back(doubt),
            Err(_) => doubt.probes.first().copied(),
            Ok(failed) => failed,
        };
        conclude(table.details.oid, doubt.fingerprint, failed.map(Probe::cause), snapshotter);
    }
}

fn conclude(oid: u32, fingerprint: Fingerprint, cause: Option<Cause>, snapshotter: &mut Snapshotter) {
    if snapshotter.tables().contains_key(&oid) {
        snapshotter.set_fingerprint(oid, Fingerprint::with_topic(fingerprint, snapshotter.state().topic(oid)));
        cause.into_iter().for_each(|cause| snapshotter.mark_stale(oid, cause));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::capture::snapshot::State;
    use crate::catalog::{ColumnDetails, Storage, StoredRelation, TableDetails};
    use crate::postgres::pgoutput::Column;

    const OID: u32 = 7;

    fn partitioned(partitions: &[u32]) -> CapturedTable {
        let id = ColumnDetails { name: "id".to_owned(), number: 1, type_id: 23, ..ColumnDetails::default() };
        let details = TableDetails::named(OID, "events".parse().unwrap());
        let attached = partitions.iter().map(|&oid| StoredRelation { oid, file: oid, ..StoredRelation::default() });
        let relations =
            [StoredRelation { oid: OID, ..StoredRelation::default() }].into_iter().chain(attached).collect();
        CapturedTable {
            name: details.name.clone(),
            details: Arc::new(TableDetails { primary_key: vec!["id".to_owned()], columns: vec![id], ..details }),
            is_partitioned: true,
            partitions: partitions.to_vec(),
            secret_columns: Vec::new(),
            excluded_columns: Vec::new(),
            columns: vec![Column { name: "id".to_owned(), type_id: 23, type_modifier: -1 }],
            row_filter: "true".to_owned(),
            publication_entry: 1,
            storage: Arc::new(Storage { relations, ..Storage::default() }),
        }
    }

    /// The cause for which the table is stale after these lists of partitions, while no probe has finished.
    fn cause_after(descriptions: &[&[u32]], restarts: bool) -> Option<Cause> {
        let config = ConnectorConfig::new("postgresql://shop@localhost/shop".parse().unwrap(), Vec::new());
        let mut snapshotter = Snapshotter::new(&config.capture.snapshot, State::new(), true);
        let mut detector = Detector::new(&config, &config.postgres);
        for partitions in descriptions {
            for table in snapshotter.set_tables(&[partitioned(partitions)], &BTreeSet::new()) {
                detector.check(table, &mut snapshotter);
            }
            if restarts {
                let state = State::decode(&snapshotter.take_state().unwrap()).unwrap();
                snapshotter = Snapshotter::new(&config.capture.snapshot, state, false);
                detector = Detector::new(&config, &config.postgres);
            }
        }
        snapshotter.state().stale().get(&OID).map(|stale| stale.0)
    }

    #[test]
    fn a_partition_that_is_dropped_before_its_probe_makes_the_table_stale() {
        for restarts in [false, true] {
            assert_eq!(cause_after(&[&[8], &[8, 9], &[8, 9, 10]], restarts), None);
            assert_eq!(cause_after(&[&[8], &[8, 9], &[8]], restarts), Some(Cause::PartitionRemoved));
        }
    }
}
