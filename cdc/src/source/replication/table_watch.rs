//! Checks a table connector's tables before each session and whenever the catalogs change, and publishes new ones.
//!
//! A table that cannot be captured is left out of the list until it can be. Only a problem of the whole connector ends a
//! session.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pillion_trace_context::causes;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;

use crate::catalog::{CapturedTable, Lookup, RelationQuery, Selection, Selector, TableSet, TableTracker, is_named};
use crate::config::{Autocreate, ConnectorConfig, Delivery};
use crate::handle::Connector;
use crate::postgres::{Control, ControlError, TableName};
use crate::preflight::captured::{self, Problem, Scope};
use crate::preflight::{CheckFailure, slot_state};
use crate::publish::inspection::has_published;
use crate::setup::{self, Plan};
use crate::source::{ReplicationError, of_control};

/// The longest time that is spent on adding tables to the publication, before a session and in one check during it.
const PREPARE_TIME_MAX: Duration = Duration::from_secs(60);
const PUBLISH_TIME_MAX: Duration = Duration::from_secs(2);
/// The most problems in one error. Doctor lists all.
const LISTED_MAX: usize = 20;
/// The most unsuitable tables that are remembered. Beyond it, the oldest dropped ones are forgotten.
const UNSUITABLE_MAX: usize = 20_000;

/// The tables of a connector, across its sessions.
pub(super) struct TableWatch {
    tracker: TableTracker,
    selection: watch::Sender<Selection>,
    has_started: bool,
    /// Whether it adds the tables that only a pattern selects: with `auto.init`, or after it has set a new database up.
    adds_matches: bool,
    /// The tables whose changes are ignored, by OID. A dropped one stays, because the stream may still have its changes.
    unsuitable: BTreeMap<u32, TableName>,
    /// Whether `auto.init` has yet to add tables, because they were locked or its time ran out.
    has_pending: bool,
    /// Whether the tracker has read tables that have not passed the checks.
    is_unchecked: bool,
    /// The warnings of the last check, so that each is logged once.
    warnings: BTreeSet<String>,
}

impl TableWatch {
    pub(super) fn new(config: &ConnectorConfig, selection: watch::Sender<Selection>) -> TableWatch {
        let (has_started, unsuitable, has_pending, warnings) = Default::default();
        let tracker = captured::tracker(config);
        TableWatch {
            tracker,
            selection,
            has_started,
            adds_matches: config.auto_init,
            unsuitable,
            has_pending,
            is_unchecked: true,
            warnings,
        }
    }

    /// Prepares a session. Only on a primary may it create the publication and the slot. Returns the slot's failure if
    /// it is a standby's copy, which a promotion fixes.
    pub(super) async fn prepare(
        &mut self,
        control: &Control,
        connector: &Connector,
        is_primary: bool,
    ) -> Result<Option<CheckFailure>, ReplicationError> {
        let client = control.client();
        if is_primary && !self.has_started && may_create(control, connector).await.map_err(of_control)? {
            self.auto_init(control, connector).await?;
            self.adds_matches = true;
        }
        match captured::slot(client, &connector.slot).await.map_err(of_control)? {
            Some((failure @ CheckFailure::SlotSynced { .. }, _)) => return Ok(Some(failure)),
            Some((_, slot)) => {
                let is_first_start = slot.scope == Scope::Missing && !self.has_started;
                let mut problems = self.reload(control, connector).await.map_err(of_control)?;
                problems.push(slot);
                return Err(not_ready(&fatal(&problems, is_first_start)));
            }
            None => {}
        }
        if connector.slot_start_lsn.is_some() && connector.status.snapshot().sessions == 0 {
            let tables = self.tracker.reload(client).await.map_err(of_control)?;
            if let Some(refusal) =
                setup::publication::refusal(client, connector, &tables.catalog).await.map_err(of_control)?
            {
                return Err(ReplicationError::Halted(refusal));
            }
        }
        let problems = self.review(control, connector, PREPARE_TIME_MAX).await.map_err(of_control)?;
        if !problems.is_empty() {
            return Err(not_ready(&problems));
        }
        if !self.has_started {
            for warning in captured::warnings(connector, self.tracker.tables()) {
                tracing::warn!("{warning}");
            }
            self.has_started = true;
        }
        Ok(None)
    }

