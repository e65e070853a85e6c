//! The connector beside standbys: whether its slot survives a failover, and whether it could be a synchronous standby.

use super::slot;
use crate::config::ConnectorConfig;
use crate::postgres::{Client, ControlError};

/// How `synchronous_standby_names` matches the connector's replication connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Synchronous {
    /// By `*`, which is meant for real standbys.
    Wildcard,
    /// By its name.
    Named,
}

impl Synchronous {
    /// The way in which [`standby_names`] match the connector of `slot`, if they do.
    pub(crate) fn of(names: &str, slot: &str) -> Option<Self> {
        if names.contains(&format!("\"pillion {slot}\"")) {
            Some(Self::Named)
        } else {
            names.contains('*').then_some(Self::Wildcard)
        }
    }

    pub(crate) fn warning(self) -> &'static str {
        match self {
            Synchronous::Wildcard => {
                "synchronous_standby_names contains *, which matches the connector too. To avoid acting as a synchronous standby, it reports no flush position and reconnects every 15 s to advance its slot. List the standbys by name instead"
            }
            Synchronous::Named => {
                "synchronous_standby_names lists the connector: every commit in the server can wait for it, up to 10 s, or for as long as the broker is down. Remove it from the list"
            }
        }
    }
}

/// The value of `synchronous_standby_names` in lower case. It is empty on a standby, where it has no effect.
pub(crate) async fn standby_names(client: &Client) -> Result<String, ControlError> {
    let query =
        "select case when pg_is_in_recovery() then '' else lower(current_setting('synchronous_standby_names')) end";
    Ok(client.query_one(query, &[]).await?.try_get(0)?)
}

/// The risks of a failover, if this server is a primary with standbys, and those of a restart under Patroni.
pub(crate) async fn warnings(client: &Client, config: &ConnectorConfig) -> Result<Vec<String>, ControlError> {
    let slot = &config.slot;
    let (init, otherwise) = match config.capture.is_enabled() {
        true => (
            "pillion cdc init --apply",
            "after a failover run `pillion cdc init --apply`, start once with --adopt-slot, and run `pillion cdc resync`",
        ),
        false => ("pillion outbox init --apply", "set on.gap=recover, or run `pillion recover` after a failover"),
    };
    let mut warnings: Vec<String> = Synchronous::of(&standby_names(client).await?, slot)
        .map(|found| found.warning().to_owned())
        .into_iter()
        .collect();
    let lacks_failover = slot::read(client, slot).await?.is_some_and(|state| !state.is_failover);
    let patroni = "select from pg_stat_activity where application_name like 'Patroni%'";
    if lacks_failover && !config.recovers() && !client.query(patroni, &[]).await?.is_empty() {
        warnings.push(format!(
            "Patroni manages this server, and drops unknown slots after a restart. Check that `slots` or `ignore_slots` in its dynamic configuration covers slot {slot}"
        ));
    }
    // A walsender without a database is a physical one. Every role may read these columns.
    let query = "select not pg_is_in_recovery() and (current_setting('synchronous_standby_names') <> ''
            or exists (select from pg_replication_slots where slot_type = 'physical')
            or exists (select from pg_stat_replication r join pg_stat_activity a using (pid) where a.datid is null)),
        current_setting('synchronized_standby_slots', true)";
    let row = client.query_one(query, &[]).await?;
    if !row.try_get::<_, bool>(0)? {
        return Ok(warnings);
    }
    let Some(synchronized) = row.try_get::<_, Option<String>>(1)? else {
        if config.recovers() {
            return Ok(warnings);
        }
        warnings.push(format!(
            "the server has standbys, and before PostgreSQL 17 slot {slot} does not survive a failover. Let Patroni (permanent slots) or pg_failover_slots copy it. Otherwise, {otherwise}"
        ));
        return Ok(warnings);
    };
    if lacks_failover {
        warnings.push(format!(
            "slot {slot} is not a failover slot, so it is lost in a failover. Stop the connector and run `pillion setup --apply` (without a project, `{init}`), which makes it one"
        ));
    }
    if synchronized.trim().is_empty() {
        warnings.push(
            "synchronized_standby_slots is empty: an event can be published before a standby has its row, and a failover then loses the row. List the physical slots of the standbys that may be promoted; publishing waits while one of them is down. Each needs sync_replication_slots = on, hot_standby_feedback = on, primary_slot_name, and dbname in primary_conninfo".to_owned(),
        );
    }
    Ok(warnings)
}
