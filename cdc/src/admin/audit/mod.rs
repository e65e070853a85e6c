//! Checks delivery: compares the ids of the outbox's rows with those in the topics and the dead letters.
//!
//! ```text
//!  1  rows      the tables, in one snapshot ─▶ sorted by id ─┐
//!  2  topics    read_committed, to the end  ─▶ sorted by id ─┴▶ 3 comparison ─▶ absent rows ─▶ 4 evidence ─▶ 5 repair
//! ```
//!
//! The topics' ends are taken after the coverage, so the event of every covered row precedes them. Memory is bounded
//! because each sort spills to temporary files.
//!
//! Invariant: an event is reported as missing, and repaired, only if nothing else explains its absence.

mod comparison;
mod covered;
mod entries;
mod evidence;
mod repair;
mod report;
mod rows;
pub mod tables;
#[cfg(test)]
mod tests;
mod topics;

use std::time::Duration;

use pillion_client::Client as KafkaClient;
use pillion_trace_context::causes;
use thiserror::Error;

use crate::config::{ConnectorConfig, Delivery};
use crate::postgres::{Control, ControlError};
use crate::progress::gap::Gap;
use crate::publish::KafkaCluster;
use crate::readback::Sorter;
use crate::router::Router;
use crate::source::stored::TableError;
use entries::Absent;
use evidence::{Evidence, Verdict};
use repair::Repair;

pub use report::{Audit, AuditedEvent, Unverifiable};

/// The scope of an audit.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditOptions {
    /// Audit only rows written at or after this time, in milliseconds since the Unix epoch, and take all of them as
    /// meant to be published. 0 stands for every row, including those without a time. By default all rows are audited,
    /// and those that may predate the connector are [`Unverifiable::BeforeStart`].
    pub since_ms: Option<i64>,
    /// The time for which to wait for the connector to catch up. Rows that it has not reached count as pending.
    pub wait: Duration,
    /// Publish the missing events. They arrive out of order.
    pub repair: bool,
}

/// A stage of an audit, for a progress bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditStage {
    /// Reading the tables; counts rows.
    Rows,
    /// Reading the topics; counts offsets.
    Topics,
    /// Comparing both; counts rows.
    Comparison,
    /// Publishing missing events; counts rows whose event was not found.
    Repair,
}

/// Receives the stage, the amount done and the total.
type OnProgress<'a> = &'a (dyn Fn(AuditStage, u64, u64) + Sync);

/// The audit could not be completed.
#[derive(Debug, Error)]
pub enum AuditError {
    /// The database.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The tables, the slot or the settings do not allow an audit.
    #[error("{0}")]
    NotReady(String),
    /// The cluster.
    #[error("{0}; check bootstrap.servers, and that the connector's user may read and describe its topics")]
    Cluster(String),
    /// A temporary file.
    #[error("cannot use a temporary file; set TMPDIR to a writable directory with space for 300 bytes per event")]
    TemporaryFile(#[from] std::io::Error),
    /// Another repair would publish the same events.
    #[error("another repair of this outbox is running; wait for it to finish")]
    RepairRunning,
    /// The repair was interrupted.
    #[error("the repair failed after {repaired} events ({reason}); run it again to publish the rest")]
    Repair {
        /// The number of events that the cluster acknowledged.
        repaired: u64,
        /// The cause.
        reason: String,
    },
}

impl AuditError {
    fn not_ready(error: impl std::error::Error) -> AuditError {
        AuditError::NotReady(causes::text(&error))
    }

    fn cluster(error: impl std::error::Error) -> AuditError {
        AuditError::Cluster(causes::text(&error))
    }
}

impl From<tokio_postgres::Error> for AuditError {
    fn from(error: tokio_postgres::Error) -> AuditError {
        AuditError::Control(error.into())
    }
}

impl From<TableError> for AuditError {
    fn from(error: TableError) -> AuditError {
        match error {
            TableError::Control(error) => error.into(),
            other => AuditError::not_ready(other),
        }
    }
}

/// Audits one connector's outbox, whether or not the connector is running. Needs SELECT on the tables and read access to
/// the topics. It does blocking I/O on temporary files. `on_progress` receives the stage, the amount done and the total.
///
/// # Errors
/// [`AuditError`]. Missing and repeated events are findings, not errors.
pub async fn audit(
    config: &ConnectorConfig,
    options: &AuditOptions,
    on_progress: &(dyn Fn(AuditStage, u64, u64) + Sync),
) -> Result<Audit, AuditError> {
    if config.capture.is_enabled() {
        return Err(AuditError::NotReady(super::outbox_only::NO_OUTBOX.to_owned()));
    }
    let router = config.new_router().map_err(AuditError::not_ready)?;
    let _lock = if options.repair { Some(repair::lock(config).await?) } else { None };
    let control = Control::connect(&config.postgres).await?;
    let client = KafkaCluster::new(config).client().await.map_err(AuditError::cluster)?;
    let context = Context { config, options, router: &router, control: &control, client: &client, on_progress };
    let outcome = context.run().await;
    client.shutdown().await;
    outcome
}

/// The inputs and connections that every stage uses.
#[derive(Clone, Copy)]
struct Context<'a> {
    config: &'a ConnectorConfig,
    options: &'a AuditOptions,
    router: &'a Router,
    control: &'a Control,
    client: &'a KafkaClient,
    on_progress: OnProgress<'a>,
}

impl Context<'_> {
    async fn run(self) -> Result<Audit, AuditError> {
        let mut report = Audit::default();
        let scan = rows::scan(self, &mut report).await?;
        let (records, logs) = topics::read(self, &scan.topics, &scan.source).await?;
        let started = topics::first_progress_time(self, &scan.source).await?;
        // One of several tables may have been added to the connector later.
        let mut evidence = Evidence::new(self.config, self.options, logs, started.filter(|_| scan.table_count == 1));
        let mut has_added_table = false;
        if self.config.delivery == Delivery::ExactlyOnce {
            let stored = KafkaCluster::new(self.config).read_stored(self.client, &scan.source).await;
            let gap = stored.map_err(AuditError::cluster)?.and_then(|stored| Gap::of(&stored.headers));
            has_added_table = gap.as_ref().is_some_and(Gap::has_added_table);
            gap.into_iter().flat_map(|gap| gap.skipped_ms).for_each(|period| evidence.add_gap(period));
        }
        let mut absent = Sorter::new();
        let comparison = comparison::Comparison {
            topics: &scan.topics,
            evidence: &mut evidence,
            report: &mut report,
            absent: &mut absent,
        };
        comparison.run(scan.rows.finish()?, records.finish()?, self.on_progress)?;
        let mut absent = absent.finish()?;
        let mut repair = self.options.repair.then(|| Repair::new(self, &scan.source));
        while let Some(Absent(place, key, flags)) = absent.next()? {
            match evidence.verdict(&place, key.topic, flags) {
                Verdict::Unverifiable(reason) => {
                    report.add_unverifiable(reason, 1);
                    if self.options.repair && (has_added_table || evidence.is_expected(&place, key.topic, reason)) {
                        report.add_repair_failure(&key.id, &format!("it may be missing, but {reason}"));
                    }
                }
                Verdict::Missing => {
                    report.add_missing(&key.id, scan.topics.name(key.topic));
                    if let Some(repair) = &mut repair {
                        repair.add(place, key.id, &mut report).await?;
                        (self.on_progress)(AuditStage::Repair, absent.taken(), absent.total());
                    }
                }
            }
        }
        if let Some(repair) = repair {
            repair.finish(&mut report).await?;
        }
        Ok(report)
    }
}