    /// Creates the publication and the slot, and publishes the named tables. Other tables are added by
    /// [`review`](Self::review), where a failure leaves only that table out. Changes nothing if a table is refused, or if
    /// that could hide changes which the slot has missed.
    async fn auto_init(&mut self, control: &Control, connector: &Connector) -> Result<(), ReplicationError> {
        let tables = self.tracker.reload(control.client()).await.map_err(of_control)?;
        let slot = captured::slot(control.client(), &connector.slot).await.map_err(of_control)?;
        let mut chosen = Vec::new();
        match slot.map(|(_, problem)| problem.scope) {
            None if tables.catalog.publication.is_some() => {}
            Some(Scope::Missing) => {
                let mut plan = Plan::new(control, connector, tables).await.map_err(of_control)?;
                plan.tables.retain(|table| !table.is_published() && is_named(&connector.tables, table.name()));
                let needs_publishing = !plan.tables.is_empty() || tables.catalog.publication.is_none();
                if needs_publishing && !may_add_tables(connector, tables) {
                    return Ok(());
                }
                let found = setup::inspect_capture(control, connector, tables, &plan, &setup::Setup::default())
                    .await
                    .map_err(of_control)?;
                let problems = [found.refusals, found.problems].concat();
                if !problems.is_empty() {
                    return Err(not_ready(&problems));
                }
                chosen = plan.tables;
            }
            _ => return Ok(()),
        }
        setup::create_capture(control, connector, tables, &chosen).await.map_err(of_control)
    }

    /// A transaction id such that the list that was sent last reflects every earlier transaction.
    pub(super) fn horizon(&self) -> Option<u32> {
        self.tracker.horizon().filter(|_| !self.is_unchecked)
    }

    /// The periodic check, which is one query while the catalogs stay the same. Returns why the session has to end.
    pub(super) async fn check(
        &mut self,
        control: &Control,
        connector: &Connector,
    ) -> Result<Option<String>, ControlError> {
        if !self.is_unchecked && !self.has_pending && !self.tracker.is_stale(control.client()).await? {
            return Ok(None);
        }
        Ok(self.review(control, connector, PUBLISH_TIME_MAX).await?.into_iter().next())
    }

    /// Looks a relation up, after checking any change of the tables that preceded it. The inner error ends the session.
    pub(super) async fn look_up(
        &mut self,
        control: &Control,
        connector: &Connector,
        relation: &RelationQuery,
    ) -> Result<Result<Lookup, String>, ControlError> {
        if (self.tracker.is_stale_for(control.client(), relation).await? || self.is_unchecked)
            && let Some(problem) = self.review(control, connector, PUBLISH_TIME_MAX).await?.into_iter().next()
        {
            return Ok(Err(problem));
        }
        let lookup = self.tracker.look_up(control.client(), relation).await?;
        if let Lookup::Captured { name, details, .. } = &lookup
            && let Some(unsuitable) = self.unsuitable.get(&details.oid)
        {
            // After a swap, the retired table's changes from before it belong to the table that has its name now.
            let is_before_swap =
                name != unsuitable && self.selection.borrow().captured.iter().any(|table| table.name == *name);
            if !is_before_swap {
                return Ok(Ok(Lookup::NotCaptured));
            }
        }
        Ok(Ok(lookup))
    }

    /// Reads and checks the tables, and returns the fatal problems. If there are none, it updates the selection.
    async fn review(
        &mut self,
        control: &Control,
        connector: &Connector,
        time_max: Duration,
    ) -> Result<Vec<String>, ControlError> {
        let mut problems = self.reload(control, connector).await?;
        let is_adding = may_add_tables(connector, self.tracker.tables()) && fatal(&problems, false).is_empty();
        let (mut failures, deadline) = (BTreeMap::new(), Instant::now() + time_max);
        self.has_pending = false;
        let has_added = is_adding && self.add_tables(control, connector, &problems, deadline, &mut failures).await?;
        // The catalogs are read in several statements, so a problem of a captured table counts only if it is seen twice.
        let listed: BTreeSet<u32> = self.selection.borrow().captured.iter().map(|table| table.details.oid).collect();
        let is_new =
            |problem: &Problem| problem.is_fatal(false) || problem.left_out().is_some_and(|oid| listed.contains(&oid));
        if has_added || problems.iter().any(is_new) {
            problems = self.reload(control, connector).await?;
        }
        for problem in &mut problems {
            if let Scope::Unpublished(oid) = problem.scope
                && let Some(failure) = failures.remove(&oid)
            {
                problem.message = failure;
            }
        }
        let fatal = fatal(&problems, false);
        if fatal.is_empty() {
            self.select(connector, problems);
            self.is_unchecked = false;
        }
        Ok(fatal)
    }

    async fn reload(&mut self, control: &Control, config: &ConnectorConfig) -> Result<Vec<Problem>, ControlError> {
        self.is_unchecked = true;
        captured::check(control.client(), config, self.tracker.reload(control.client()).await?).await
    }

