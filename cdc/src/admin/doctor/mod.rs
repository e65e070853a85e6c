//! `pillion doctor`: everything that can be looked at beforehand, in the order in which one depends on another.

pub mod activity;
mod advice;
mod broker;
mod captured;
mod copies;
mod login;
mod polled;
mod start;

use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use pillion_trace_context::causes;
use tokio::sync::Notify;

use crate::catalog::{Catalog, Source};
use crate::config::{ConnectorConfig, Delivery, SourceMode};
use crate::handle::Connector;
use crate::postgres::server::connect;
use crate::postgres::{Client, Control, ControlError};
use crate::preflight::{self, Check, CheckFailure, columns, failover, server};
use crate::schedule::{self, Diagnosis};
use crate::source::polling::{Options, identity, polling_columns};
pub use login::excess_rights;

/// How long the cluster's checks wait for the database's, so that findings are normally reported in the same order.
const DATABASE_HEAD_START: Duration = Duration::from_secs(1);

/// How a check ended, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// As it must be.
    Passed,
    /// The connector runs; something should be done about it all the same.
    Warning,
    /// Could not be looked at, for something before it failed.
    Skipped,
    /// The connector would not run.
    Failed,
}

/// One answer. A check may have several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// What was looked at.
    pub check: Check,
    /// How it ended.
    pub verdict: Verdict,
    /// What is the case and, unless it passed, what to do.
    pub message: String,
}

impl Finding {
    fn passed(check: Check, message: String) -> Finding {
        Finding { check, verdict: Verdict::Passed, message }
    }

    /// A slot that passed may still fail, when it is compared with the cluster's progress record.
    fn is_final(&self) -> bool {
        self.check != Check::Slot || self.verdict != Verdict::Passed
    }
}

impl Check {
    /// Those about the database, in order.
    const OF_POSTGRES: [Check; 10] = [
        Check::Connection,
        Check::Server,
        Check::Role,
        Check::Capacity,
        Check::Publication,
        Check::Tables,
        Check::Columns,
        Check::Slot,
        Check::Replication,
        Check::Settings,
    ];

    /// Those that polling has no need of.
    const OF_REPLICATION: [Check; 6] =
        [Check::Server, Check::Role, Check::Capacity, Check::Publication, Check::Slot, Check::Replication];

    /// What is the case when nothing is wrong.
    fn praise(self, source: &Source) -> String {
        let tables = || source.tables.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        match self {
            Check::Server => "wal_level is logical, or a slot can raise it".to_owned(),
            Check::Role => "the role can replicate".to_owned(),
            Check::Capacity => "a replication slot and a WAL sender are available".to_owned(),
            Check::Publication => format!("{} publishes inserts", source.publication),
            Check::Tables => format!("{} published", tables()),
            Check::Columns => "the configured columns exist".to_owned(),
            Check::Slot => format!("{} is ready", source.slot),
            _ => "fine".to_owned(),
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Passed => "ok",
            Verdict::Warning => "warning",
            Verdict::Skipped => "skipped",
            Verdict::Failed => "failed",
        })
    }
}

/// Looks at database and cluster of a connector, which may be running meanwhile. Changes neither.
pub async fn examine(config: &ConnectorConfig) -> Vec<Finding> {
    examine_with(config, &|_| {}).await
}

/// As [`examine`], and passes each finding to `on_finding` as soon as it is final.
pub async fn examine_with(config: &ConnectorConfig, on_finding: &(dyn Fn(&Finding) + Sync)) -> Vec<Finding> {
    let (reporter, database_done) = (Reporter::new(on_finding), Notify::new());
    let of_database = async {
        let findings = database(config, &reporter).await;
        reporter.report(findings.iter().filter(|found| found.is_final()));
        database_done.notify_one();
        findings
    };
    let of_broker = async {
        let _ = tokio::time::timeout(DATABASE_HEAD_START, database_done.notified()).await;
        let findings = broker::check(config, &reporter).await;
        reporter.report(&findings);
        findings
    };
    let (mut findings, of_broker) = tokio::join!(of_database, of_broker);
    findings.extend(of_broker);
    let has_progress = config.delivery != Delivery::AtLeastOnce;
    if has_progress
        && findings.iter().all(|found| found.verdict < Verdict::Skipped)
        && let Some(refusal) = start::check(config).await
    {
        let place = findings.iter().position(|found| found.check == Check::Slot).unwrap_or(findings.len());
        findings.retain(|found| found.check != Check::Slot || found.verdict != Verdict::Passed);
        findings.insert(place, refusal);
    }
    reporter.report(&findings);
    findings
}

/// The part of [`examine`] that is about the database.
pub async fn examine_database(config: &ConnectorConfig) -> Vec<Finding> {
    database(config, &Reporter::new(&|_| {})).await
}

