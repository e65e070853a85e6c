//! Checks a table connector's tables before each session and whenever the catalogs change, and publishes new ones.
//!
//! At the first start every problem is fatal. Later, a problem is fatal only if it affects the whole connector or a table
//! that it has captured: creating an unsuitable table that happens to match the list must not stop the others.

use std::collections::BTreeSet;
use std::time::Duration;

use pillion_trace_context::causes;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;

use super::LOG_TARGET;
use crate::catalog::{CapturedTables, Lookup, RelationQuery, TableTracker};
use crate::config::ConnectorConfig;
use crate::postgres::{Control, ControlError, TableName};
use crate::preflight::CheckFailure;
use crate::preflight::captured::{self, Problem, Scope};
use crate::setup;
use crate::source::{ReplicationError, of_control};

/// The longest that one check spends on adding tables to the publication.
const PUBLISH_TIME_MAX: Duration = Duration::from_secs(2);
/// The most problems in one error. Doctor lists all.
const LISTED_MAX: usize = 20;

/// The tables of a connector, across its sessions.
pub(super) struct TableWatch {
    tracker: TableTracker,
    list: watch::Sender<CapturedTables>,
    /// The names of the current tables that have passed every check; `None` until the first start has succeeded.
    established: Option<BTreeSet<TableName>>,
    /// Tables that have been in the publication. One that leaves it has missed changes, and is not added again.
    published: BTreeSet<u32>,
    /// Tables that `auto.init` has yet to add, because they were locked.
    pending: BTreeSet<u32>,
    /// Whether the tracker has read tables that have not passed the checks.
    is_unchecked: bool,
    /// The warnings of the last check, so that each is logged once.
    warnings: BTreeSet<String>,
}

impl TableWatch {
    pub(super) fn new(config: &ConnectorConfig, list: watch::Sender<CapturedTables>) -> TableWatch {
        let (established, published, pending, warnings) = Default::default();
        let tracker = captured::tracker(config);
        TableWatch { tracker, list, established, published, pending, is_unchecked: true, warnings }
    }

    /// Prepares a session. `may_create` allows it to create the publication and the slot. Returns the slot's failure if
    /// it is a standby's copy, which a promotion fixes.
    pub(super) async fn prepare(
        &mut self,
        control: &Control,
        config: &ConnectorConfig,
        may_create: bool,
    ) -> Result<Option<CheckFailure>, ReplicationError> {
        let client = control.client();
        if may_create && self.established.is_none() {
            self.auto_init(control, config).await?;
        }
        let slot = captured::slot(client, &config.slot).await.map_err(of_control)?;
        if let Some((failure @ CheckFailure::SlotSynced { .. }, _)) = slot {
            return Ok(Some(failure));
        }
        let mut problems = self.review(control, config).await.map_err(of_control)?;
        problems.extend(slot.map(|(_, problem)| problem.message));
        if !problems.is_empty() {
            return Err(not_ready(&problems));
        }
        if self.established.is_none() {
            for warning in captured::warnings(client, config, self.tracker.tables()).await.map_err(of_control)? {
                tracing::warn!(target: LOG_TARGET, "{warning}");
            }
            self.established = Some(self.list.borrow().iter().map(|table| table.name.clone()).collect());
        }
        Ok(None)
    }

    /// Changes nothing if a table is refused, or if that could hide changes which the slot has missed.
    async fn auto_init(&mut self, control: &Control, config: &ConnectorConfig) -> Result<(), ReplicationError> {
        let tables = self.tracker.reload(control.client()).await.map_err(of_control)?;
        let found = setup::inspect_capture(control, config, tables, None).await.map_err(of_control)?;
        let slot = captured::slot(control.client(), &config.slot).await.map_err(of_control)?;
        let has_slot = slot.is_none_or(|(_, problem)| problem.scope != Scope::Missing);
        let added: Vec<_> = tables.catalog.tables.iter().filter(|table| !table.is_published()).collect();
        if (has_slot && tables.catalog.publication.is_none()) || (!added.is_empty() && !setup::may_extend(tables)) {
            return Ok(());
        }
        let problems = [found.refusals, found.problems].concat();
        if !problems.is_empty() {
            return Err(not_ready(&problems));
        }
        setup::create_capture(control, config, tables, None).await.map_err(of_control)?;
        added.iter().filter(|_| has_slot).for_each(|table| log_added(config, table.name()));
        Ok(())
    }

    /// The periodic check, which is one query while the catalogs stay the same. Returns why the session has to end.
    pub(super) async fn check(
        &mut self,
        control: &Control,
        config: &ConnectorConfig,
    ) -> Result<Option<String>, ControlError> {
        if !self.is_unchecked && self.pending.is_empty() && !self.tracker.is_stale(control.client()).await? {
            return Ok(None);
        }
        Ok(self.review(control, config).await?.into_iter().next())
    }

    /// Looks a relation up, after checking any change of the tables that preceded it. The inner error ends the session.
    pub(super) async fn look_up(
        &mut self,
        control: &Control,
        config: &ConnectorConfig,
        relation: &RelationQuery,
    ) -> Result<Result<Lookup, String>, ControlError> {
        if (self.tracker.is_stale_for(control.client(), relation).await? || self.is_unchecked)
            && let Some(problem) = self.review(control, config).await?.into_iter().next()
        {
            return Ok(Err(problem));
        }
        self.tracker.look_up(control.client(), relation).await.map(Ok)
    }

