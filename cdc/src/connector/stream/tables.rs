//! The tables a session has described: outbox tables with their layout, and others that are passed over.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use super::Via;
use crate::catalog::{self, Candidate, Membership, TableDetails};
use crate::config::{ConfigError, ConnectorConfig};
use crate::connector::error::ConnectorError;
use crate::postgres::pgoutput::{Column, Operation, Relation};
use crate::postgres::{Control, ControlError, TableName};
use crate::preflight::schemas::with_schemas;
use crate::router::{InvalidOperation, LayoutError, Router, TableLayout};
use crate::setup::schemas::is_managed_schema;

/// Most relations, and most domains, that are remembered. Beyond it, relations that are not the outbox's are forgotten.
const TABLES_MAX: usize = 10_000;

/// Tables by object id; a new session describes them anew.
pub(super) struct Tables {
    invalid_operation: InvalidOperation,
    tolerates_missing_columns: bool,
    by_id: BTreeMap<u32, Table>,
    /// Whether a relation that is not in `by_id` may be one that was forgotten.
    has_forgotten: bool,
    /// The base type of each domain that the router formats specially.
    base_types: BTreeMap<u32, u32>,
    said: HashSet<(u32, Operation)>,
    skipped: BTreeMap<u32, Skipped>,
}

/// An outbox in the publication whose rows nothing publishes.
pub(super) struct Skipped {
    pub(super) cause: String,
    pub(super) is_reported: bool,
}

/// One table.
#[derive(Clone)]
pub(super) struct Table {
    pub(super) name: Arc<str>,
    /// A table that does not fit the options is an error at its first row that is not published yet: the stream may
    /// repeat rows from before a column was renamed.
    pub(super) layout: Result<Arc<TableLayout>, Arc<LayoutError>>,
    /// The layout with the missing columns appended, if `on.error` applies to the rows of such a table.
    pub(super) padded: Option<Arc<TableLayout>>,
    pub(super) state: TableState,
}

/// Whether a table is the outbox's. That is decided at its first change: with `publish_via_partition_root`, the stream
/// also describes partitions whose rows it then sends as their parent's.
#[derive(Clone)]
pub(super) enum TableState {
    Described(Arc<Relation>),
    Classified(Membership),
}

impl Tables {
    pub(super) fn new(config: &ConnectorConfig) -> Tables {
        Tables {
            invalid_operation: config.router.invalid_operation,
            tolerates_missing_columns: config.tolerates_missing_columns,
            by_id: BTreeMap::new(),
            has_forgotten: false,
            base_types: BTreeMap::new(),
            said: HashSet::new(),
            skipped: BTreeMap::new(),
        }
    }

    /// Takes a Type message, which precedes the description of a table that has a column of the type.
    pub(super) fn describe_type(&mut self, id: u32, schema: &str, name: &str) {
        if let Some(base) = catalog::builtin_type_id(schema, name) {
            self.base_types.insert(id, base);
        }
    }

    /// Takes a description, in place of an earlier one of the same table.
    pub(super) fn describe(&mut self, router: &Router, mut relation: Relation) -> Result<(), ConnectorError> {
        for column in &mut relation.columns {
            column.type_id = self.base_types.get(&column.type_id).copied().unwrap_or(column.type_id);
        }
        if self.base_types.len() > TABLES_MAX {
            self.base_types.clear();
        }
        if self.by_id.len() >= TABLES_MAX && !self.by_id.contains_key(&relation.id) {
            self.by_id.retain(|_, table| !matches!(table.state, TableState::Classified(Membership::Other)));
            self.has_forgotten = true;
            if self.by_id.len() >= TABLES_MAX {
                return Err(ConnectorError::Protocol(format!("the outbox has more than {TABLES_MAX} tables")));
            }
        }
        let layout = router.layout(&relation).map(Arc::new).map_err(Arc::new);
        let padded = (layout.is_err() && self.tolerates_missing_columns).then(|| padded(router, &mut relation));
        let (id, name) = (relation.id, format!("{}.{}", relation.schema, relation.name).into());
        self.by_id.insert(id, Table { name, layout, padded, state: TableState::Described(relation.into()) });
        Ok(())
    }

