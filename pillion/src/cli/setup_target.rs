//! Checks, prints and applies the steps of one database. `pillion setup` and the three `init` commands all use it.

use std::io::Write;

use anyhow::{Result, bail, ensure};
use clap::{Args, ValueEnum};
use pillion_cdc::admin::doctor::{self, Verdict};
use pillion_cdc::backup::uses_slot;
use pillion_cdc::setup::Risk;
use pillion_cdc::setup::{self, Object, Setup, SetupInspection, Step};
use pillion_cdc::subscription::{self, SubscriptionConfig};
use pillion_cdc::{ConnectorConfig, PostgresUrl};
use pillion_console::problems::DatabaseUsers;

use super::text::escaped;

const CHECK_SLOT: &str = "Run `pillion doctor` to check that the connector can continue from the existing slot.";

/// A part of the setup SQL.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Part {
    /// Everything but the slot; it can run in one transaction
    Migration,
    /// The replication slot; run it afterwards, outside a transaction
    Slot,
}

/// The flag with which a person accepts the risks that a setup names.
#[derive(Debug, Args)]
pub(super) struct AcceptFlag {
    /// Continue although the setup has named this risk; can be repeated
    #[arg(long, value_name = "RISK", value_delimiter = ',')]
    accept: Vec<AcceptedRisk>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum AcceptedRisk {
    EarlierRows,
    NoCommitTimes,
    WalLimit,
}

impl AcceptFlag {
    pub(super) fn risks(&self) -> Vec<Risk> {
        let risk = |accepted: &AcceptedRisk| match accepted {
            AcceptedRisk::EarlierRows => Risk::EarlierRows,
            AcceptedRisk::NoCommitTimes => Risk::NoCommitTimes,
            AcceptedRisk::WalLimit => Risk::WalLimit,
        };
        self.accept.iter().map(risk).collect()
    }
}

/// The parts of a configuration that are set up in one database, with one login.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) url: PostgresUrl,
    pub(super) connectors: Vec<ConnectorConfig>,
    pub(super) subscriptions: Vec<SubscriptionConfig>,
    /// Whether it has a replica set's membership record.
    pub(super) is_arbiter: bool,
}

/// The outcome of [`Target::apply`].
pub(super) struct Applied {
    pub(super) steps: Vec<Step>,
    /// One line for each object.
    pub(super) lines: Vec<String>,
    /// Whether a slot was not created for its connector, so that a start depends on the progress in the cluster.
    pub(super) has_foreign_slot: bool,
}

impl Target {
    pub(super) fn new(url: &PostgresUrl) -> Self {
        Self { url: url.clone(), connectors: Vec::new(), subscriptions: Vec::new(), is_arbiter: false }
    }

    pub(super) fn of_connector(config: ConnectorConfig) -> Self {
        let target = Self::new(&config.postgres);
        Self { connectors: vec![config], ..target }
    }

    /// The steps to print. Only a table connector queries the database for them.
    pub(super) async fn printed_steps(&self, setup: &Setup) -> Result<Vec<Step>> {
        let mut steps = Vec::new();
        for config in &self.connectors {
            if config.capture.is_enabled() {
                let found = setup::inspect(config, setup).await?;
                refuse(&found.refusals, config)?;
                warn(found.warnings.iter().chain(&found.problems).chain(&open_risks(config, setup).await?))?;
                steps.extend(found.steps.into_iter().chain(found.unowned_steps));
            } else {
                steps.extend(setup::outbox_steps(config, setup)?);
            }
        }
        Ok(self.with_other_parts(steps, setup))
    }

    /// Fails if applying would fail halfway or skip events. Returns the findings for each connector.
    pub(super) async fn check(&self, setup: &Setup) -> Result<Vec<SetupInspection>> {
        for (flag, role) in [("--worker-role", &setup.worker_role), ("--owner", &setup.owner)] {
            if let Some(role) = role {
                ensure!(setup::has_role(&self.url, role).await?, "{flag} names no existing role; create it");
            }
        }
        let mut findings = Vec::new();
        for config in &self.connectors {
            let found = setup::inspect(config, setup).await?;
            refuse(&found.refusals, config)?;
            // They are named together, so that one restart of the server suffices.
            let risks = open_risks(config, setup).await?;
            ensure!(
                found.problems.is_empty(),
                "{}\nNothing was changed in {}. Fix the above and run this command again, or omit --apply to print the \
                 SQL for an administrator.",
                [&found.problems[..], &risks].concat().join("\n"),
                config.postgres
            );
            refuse(&risks, config)?;
            findings.push(found);
        }
        for config in &self.subscriptions {
            subscription::check_setup(config).await?;
        }
        Ok(findings)
    }

