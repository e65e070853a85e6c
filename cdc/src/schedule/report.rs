//! Reads the state of a table of scheduled events, for the status and for doctor.

use std::time::Duration;

use super::plan::{Destination, Plan};
use super::release::{self, DEFERRED};
use super::{reason, unconfigured};
use crate::config::ConnectorConfig;
use crate::postgres::profile::TIMERS;
use crate::postgres::quoting::{identifier, literal};
use crate::postgres::{Client, Control, ControlError, TableName, ask};
use crate::setup::scheduled::ScheduleError;
use crate::status::ScheduleStatus;

const WAITING_COUNTED_MAX: u32 = 1000;
const FAILED_COUNTED_MAX: u32 = 10_000;
/// Doctor reports an event that has been due for longer.
const OVERDUE: Duration = Duration::from_secs(60);

/// One of doctor's findings.
pub(crate) enum Diagnosis {
    Passed(String),
    Warning(String),
    /// The reason why events cannot be released.
    Failed(String),
}

/// The state of `schedule.table`, or of a table that it should name, for a command beside the connector. `released` is zero.
///
/// # Errors
/// When the database cannot be reached.
pub async fn inspect_schedule(config: &ConnectorConfig) -> Result<Option<ScheduleStatus>, ControlError> {
    let control = Control::connect(&config.postgres).await?;
    Ok(match &config.schedule.table {
        Some(table) => {
            examine_all(control.client(), config, table).await.into_iter().map(|it| it.0).reduce(ScheduleStatus::plus)
        }
        None => unconfigured::find(control.client(), config).await,
    })
}

/// Doctor's findings. Only a release runs triggers and constraints, so it relies on the errors that releases have stored.
pub(crate) async fn diagnose(client: &Client, config: &ConnectorConfig) -> Vec<Diagnosis> {
    let Some(table) = &config.schedule.table else {
        let Some(status) = unconfigured::find(client, config).await else { return Vec::new() };
        return Vec::from_iter(status.error.map(if status.overdue > OVERDUE {
            Diagnosis::Failed
        } else {
            Diagnosis::Warning
        }));
    };
    examine_all(client, config, table).await.into_iter().flat_map(findings).collect()
}

async fn examine_all(
    client: &Client,
    config: &ConnectorConfig,
    table: &TableName,
) -> Vec<(ScheduleStatus, Vec<String>)> {
    let mut all = vec![examine(client, config, table).await];
    for (table, config) in unconfigured::further_tables(client, config).await.unwrap_or_default() {
        all.push(examine(client, &config, &table).await);
    }
    all
}

fn findings((status, warnings): (ScheduleStatus, Vec<String>)) -> Vec<Diagnosis> {
    let table = &status.table;
    let mut found = Vec::from_iter(status.error.clone().map(Diagnosis::Failed));
    found.extend(rejections(&status).map(if deferred(&status).is_some() {
        Diagnosis::Failed
    } else {
        Diagnosis::Warning
    }));
    if status.overdue > OVERDUE {
        found.push(Diagnosis::Warning(format!(
            "an event in {table} has been due for {} s. Check with `pillion status` that the connector is running without an error, and that no open transaction has locked the row",
            status.overdue.as_secs()
        )));
    }
    if found.is_empty() {
        found.push(Diagnosis::Passed(format!("scheduled events can be released from {table}")));
    }
    found.extend(warnings.into_iter().map(Diagnosis::Warning));
    found
}

/// The table's state, and the warnings about it. Changes nothing.
async fn examine(client: &Client, config: &ConnectorConfig, table: &TableName) -> (ScheduleStatus, Vec<String>) {
    let (mut status, mut warnings) = (ScheduleStatus::new(table.clone()), Vec::new());
    if let Err(error) = unconfigured::check_owner(table, config) {
        status.error = Some(reason(&error));
        return (status, warnings);
    }
    let counted = count(client, config, &mut status).await;
    let checked = async {
        let mut plan = Plan::load(client, config, table, &mut Destination::new(config)).await?;
        warnings.append(&mut plan.warnings);
        Ok::<_, ScheduleError>(release::explain(client, &plan).await.and(counted)?)
    };
    status.error = checked.await.err().map(|error| reason(&error));
    (status, warnings)
}

fn deferred(status: &ScheduleStatus) -> Option<&(String, String)> {
    status.failures.iter().find(|(_, error)| error.starts_with(DEFERRED))
}

/// The warning about failed events, if there are any.
pub(super) fn rejections(status: &ScheduleStatus) -> Option<String> {
    if let Some((id, error)) = deferred(status) {
        return Some(format!("{} in {} failed, such as {id}, which {error}", status.failed, status.table));
    }
    let (id, error) = status.failures.first()?;
    Some(format!(
        "the outbox rejected {} of the scheduled events, such as {id}: {error}. Delete them, or fix the cause and run `UPDATE {} SET error = NULL WHERE error IS NOT NULL`",
        status.failed,
        status.table.quoted()
    ))
}

/// Updates the numbers in `status`. It reads a bounded number of rows.
pub(super) async fn count(
    client: &Client,
    config: &ConnectorConfig,
    status: &mut ScheduleStatus,
) -> Result<(), ControlError> {
    let (table, id) = (status.table.quoted(), identifier(&config.router.event_id));
    // If the outbox assigns the ids, the table has no such column, and the name refers to `seq` in the outer query.
    let statements = format!(
        "{TIMERS}
        SELECT CASE WHEN count(*) < {WAITING_COUNTED_MAX} THEN count(*) ELSE greatest(count(*),
                 (SELECT greatest(reltuples::int8, pg_stat_get_live_tuples(oid)) FROM pg_class WHERE oid = {name}::regclass)) END,
            (SELECT count(*) FROM (SELECT FROM {table} WHERE error IS NOT NULL LIMIT {FAILED_COUNTED_MAX}) failed),
            (extract(epoch FROM now() - least(min(deliver_at), now())) * 1000)::int8
        FROM (SELECT deliver_at FROM {table} WHERE error IS NULL ORDER BY deliver_at LIMIT {WAITING_COUNTED_MAX}) waiting;
        SELECT (SELECT left({id}::text, 100) FROM {table} WHERE ctid = failed.place), left(error, 600)
        FROM (SELECT ctid, seq, error FROM {table} WHERE error IS NOT NULL ORDER BY seq LIMIT 5) failed (place, {id}, error)",
        name = literal(&table)
    );
    let rows = ask(client, &statements).await?;
    let number = |index: usize| rows.first().and_then(|row| row.get(index)?.parse().ok()).unwrap_or(0);
    (status.waiting, status.failed, status.overdue) = (number(0), number(1), Duration::from_millis(number(2)));
    let failures = rows.iter().skip(1).map(|row| [0, 1].map(|index| row.get(index).unwrap_or_default().to_owned()));
    status.failures = failures.map(Into::into).collect();
    Ok(())
}