    /// Divides the tables into those that are captured and those that are left out, and logs the other problems.
    fn select(&mut self, config: &ConnectorConfig, problems: Vec<Problem>) {
        let (tables, first_start_refusals) = (self.tracker.tables(), fatal(&problems, true));
        for table in &tables.catalog.tables {
            self.unsuitable.remove(&table.root().oid);
        }
        while self.unsuitable.len() > UNSUITABLE_MAX {
            self.unsuitable.pop_first();
        }
        let (mut left_out, mut warnings) = (BTreeMap::new(), BTreeSet::new());
        for problem in problems {
            let Some(name) = problem.left_out().and_then(|oid| tables.table(oid)).map(|table| tables.name(table))
            else {
                warnings.insert(problem.message);
                continue;
            };
            if let Scope::Table(oid) = problem.scope {
                self.unsuitable.insert(oid, name.clone());
            }
            left_out.entry(name.clone()).or_insert(problem.message);
        }
        // A named table that was renamed or dropped has a topic that is no longer updated.
        let is_kept = |entry: &TableName| tables.catalog.tables.iter().any(|table| tables.name(table) == entry);
        for entry in tables.catalog.unmatched.iter().filter(|entry| !entry.is_pattern() && !is_kept(entry)) {
            left_out.extend(warnings.take(&captured::unmatched(entry)).map(|reason| (entry.clone(), reason)));
        }
        for warning in warnings.difference(&self.warnings) {
            tracing::warn!("{warning}");
        }
        self.warnings = warnings;
        let mut captured = captured::list(config, tables);
        let is_suitable = |table: &&CapturedTable| !self.unsuitable.contains_key(&table.details.oid);
        if !captured.iter().all(|table| is_suitable(&table)) {
            captured = captured.iter().filter(is_suitable).cloned().collect();
        }
        let selection = Selection { captured, left_out, first_start_refusals };
        self.selection.send_if_modified(|current| std::mem::replace(current, selection) != *current);
    }

    /// Adds the tables that have no other problem to the publication. Returns whether it has added any.
    async fn add_tables(
        &mut self,
        control: &Control,
        config: &ConnectorConfig,
        problems: &[Problem],
        deadline: Instant,
        failures: &mut BTreeMap<u32, String>,
    ) -> Result<bool, ControlError> {
        let (publication, mut has_added) = (&config.publication, false);
        let unpublished = problems.iter().filter(|problem| problem.is_fixed_by_setup()).filter_map(Problem::left_out);
        let outboxes = Selector::new(config.deployment.shared_outboxes.as_deref().unwrap_or_default());
        for table in unpublished.filter_map(|oid| self.tracker.tables().table(oid)) {
            // An outbox's own connector adds it, together with its first rows.
            if outboxes.matches(table.name()) || !(self.adds_matches || is_named(&config.tables, table.name())) {
                continue;
            }
            if Instant::now() >= deadline {
                self.has_pending = true;
                break;
            }
            match setup::publish_table(control, publication, table).await {
                Ok(()) => {
                    has_added = true;
                    log_added(config, table.name(), self.has_started);
                }
                Err(error) if error.is_retryable() => return Err(error),
                Err(error) => {
                    self.has_pending |= error.sql_state() == Some(&SqlState::LOCK_NOT_AVAILABLE);
                    let (name, cause) = (table.name(), causes::text(&error));
                    failures.insert(
                        table.root().oid,
                        format!("table {name} could not be added to publication {publication}: {cause}"),
                    );
                }
            }
        }
        Ok(has_added)
    }
}

/// Whether the connector sets its database up. A Debezium file asks for that only at the first start: a later new slot
/// would hide the loss of the earlier one.
async fn may_create(control: &Control, config: &ConnectorConfig) -> Result<bool, ControlError> {
    if config.auto_init || config.table_autocreate.is_none() {
        return Ok(config.auto_init);
    }
    Ok(config.delivery == Delivery::ExactlyOnce
        && !config.takes_slot_over()
        && slot_state(control, &config.slot).await?.is_none()
        && !has_published(config).await)
}

fn may_add_tables(connector: &Connector, tables: &TableSet) -> bool {
    // Adding a table at a takeover would hide that the publication lacks its waiting changes.
    let is_taking_over = connector.takes_slot_over() && connector.status.snapshot().sessions == 0;
    match connector.table_autocreate {
        // In this mode, Debezium also extends a publication that it has not created.
        Some(Autocreate::Filtered) if !is_taking_over => true,
        Some(Autocreate::AllTables) if !is_taking_over => setup::may_extend(tables),
        _ => connector.auto_init && setup::may_extend(tables),
    }
}

fn log_added(config: &ConnectorConfig, table: &TableName, is_running: bool) {
    let publication = &config.publication;
    match is_running && !config.capture.snapshot.reads_tables() {
        true => {
            tracing::warn!(%table, publication, "the table was added to the publication; its earlier changes are not in the stream. Run `pillion cdc snapshot {table}` to publish its rows")
        }
        false => {
            tracing::info!(%table, publication, "the table was added to the publication; its earlier changes are not in the stream")
        }
    }
}

fn fatal(problems: &[Problem], is_first_start: bool) -> Vec<String> {
    problems.iter().filter(|problem| problem.is_fatal(is_first_start)).map(|problem| problem.message.clone()).collect()
}

/// The error of a connector that is refused for these reasons.
pub(crate) fn not_ready(problems: &[String]) -> ReplicationError {
    let mut list: String = problems.iter().take(LISTED_MAX).map(|problem| format!("\n  - {problem}")).collect();
    if problems.len() > LISTED_MAX {
        list += &format!("\n  - {} more, which `pillion doctor` lists", problems.len() - LISTED_MAX);
    }
    ReplicationError::Halted(format!("the database is not ready: {list}"))
}