    /// Checks the database, applies the steps, and checks that the connectors can start.
    pub(super) async fn apply(&self, setup: &Setup) -> Result<Applied> {
        let findings = self.check(setup).await?;
        let mut steps = Vec::new();
        for (config, found) in self.connectors.iter().zip(&findings) {
            warn(&found.warnings)?;
            steps.extend(match config.capture.is_enabled() {
                true => found.steps.clone(),
                false => setup::outbox_steps_in_database(config, setup).await?,
            });
        }
        let steps = self.with_other_parts(steps, setup);
        // Only a connector's URL has the replication login.
        let replicating = self.connectors.iter().find(|config| uses_slot(config));
        setup::apply(replicating.map_or(&self.url, |config| &config.postgres), &steps).await?;

        let mut applied = Applied { steps, lines: Vec::new(), has_foreign_slot: false };
        for (config, found) in self.connectors.iter().zip(&findings) {
            let line =
                |(object, exists): &(Object, bool)| format!("{} {object}", if *exists { "found  " } else { "created" });
            applied.lines.extend(found.objects.iter().map(line));
            let had_slot = found.objects.iter().any(|(object, exists)| object.is_slot() && *exists);
            applied.has_foreign_slot |= require_ready(config).await? && had_slot;
        }
        let subscriptions = self.subscriptions.iter().map(|config| Object::Subscription(config.table.clone()));
        applied.lines.extend(subscriptions.map(|object| format!("set up  {object}")));
        self.warn_of_exposure().await?;
        Ok(applied)
    }

    fn with_other_parts(&self, mut steps: Vec<Step>, setup: &Setup) -> Vec<Step> {
        steps.extend(self.subscriptions.iter().flat_map(|config| subscription::setup_steps(&config.table, setup)));
        if self.is_arbiter {
            steps.extend(setup::replica_set_steps(setup));
        }
        setup::merge(steps)
    }

    /// Warns of tables that anonymous roles can use.
    async fn warn_of_exposure(&self) -> Result<()> {
        let outboxes = self.connectors.iter().filter(|config| !config.capture.is_enabled());
        let users = DatabaseUsers {
            connectors: outboxes.map(|config| ("", config)).collect(),
            subscriptions: self.subscriptions.iter().collect(),
            ..DatabaseUsers::default()
        };
        let messages = users.exposures().await.into_iter().map(|problem| problem.message());
        warn(&std::collections::BTreeSet::from_iter(messages))
    }
}

impl Applied {
    /// The line that follows the objects if the user has to check the slot.
    pub(super) fn slot_advice(&self) -> Option<String> {
        self.has_foreign_slot.then(|| CHECK_SLOT.to_owned())
    }

    /// The summary of a command that has set up one connector.
    pub(super) fn connector_summary(&self, url: &PostgresUrl) -> String {
        let ready = || format!("{url} is ready. Start the connector with `pillion run` and the same settings.");
        let last = self.slot_advice().unwrap_or_else(ready);
        self.lines.iter().chain([&last]).map(|line| escaped(line) + "\n").collect()
    }
}

/// The SQL of the steps that `--only` selects.
pub(super) fn script(steps: &[Step], only: Option<Part>) -> String {
    setup::script(steps.iter().filter(|step| match only {
        None => true,
        Some(Part::Migration) => !step.object.is_slot(),
        Some(Part::Slot) => step.object.is_slot(),
    }))
}

/// Fails if an outbox connector cannot start. Returns whether its start depends on the progress in the cluster.
async fn require_ready(config: &ConnectorConfig) -> Result<bool> {
    let (failures, needs_progress): (Vec<String>, bool) = if config.capture.is_enabled() {
        return Ok(false);
    } else if uses_slot(config) {
        let found = setup::readiness(config).await?;
        (found.failures.iter().map(ToString::to_string).collect(), found.needs_progress)
    } else {
        let found = doctor::examine_database(config).await.into_iter();
        (found.filter(|one| one.verdict == Verdict::Failed).map(|one| one.message).collect(), false)
    };
    if !failures.is_empty() {
        let list: String = failures.iter().map(|failure| format!("\n  - {failure}")).collect();
        bail!("{} is not ready yet:{list}", config.postgres);
    }
    Ok(needs_progress)
}

/// The messages of the risks that nobody has accepted.
pub(super) async fn open_risks(config: &ConnectorConfig, setup: &Setup) -> Result<Vec<String>> {
    let risks = setup::risks(config).await?.into_iter();
    Ok(risks.filter(|(risk, _)| !setup.accepted.contains(risk)).map(|(_, message)| message).collect())
}

pub(super) fn refuse(refusals: &[String], config: &ConnectorConfig) -> Result<()> {
    ensure!(refusals.is_empty(), "{}\nNothing was changed in {}.", refusals.join("\n"), config.postgres);
    Ok(())
}

pub(super) fn warn<'a>(warnings: impl IntoIterator<Item = &'a String>) -> Result<()> {
    let mut stderr = std::io::stderr().lock();
    Ok(warnings.into_iter().try_for_each(|warning| writeln!(stderr, "warning: {}", escaped(warning)))?)
}