    /// `None` for a table that is known not to be the outbox's.
    pub(super) fn get(&self, id: u32) -> Result<Option<&Table>, ConnectorError> {
        match self.by_id.get(&id) {
            Some(Table { state: TableState::Classified(Membership::Other), .. }) => Ok(None),
            None if !self.has_forgotten => {
                Err(ConnectorError::Protocol(format!("a row of table {id} without a preceding Relation message")))
            }
            table => Ok(table),
        }
    }

    /// What has to be classified before a change of table `id` in transaction `transaction_id` can be handled.
    pub(super) fn candidate(&self, id: u32, transaction_id: u32) -> Option<Candidate> {
        let Table { state: TableState::Described(relation), layout, .. } = self.by_id.get(&id)? else { return None };
        let name = TableName { schema: relation.schema.clone(), name: relation.name.clone() };
        Some(Candidate { oid: id, name, has_outbox_columns: layout.is_ok(), transaction_id })
    }

    /// Adds what only the catalogs know to the layout of an outbox table.
    pub(super) async fn complete(&mut self, id: u32, transaction_id: u32, via: &Via<'_>) -> Result<(), ControlError> {
        let Some(table) = self.by_id.get_mut(&id) else { return Ok(()) };
        let (TableState::Described(relation), Ok(layout)) = (&table.state, &table.layout) else { return Ok(()) };
        let (connector, key) = (via.connector, &via.connector.router.event_key);
        let lacks_key = !layout.has_key() && !key.is_empty();
        if layout.has_key() {
            connector.status.progress().key_found(&table.name);
        }
        let had_key = connector.status.progress().has_had_key(&table.name);
        if !lacks_key && !connector.writes_schemas() {
            return Ok(());
        }
        let control = Control::connect(&connector.postgres).await?;
        catalog::until_visible(control.client(), transaction_id).await?;
        if lacks_key
            && (had_key || TableDetails::load(control.client(), id).await?.is_some_and(|it| it.column(key).is_some()))
        {
            // The table has a key, so rows without it would be published out of order.
            let error =
                LayoutError { table: table.name.to_string(), column: key.clone(), option: "table.field.event.key" };
            let mut relation = Relation::clone(relation);
            relation.columns.push(Column { name: key.clone(), type_id: 0, type_modifier: -1 });
            table.padded = self.tolerates_missing_columns.then(|| padded(via.router, &mut relation));
            table.layout = Err(error.into());
            return Ok(());
        }
        if lacks_key {
            connector.status.progress().key_absent(&table.name);
        }
        table.layout =
            Ok(with_schemas(control.client(), connector, relation, TableLayout::clone(layout)).await?.into());
        Ok(())
    }

    /// Returns whether the table looks like an outbox, but is skipped. `schedule` is the connector's table of scheduled events.
    pub(super) fn classify(&mut self, id: u32, membership: Membership, schedule: Option<&TableName>) -> bool {
        let Some(table) = self.by_id.get_mut(&id) else { return false };
        table.state = TableState::Classified(membership);
        let is_skipped_outbox =
            membership == Membership::Other && table.layout.is_ok() && !is_meant_to_be_ignored(&table.name, schedule);
        if is_skipped_outbox {
            tracing::warn!(table = %table.name, "the publication covers a table that is not in table.include.list; its rows are ignored");
        }
        is_skipped_outbox
    }

    /// Notes the cause with which a table's rows are reported, if they are.
    pub(super) fn set_skipped(&mut self, id: u32, cause: Option<String>) {
        self.skipped.remove(&id);
        if let Some(cause) = cause.filter(|_| self.skipped.len() < TABLES_MAX) {
            self.skipped.insert(id, Skipped { cause, is_reported: false });
        }
    }

