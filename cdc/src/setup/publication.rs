//! The rules for creating a publication that concern other readers: a slot that exists, or a connector that shares it.

use super::step::{Object, Step};
use super::{ownership, statements};
use crate::catalog::{Catalog, OutboxTable, other_publications};
use crate::config::{Autocreate, ConnectorConfig, Delivery};
use crate::postgres::quoting::{array, literal};
use crate::postgres::{Client, ControlError};
use crate::preflight::slot;

/// The statement that creates a publication for both an outbox and a table connector. Either may run it first.
pub(crate) fn shared_statement(config: &ConnectorConfig) -> Option<String> {
    config.deployment.shared_outboxes.as_ref()?;
    Some(match config.autocreate().or(config.table_autocreate) {
        Some(Autocreate::AllTables) => statements::create_capture_publication_for_all(&config.publication),
        _ => statements::create_capture_publication(&config.publication),
    })
}

/// The step that creates the connector's publication without any table. `is_checked` says that [`refusal`] guards it.
pub(super) fn step(config: &ConnectorConfig, owner: Option<&str>, is_checked: bool) -> Step {
    let name = &config.publication;
    let create = shared_statement(config).unwrap_or_else(|| {
        if config.capture.is_enabled() {
            statements::create_capture_publication(name)
        } else if config.debezium.is_some() && !is_checked {
            statements::create_publication_before_slot(&config.source())
        } else {
            statements::create_publication(name)
        }
    });
    // Debezium may alter its publication again, if the user goes back to it.
    let hand_over = config.debezium.is_none().then(|| ownership::of_publication(name, owner));
    Step::new(Object::Publication(name.clone()), [create].into_iter().chain(hand_over))
}

/// The reason not to publish the tables now. PostgreSQL decodes each change with the publications of its own time, so a
/// new publication cannot deliver the changes that wait in the slot.
pub(crate) async fn refusal(
    client: &Client,
    config: &ConnectorConfig,
    catalog: &Catalog,
) -> Result<Option<String>, ControlError> {
    let is_new = if config.takes_slot_over() {
        catalog.members().all(|member| member.published.is_none())
    } else {
        // Such an outbox replaces its slot by itself, and publishes the missed rows from the table.
        let recovers = config.recovers() && !config.capture.is_enabled();
        catalog.publication.is_none() && !recovers
    };
    let is_readable = |slot: slot::SlotState| !slot.is_lost() && slot.database == config.postgres.database();
    if !is_new || !slot::read(client, &config.slot).await?.is_some_and(is_readable) {
        return Ok(None);
    }
    let related = Vec::from_iter(catalog.tables.iter().flat_map(OutboxTable::related));
    let others = other_publications(client, &config.publication, &related).await?;
    let query =
        "select from unnest($1::oid[]) t where pg_relation_size(t) > 0 or pg_stat_get_tuples_inserted(t) > 0 limit 1";
    let was_written = client.query_opt(query, &[&array(catalog.members().map(|it| it.oid))]).await?.is_some();
    let may_skip_changes = !others.is_empty() || (was_written && catalog.publication.is_none());
    Ok(may_skip_changes.then(|| advice(config, &others)))
}

fn advice(config: &ConnectorConfig, others: &[String]) -> String {
    let ConnectorConfig { publication, slot, .. } = config;
    let existing = if others.is_empty() {
        "No other publication has the tables. To continue from their current rows instead".to_owned()
    } else {
        format!(
            "Set publication.name to the one that the slot has been read with; the tables are in {}. Only if that \
             publication no longer exists",
            others.join(", ")
        )
    };
    let init = if config.capture.is_enabled() {
        "`pillion setup --apply` (without a project, `pillion cdc init --apply`)"
    } else {
        "`pillion setup --apply` (without a project, `pillion outbox init --apply`)"
    };
    let repair = match config.delivery {
        Delivery::AtLeastOnce if config.capture.is_enabled() => {
            "start once with --adopt-slot, and run `pillion cdc resync TABLE`"
        }
        Delivery::AtLeastOnce => "run `pillion outbox republish --from TIME`",
        // Before the connector has published anything, no progress shows the gap.
        _ if config.capture.is_enabled() => {
            "run `pillion recover`. If that finds no gap, run `pillion cdc resync TABLE`"
        }
        _ => {
            "run `pillion recover`. If that finds no gap, run `pillion outbox audit --repair --since all`, which publishes every row that the topics lack"
        }
    };
    format!(
        "publication {publication} cannot deliver the changes that wait in slot {slot}, because it did not have their tables. \
         {existing}, discard those changes with `SELECT pg_drop_replication_slot({})`, run {init} without slot.start.lsn, and then {repair}",
        literal(slot)
    )
}