async fn database(config: &ConnectorConfig, reporter: &Reporter<'_>) -> Vec<Finding> {
    let mut found = Found::default();
    let is_polled = config.source_options.mode == SourceMode::Polling;
    let error = match Control::connect(&config.postgres).await {
        Ok(control) if is_polled => match found.look_polled(&control, config).await {
            Ok(()) => return found.sorted(&config.source()),
            Err(error) => error,
        },
        Ok(control) => match found.look(&control, config).await {
            Ok(()) => {
                let so_far = found.clone().sorted(&config.source());
                let before = so_far.iter().take_while(|found| found.check != Check::Replication);
                reporter.report(before.filter(|found| found.is_final()));
                found.replication(&control, config).await;
                return found.sorted(&config.source());
            }
            Err(error) => error,
        },
        Err(error) => error,
    };
    found.of(Check::Connection, Verdict::Failed, causes::text(&error));
    for check in &Check::OF_POSTGRES[1..] {
        found.of(*check, Verdict::Skipped, "the database cannot be queried".to_owned());
    }
    found.sorted(&config.source())
}

fn names(catalog: &Catalog) -> String {
    catalog.tables.iter().map(|table| table.name().to_string()).collect::<Vec<_>>().join(", ")
}

/// Passes each finding on once.
struct Reporter<'a> {
    on_finding: &'a (dyn Fn(&Finding) + Sync),
    reported: Mutex<Vec<Finding>>,
}

impl<'a> Reporter<'a> {
    fn new(on_finding: &'a (dyn Fn(&Finding) + Sync)) -> Self {
        Self { on_finding, reported: Mutex::default() }
    }

    fn report<'f>(&self, findings: impl IntoIterator<Item = &'f Finding>) {
        let mut reported = self.reported.lock();
        for finding in findings {
            if !reported.contains(finding) {
                (self.on_finding)(finding);
                reported.push(finding.clone());
            }
        }
    }
}

#[derive(Default, Clone)]
struct Found(Vec<Finding>);

impl Found {
    fn of(&mut self, check: Check, verdict: Verdict, message: String) {
        self.0.push(Finding { check, verdict, message });
    }

    fn warn(&mut self, check: Check, warnings: Vec<String>) {
        for warning in warnings {
            self.of(check, Verdict::Warning, warning);
        }
    }

    async fn connection(&mut self, client: &Client, config: &ConnectorConfig) -> Result<(), ControlError> {
        let version: String = client.query_one("select current_setting('server_version')", &[]).await?.try_get(0)?;
        let encryption =
            "select coalesce((select version from pg_stat_ssl where pid = pg_backend_pid() and ssl), 'not encrypted')";
        let encryption: String = client.query_one(encryption, &[]).await?.try_get(0)?;
        let message = format!("{}: PostgreSQL {version}, {encryption}", config.postgres);
        self.0.push(Finding::passed(Check::Connection, message));
        Ok(())
    }

    /// Where rows are polled: nothing that has to do with replication.
    async fn look_polled(&mut self, control: &Control, config: &ConnectorConfig) -> Result<(), ControlError> {
        let client = control.client();
        self.connection(client, config).await?;
        for check in Check::OF_REPLICATION {
            self.0.push(Finding::passed(check, "not needed with source.mode=polling".to_owned()));
        }
        if let Some(holder) = identity::holder(client, &config.slot).await? {
            self.0.push(Finding::passed(Check::Role, format!("{} is polled by {holder}", config.slot)));
        }
        let (catalog, options) = (
            Catalog::of(client, &config.tables, &config.publication).await?,
            Options::new(&Connector::new(config.clone())),
        );
        let mut failures = preflight::unreadable(client, &catalog).await?;
        if failures.is_empty() {
            self.0.push(Finding::passed(Check::Tables, format!("{} can be read", names(&catalog))));
        }
        failures.extend(columns::check(&catalog, config));
        for table in &catalog.tables {
            failures.extend(polling_columns(table, &options));
            self.warn(Check::Columns, polled::warnings(client, table, &options).await?);
        }
        self.report(failures, &catalog, config);
        self.scheduled(client, config).await;
        Ok(())
    }

    async fn scheduled(&mut self, client: &Client, config: &ConnectorConfig) {
        for diagnosis in schedule::diagnose(client, config).await {
            let (verdict, message) = match diagnosis {
                Diagnosis::Failed(error) if self.0.iter().any(|found| found.message == error) => continue,
                Diagnosis::Failed(error) => (Verdict::Failed, format!("scheduled events cannot be released: {error}")),
                Diagnosis::Warning(message) => (Verdict::Warning, message),
                Diagnosis::Passed(message) => (Verdict::Passed, message),
            };
            self.of(Check::Tables, verdict, message);
        }
    }

    fn report(&mut self, failures: Vec<CheckFailure>, catalog: &Catalog, config: &ConnectorConfig) {
        for failure in failures {
            self.of(failure.check(), Verdict::Failed, failure.to_string());
        }
        self.warn(Check::Columns, columns::warnings(catalog, &config.router));
        self.warn(Check::Tables, advice::filters(catalog, &config.publication));
    }