    /// Reads and checks the tables, and returns the fatal problems. If there are none, it updates the list.
    async fn review(&mut self, control: &Control, config: &ConnectorConfig) -> Result<Vec<String>, ControlError> {
        self.is_unchecked = true;
        let mut problems = self.reload(control, config).await?;
        let is_adding = config.auto_init && self.established.is_some() && setup::may_extend(self.tracker.tables());
        let mut warnings = BTreeSet::new();
        self.pending.clear();
        let has_added = is_adding && self.add_tables(control, config, &problems, &mut warnings).await?;
        // The catalogs are read in several statements, so a problem counts only if it is seen twice.
        if has_added || problems.iter().any(|problem| self.is_fatal(problem)) {
            problems = self.reload(control, config).await?;
        }
        problems.retain(|problem| !matches!(problem.scope, Scope::Unpublished(oid) if self.pending.contains(&oid)));
        if problems.iter().any(|problem| self.is_fatal(problem)) {
            return Ok(problems
                .into_iter()
                .filter(|problem| self.is_fatal(problem))
                .map(|problem| problem.message)
                .collect());
        }
        let (tables, list) = (self.tracker.tables(), captured::list(config, self.tracker.tables()));
        let is_refused = |oid| problems.iter().any(|problem| problem.scope == Scope::Table(oid));
        if let Some(established) = &mut self.established {
            established.retain(|name| tables.catalog.tables.iter().any(|table| tables.name(table) == name));
            established
                .extend(list.iter().filter(|table| !is_refused(table.details.oid)).map(|table| table.name.clone()));
        }
        self.published = list.iter().map(|table| table.details.oid).collect();
        self.list.send_if_modified(|current| std::mem::replace(current, list) != *current);
        warnings.extend(problems.into_iter().map(|problem| problem.message));
        for warning in warnings.difference(&self.warnings) {
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
        (self.warnings, self.is_unchecked) = (warnings, false);
        Ok(Vec::new())
    }

    async fn reload(&mut self, control: &Control, config: &ConnectorConfig) -> Result<Vec<Problem>, ControlError> {
        captured::check(control.client(), config, self.tracker.reload(control.client()).await?).await
    }

    fn is_fatal(&self, problem: &Problem) -> bool {
        let (Some(established), tables) = (&self.established, self.tracker.tables()) else {
            return problem.scope != Scope::UnusedEntry;
        };
        match problem.scope {
            Scope::Connector | Scope::Missing => true,
            Scope::Table(oid) | Scope::Unpublished(oid) => {
                tables.table(oid).is_some_and(|table| established.contains(tables.name(table)))
            }
            Scope::Start | Scope::UnusedEntry => false,
        }
    }

    /// Adds the new tables that have no other problem to the publication. Returns whether it has added any.
    async fn add_tables(
        &mut self,
        control: &Control,
        config: &ConnectorConfig,
        problems: &[Problem],
        warnings: &mut BTreeSet<String>,
    ) -> Result<bool, ControlError> {
        let has = |scope| problems.iter().any(|problem| problem.scope == scope);
        let (deadline, mut has_added) = (Instant::now() + PUBLISH_TIME_MAX, false);
        for table in &self.tracker.tables().catalog.tables {
            let oid = table.root().oid;
            let is_refused = has(Scope::Connector) || self.published.contains(&oid);
            if is_refused || !has(Scope::Unpublished(oid)) {
                continue;
            }
            if Instant::now() >= deadline {
                self.pending.insert(oid);
                continue;
            }
            match setup::publish_table(control, &config.publication, table).await {
                Ok(()) => {
                    has_added = true;
                    log_added(config, table.name());
                }
                Err(error) if error.is_retryable() => return Err(error),
                Err(error) => {
                    if matches!(&error, ControlError::Query(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE))
                    {
                        self.pending.insert(oid);
                    }
                    warnings.insert(format!("table {} could not be published: {}", table.name(), causes::text(&error)));
                }
            }
        }
        Ok(has_added)
    }
}

fn log_added(config: &ConnectorConfig, table: &TableName) {
    let publication = &config.publication;
    match config.capture.snapshot.reads_tables() {
        true => {
            tracing::warn!(target: LOG_TARGET, %table, publication, "the table was added to the publication; its earlier changes are not in the stream, and a snapshot publishes its rows")
        }
        false => {
            tracing::warn!(target: LOG_TARGET, %table, publication, "the table was added to the publication; its earlier changes are not in the stream. Run `pillion cdc snapshot` to publish its rows")
        }
    }
}

fn not_ready(problems: &[String]) -> ReplicationError {
    let mut list: String = problems.iter().take(LISTED_MAX).map(|problem| format!("\n  - {problem}")).collect();
    if problems.len() > LISTED_MAX {
        list += &format!("\n  - {} more, which `pillion doctor` lists", problems.len() - LISTED_MAX);
    }
    ReplicationError::Halted(format!("the database is not ready: {list}"))
}