    pub(super) fn skipped(&mut self, id: u32) -> Option<&mut Skipped> {
        self.skipped.get_mut(&id)
    }

    /// A change that is not an insert: nothing for a DELETE, which is how an outbox is emptied; for others what
    /// `table.op.invalid.behavior` says, once a table and session.
    pub(super) fn other_operation(&mut self, operation: Operation, ids: &[u32]) -> Result<(), ConnectorError> {
        if operation == Operation::Delete {
            return Ok(());
        }
        for id in ids {
            let Some(table @ Table { state: TableState::Classified(Membership::Outbox), .. }) = self.get(*id)?.cloned()
            else {
                continue;
            };
            if self.invalid_operation == InvalidOperation::Fatal {
                return Err(ConnectorError::InvalidOperation { table: table.name, operation: operation.name() });
            }
            if !self.said.insert((*id, operation)) {
                continue;
            }
            let (table, operation) = (table.name, operation.name());
            let message =
                "an outbox table supports only inserts and deletes; this operation is ignored and is not logged again";
            match self.invalid_operation {
                InvalidOperation::Error => tracing::error!(%table, operation, message),
                _ => tracing::warn!(%table, operation, message),
            }
        }
        Ok(())
    }
}

fn padded(router: &Router, relation: &mut Relation) -> Arc<TableLayout> {
    loop {
        match router.layout(relation) {
            Ok(layout) => return Arc::new(layout),
            Err(missing) => relation.columns.push(Column { name: missing.column, type_id: 0, type_modifier: -1 }),
        }
    }
}

/// Why a row of a table of [`Membership::Unknown`] goes to `on.error`.
pub(super) fn unknown_table(table: &str) -> String {
    format!(
        "table {table} has the outbox's columns, and the system catalogs no longer show whether it was the outbox, or one of its partitions or children. To publish its rows, add it to the outbox's entry in table.include.list, as in public\\.(outbox|outbox_2025)"
    )
}

/// The error for an emitted message that the connector of `slot` publishes too.
pub(super) fn shared_prefix(prefix: &str, slot: &str) -> ConnectorError {
    let reason = format!(
        "the connector of slot {slot} publishes this database's messages with this prefix, so they would be published twice. Set message.prefix=none on this connector, or give each its own prefix"
    );
    ConnectorError::Config(vec![ConfigError::Value { name: "message.prefix", value: prefix.to_owned(), reason }])
}

/// Whether a table with an outbox's columns is the connector's schedule, or belongs to another service in the same database.
/// The publications of `pillion dev` cover all tables, including those of the services that share the database.
fn is_meant_to_be_ignored(table: &str, schedule: Option<&TableName>) -> bool {
    let (Some(schedule), Some((schema, name))) = (schedule, table.split_once('.')) else { return false };
    let is_in_sibling_schema =
        schema != schedule.schema && is_managed_schema(schema) && is_managed_schema(&schedule.schema);
    table == schedule.to_string() || is_in_sibling_schema && matches!(name, "outbox" | "scheduled_events")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_schedule_and_other_services_standard_tables_are_ignored_silently() {
        for (table, own_schema, expected) in [
            ("public.scheduled_events", Some("public"), true),
            ("pillion_crm.outbox", Some("pillion_billing"), true),
            ("pillion_crm.scheduled_events", Some("pillion"), true),
            ("pillion.outbox", Some("pillion_crm"), true),
            ("pillion_crm.second_outbox", Some("pillion_crm"), false),
            ("pillion_crm.second_outbox", Some("pillion_billing"), false),
            ("pillion_crm.outbox", Some("pillion_crm"), false),
            ("pillion_crm.outbox", Some("public"), false),
            ("pillion_crm.outbox", None, false),
            ("public.outbox", Some("pillion"), false),
        ] {
            let schedule =
                own_schema.map(|schema| TableName { schema: schema.into(), name: "scheduled_events".into() });
            assert_eq!(is_meant_to_be_ignored(table, schedule.as_ref()), expected, "{table} beside {own_schema:?}");
        }
    }
}