    async fn look(&mut self, control: &Control, config: &ConnectorConfig) -> Result<(), ControlError> {
        let (client, source) = (control.client(), config.source());
        self.connection(client, config).await?;
        let mut failures = server::check(control).await?;
        server::capacity(client, config, &mut failures).await?;
        for failure in failures {
            self.of(failure.check(), Verdict::Failed, failure.to_string());
        }
        match config.capture.is_enabled() {
            // The usual advice, to publish the tables, would skip the changes that wait in the slot.
            _ if let Some(refusal) = start::takeover_refusal(client, config).await? => {
                self.of(Check::Publication, Verdict::Failed, refusal);
                for check in [Check::Tables, Check::Columns, Check::Slot] {
                    self.of(check, Verdict::Skipped, "the publication check failed".to_owned());
                }
            }
            true => self.captured(client, config).await?,
            false => self.outbox(client, config).await?,
        }
        let mut warnings = Vec::new();
        advice::slot(client, &source, &mut warnings).await?;
        self.warn(Check::Slot, warnings);
        if let Some(holder) = preflight::foreign_holder(client, &source.slot).await? {
            let message = format!("{holder}. The connector publishes nothing until that client is stopped");
            self.of(Check::Slot, Verdict::Failed, message);
        } else if let Some(holder) = preflight::holder(client, &source.slot).await? {
            self.0.push(Finding::passed(Check::Slot, format!("{} is in use by {holder}", source.slot)));
        }
        self.slot_copies(control, &source.slot).await?;
        let mut warnings = failover::warnings(client, config).await?;
        advice::settings(client, &mut warnings).await?;
        if !config.capture.is_enabled() {
            advice::commit_times(client, &mut warnings).await?;
        }
        self.warn(Check::Settings, warnings);
        Ok(())
    }

    async fn outbox(&mut self, client: &Client, config: &ConnectorConfig) -> Result<(), ControlError> {
        let catalog = Catalog::of(client, &config.tables, &config.publication).await?;
        let mut failures = preflight::replicated(client, config, &catalog).await?;
        let pending = start::take_pending(config, &mut failures);
        let is_first_start = !pending.is_empty() && failures.is_empty();
        self.0.extend(pending);
        self.report(failures, &catalog, config);
        self.warn(Check::Columns, Vec::from_iter(config.unknown_converters()));
        if catalog.publication.is_none() && is_first_start {
            self.warn(Check::Tables, catalog.unmatched.iter().map(start::awaited).collect());
        } else if catalog.publication.is_none() {
            for table in &catalog.unmatched {
                self.of(Check::Tables, Verdict::Failed, CheckFailure::NoTable { table: table.clone() }.to_string());
            }
            self.warn(Check::Publication, Vec::from_iter(captured::default_slot_hint(client).await?));
        }
        if config.recovers() {
            for failure in preflight::unreadable(client, &catalog).await? {
                if !matches!(failure, CheckFailure::NoTable { .. }) {
                    self.of(Check::Tables, Verdict::Failed, format!("on.gap=recover reads the outbox, but {failure}"));
                }
            }
            self.warn(Check::Columns, advice::row_order(client, &catalog, &config.router).await?);
        }
        if self.0.iter().all(|found| found.check != Check::Tables) && !catalog.tables.is_empty() {
            let state = if catalog.publication.is_some() { "published" } else { "can be published" };
            self.0.push(Finding::passed(Check::Tables, format!("{} {state}", names(&catalog))));
        }
        self.scheduled(client, config).await;
        if let Some(prefix) = config.published_message_prefix()
            && let Some(warning) = preflight::messages::exposure(client, &catalog, prefix).await?
        {
            self.of(Check::Role, Verdict::Warning, warning);
        }
        Ok(())
    }

    /// The stream's way differs from the control connection's: it is another kind of session, which poolers refuse.
    async fn replication(&mut self, control: &Control, config: &ConnectorConfig) {
        let has_failed = |check| self.0.iter().any(|found| found.check == check && found.verdict == Verdict::Failed);
        if has_failed(Check::Role) || has_failed(Check::Capacity) {
            return self.of(Check::Replication, Verdict::Skipped, "the role or capacity check failed".to_owned());
        }
        match connect(control.url(), &config.slot).await {
            Ok((server, _)) => {
                let message = format!("system {}, timeline {}", server.system_id, server.timeline);
                self.0.push(Finding::passed(Check::Replication, message));
            }
            Err(error) => self.of(Check::Replication, Verdict::Failed, causes::text(&error)),
        }
    }

    /// In the order of the checks, with a word about those that found nothing.
    fn sorted(mut self, source: &Source) -> Vec<Finding> {
        let mut sorted = Vec::with_capacity(self.0.len());
        for check in Check::OF_POSTGRES {
            let (of_this, rest): (Vec<_>, Vec<_>) = self.0.into_iter().partition(|found| found.check == check);
            self.0 = rest;
            match of_this.is_empty() {
                true => sorted.push(Finding::passed(check, check.praise(source))),
                false => sorted.extend(of_this),
            }
        }
        sorted
    }
}
