//! Decides whether a service may start: its tables exist, and PostgreSQL keeps the events that it writes.
//!
//! The checks ask the database and not only the connector, because a follower's connector does not run, and neither does one
//! that waits for a restore.

use std::time::Duration;

use pillion_trace_context::causes;
use tokio::time::timeout;

use crate::backup::{recovers, uses_slot};
use crate::catalog::Catalog;
use crate::config::{ConnectorConfig, SnapshotMode};
use crate::handle::Connector;
use crate::postgres::profile::MONITOR;
use crate::postgres::{Control, ControlError, Lsn, TableName, ask};
use crate::preflight::{slot_made_at, slot_state};
use crate::publish::inspection::has_published;
use crate::setup::notes::DatabaseNote;
use crate::status::State;
use crate::subscription::SubscriptionConfig;

const DATABASE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The service may start.
    Met,
    /// The service has to wait, for this reason.
    Unmet(String),
    /// The database does not show it, for this reason. Without other evidence, the service has to wait.
    Unknown(String),
}

/// Checks for the service of a connector. `has_broker` says whether the configuration has its cluster's address yet.
pub async fn check_connector(connector: &Connector, has_broker: bool) -> Verdict {
    // In these states, the connector has done its setup and holds its slot.
    if uses_slot(connector) && matches!(connector.status.snapshot().state, State::Streaming | State::WaitingForBroker) {
        return Verdict::Met;
    }
    match bounded(check_source(connector)).await {
        // A wrong password of pillion's role must not stop a service that has run before.
        Verdict::Unknown(_) if has_broker && has_published(connector).await => Verdict::Met,
        verdict => verdict,
    }
}

/// Checks for the service of a subscription.
pub async fn check_subscription(config: &SubscriptionConfig) -> Verdict {
    if !config.auto_init {
        return Verdict::Met;
    }
    bounded(async { check_table(&Control::connect(&config.postgres).await?, &config.table).await }).await
}

async fn bounded(check: impl Future<Output = Result<Verdict, ControlError>>) -> Verdict {
    match timeout(DATABASE_TIMEOUT, check).await {
        Ok(outcome) => outcome.unwrap_or_else(|error| Verdict::Unknown(causes::text(&error))),
        Err(_) => Verdict::Unknown("the database has not responded".to_owned()),
    }
}

async fn check_source(connector: &Connector) -> Result<Verdict, ControlError> {
    let control = Control::connect(&connector.postgres).await?;
    if connector.capture.is_enabled() {
        let slot = read_slot(&control, connector).await?;
        // The slot may be waiting for a table that only the service's migration creates.
        let is_covered = slot == Slot::NotCreated && connector.capture.snapshot.reads_tables();
        return Ok(if is_covered { Verdict::Met } else { slot.verdict(&connector.slot, false) });
    }
    let catalog = Catalog::of(control.client(), &connector.tables, &connector.publication).await?;
    // A table that pillion will not create may come from the service's own migration, which must be able to run.
    if connector.auto_init && connector.autocreate().is_none() && connector.status.pause().is_none() {
        let outboxes = catalog.unmatched.iter().filter(|table| !table.is_pattern());
        for table in outboxes.chain(connector.schedule.table.as_ref()) {
            let verdict = check_table(&control, table).await?;
            if verdict != Verdict::Met {
                return Ok(verdict);
            }
        }
    }
    if uses_slot(connector) {
        check_streamed(&control, connector, &catalog).await
    } else {
        check_polled(&control, connector, &catalog).await
    }
}

async fn check_streamed(
    control: &Control,
    config: &ConnectorConfig,
    catalog: &Catalog,
) -> Result<Verdict, ControlError> {
    let mut slot = read_slot(control, config).await?;
    if slot == Slot::Usable && catalog.tables.iter().flat_map(|it| it.leaves()).any(|it| it.published.is_none()) {
        slot = Slot::LacksTable;
    }
    // An empty outbox may mean that the service deletes its rows, which only a slot would keep.
    let is_recoverable = slot != Slot::Usable
        && recovers(config)
        && has_rows(control, catalog).await?
        && DatabaseNote::EventsWithoutRows.load(control, config).await? == 0;
    Ok(slot.verdict(&config.slot, is_recoverable))
}

/// A poller refuses rows that precede its first position. Waiting prevents that only while the outbox exists and is empty.
async fn check_polled(control: &Control, config: &ConnectorConfig, catalog: &Catalog) -> Result<Verdict, ControlError> {
    let publishes_all_rows = config.source_options.snapshot == SnapshotMode::Initial;
    if publishes_all_rows || catalog.tables.is_empty() || has_rows(control, catalog).await? {
        return Ok(Verdict::Met);
    }
    Ok(Verdict::Unknown("the connector has not stored its first position yet".to_owned()))
}

async fn check_table(control: &Control, table: &TableName) -> Result<Verdict, ControlError> {
    let row = control.client().query_one("select to_regclass($1) is not null", &[&table.quoted()]).await?;
    Ok(if row.try_get(0)? { Verdict::Met } else { Verdict::Unmet(format!("table {table} does not exist yet")) })
}

async fn has_rows(control: &Control, catalog: &Catalog) -> Result<bool, ControlError> {
    for table in &catalog.tables {
        let query = format!("{MONITOR} SELECT FROM {} LIMIT 1", table.name().quoted());
        if !ask(control.client(), &query).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Slot {
    Usable,
    /// It has never existed in this database, or is being created.
    NotCreated,
    /// It was invalidated or dropped.
    Lost,
    /// An outbox table is not in its publication.
    LacksTable,
}

impl Slot {
    fn verdict(self, name: &str, is_recoverable: bool) -> Verdict {
        let condition = match self {
            Self::Usable => return Verdict::Met,
            Self::Lost | Self::LacksTable if is_recoverable => return Verdict::Met,
            Self::Lost => "is lost",
            Self::LacksTable => "does not receive the rows of an outbox table",
            Self::NotCreated => "does not exist yet",
        };
        Verdict::Unmet(format!("replication slot {name} {condition}. If this lasts, run `pillion doctor`"))
    }
}

async fn read_slot(control: &Control, config: &ConnectorConfig) -> Result<Slot, ControlError> {
    let database: String = control.client().query_one("select current_database()::text", &[]).await?.try_get(0)?;
    let slot = slot_state(control, &config.slot).await?.filter(|slot| slot.database == database);
    Ok(match slot {
        Some(slot) if slot.is_lost() => Slot::Lost,
        Some(slot) if slot.confirmed_flush > Lsn::ZERO => Slot::Usable,
        _ if slot_made_at(control, &config.source()).await?.is_some() => Slot::Lost,
        _ => Slot::NotCreated,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_replaces_a_lost_slot_but_not_the_first_one() {
        assert_eq!(Slot::Usable.verdict("s", false), Verdict::Met);
        assert_eq!(Slot::Lost.verdict("s", true), Verdict::Met);
        assert_ne!(Slot::Lost.verdict("s", false), Verdict::Met);
        assert_ne!(Slot::LacksTable.verdict("s", false), Verdict::Met);
        assert_ne!(Slot::NotCreated.verdict("s", true), Verdict::Met);
    }
}
