//! Notices the changes of tables that the WAL does not carry, by comparing each new description with its fingerprint.
//!
//! Where only the rows can decide, a task queries them. The fingerprint stays as it was until then, so a restart asks again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::Reader;
use crate::capture::snapshot::{Cause, Failure, Snapshotter};
use crate::capture::{Capture, Fingerprint, Probe, Table, Verdict, describe};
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

    /// Takes a table's new description.
    pub(super) fn check(&mut self, table: Arc<CapturedTable>, snapshotter: &mut Snapshotter) {
        let (oid, state) = (table.details.oid, snapshotter.state());
        self.doubts.retain(|doubt| doubt.table.details.oid != oid);
        // A table without a layout is about to be left out.
        let Ok(layout) =
            self.capture.layout(&Table { name: &table.name, relation: &describe(&table), details: &table.details })
        else {
            return;
        };
        let fingerprint = Fingerprint::new(&table, &layout);
        match state.fingerprint(oid).map(|stored| stored.compare(&table, &layout, state.horizon())) {
            Some(Verdict::TrustedIf(probes)) if !probes.is_empty() => {
                self.doubts.push_back(Doubt { table, fingerprint, probes, attempts: 0 })
            }
            Some(Verdict::Stale(cause)) => conclude(oid, fingerprint, Some(cause), snapshotter),
            _ => conclude(oid, fingerprint, None, snapshotter),
        }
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
