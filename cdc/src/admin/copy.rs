//! Examines and prepares a database that was restored from another deployment's dump.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::catalog::Catalog;
use crate::config::ConnectorConfig;
use crate::postgres::profile::FULL_SCAN;
use crate::postgres::quoting::{identifier, literal, text_array};
use crate::postgres::{Client, Control, ControlError, PostgresUrl, TableName, ask};
use crate::preflight::slot_state;
use crate::setup::notes::{given_up_prefix, readable_notes, recurring_prefix};
use crate::source::polling::identity;
use crate::source::stored::Chronology;

/// The time in which the server notices that a connection has been closed.
const DISCONNECT_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The signs that a deployment uses a database.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DatabaseUse {
    /// The server's system identifier and the database's OID.
    pub id: String,
    /// The [`address`] at which it was reached.
    pub address: String,
    /// Its name.
    pub name: String,
    /// One of its logical replication slots. A dump has none.
    pub slot: Option<String>,
    /// Whether another pillion process is connected to it, or something reads one of its slots.
    pub is_connected: bool,
}

/// The facts about the name of a connector's slot. All databases of a server share these names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SlotName {
    /// Whether the connector's database has the slot.
    pub is_here: bool,
    /// Whether the slot belongs to another database, or is a physical one.
    pub is_elsewhere: bool,
    /// Whether the setup that created the publication's last slot gave it this name.
    pub is_recorded: bool,
}

/// The outbox rows that were written before a time.
pub(crate) struct OldRows {
    control: Control,
    pub(crate) before_ms: i64,
    id_column: String,
    /// For each table that has such rows, the `FROM` and `WHERE` clauses that select them.
    selections: Vec<String>,
}

impl DatabaseUse {
    /// # Errors
    /// When the database cannot be queried.
    pub async fn read(url: &PostgresUrl) -> Result<Self, ControlError> {
        let control = Control::connect(url).await?;
        let query =
            "SELECT min(slot_name::text), count(*) FILTER (WHERE active) > 0 OR EXISTS (SELECT FROM pg_stat_activity
                WHERE datname = current_database() AND application_name = 'pillion' AND pid <> pg_backend_pid())
            FROM pg_replication_slots WHERE database = current_database()";
        let deadline = Instant::now() + DISCONNECT_TIME;
        loop {
            let row = control.client().query_one(query, &[]).await?;
            let is_connected: bool = row.try_get(1)?;
            if !is_connected || Instant::now() > deadline {
                let (id, name) = (database_id(&control).await?, url.database().to_owned());
                return Ok(Self { id, address: address(url), name, slot: row.try_get(0)?, is_connected });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads only [`DatabaseUse::id`], which needs no wait.
    ///
    /// # Errors
    /// When the database cannot be queried.
    pub async fn read_id(url: &PostgresUrl) -> Result<String, ControlError> {
        database_id(&Control::connect(url).await?).await
    }
}

impl SlotName {
    /// # Errors
    /// When the database cannot be queried.
    pub async fn read(config: &ConnectorConfig) -> Result<Self, ControlError> {
        let control = Control::connect(&config.postgres).await?;
        let is_here = has_slot(&control, config).await?;
        Ok(Self {
            is_here,
            is_elsewhere: !is_here && slot_state(&control, &config.slot).await?.is_some(),
            is_recorded: recorded_slot(control.client(), config).await?.as_ref() == Some(&config.slot),
        })
    }
}

impl OldRows {
    /// Returns `None` if the outbox has no such row, or does not record the times of its rows.
    pub(crate) async fn find(config: &ConnectorConfig, before_ms: i64) -> Result<Option<Self>, ControlError> {
        let control = Control::connect(&config.postgres).await?;
        let mut selections = Vec::new();
        for table in Catalog::of(control.client(), &config.tables, &config.publication).await?.tables {
            let chronology = Chronology::read(control.client(), table.name(), &config.router).await?;
            let Some(time) = chronology.insert_time() else { continue };
            let selection =
                format!("FROM {} WHERE {} < to_timestamp({before_ms} / 1000.0)", table.name().quoted(), time.quoted());
            if !ask(control.client(), &format!("{FULL_SCAN} SELECT 1 {selection} LIMIT 1")).await?.is_empty() {
                selections.push(selection);
            }
        }
        let id_column = identifier(&config.router.event_id);
        Ok((!selections.is_empty()).then_some(Self { control, before_ms, id_column, selections }))
    }

    /// Those of the ids that belong to such rows.
    pub(crate) async fn among(&self, ids: impl Iterator<Item = &str>) -> Result<HashSet<String>, ControlError> {
        let (list, id) = (Vec::from_iter(ids.map(literal)).join(", "), &self.id_column);
        let mut found = HashSet::new();
        if list.is_empty() {
            return Ok(found);
        }
        for selection in &self.selections {
            let query = format!("{FULL_SCAN} SELECT {id}::text {selection} AND {id} IN ({list})");
            let rows = ask(self.control.client(), &query).await?;
            found.extend(rows.iter().filter_map(|row| row.get(0)).map(str::to_owned));
        }
        Ok(found)
    }
}

/// Drops the connector's slot, unless that name belongs to another database.
///
/// # Errors
/// When the database cannot be queried, or the slot is in use.
pub async fn drop_own_slot(config: &ConnectorConfig) -> Result<(), ControlError> {
    let control = Control::connect(&config.postgres).await?;
    if has_slot(&control, config).await? {
        control.slots().await?.drop_slot(&config.slot).await?;
    }
    Ok(())
}

/// Gives the connector the original's notes of recurring and given-up events, which are stored under the slot's name.
/// It must precede the setup, which records the new name.
///
/// # Errors
/// When the database cannot be queried.
pub async fn adopt_notes(config: &ConnectorConfig) -> Result<(), ControlError> {
    let control = Control::connect(&config.postgres).await?;
    let original = recorded_slot(control.client(), config).await?.filter(|slot| *slot != config.slot);
    let Some((original, notes)) = original.zip(readable_notes(control.client(), config).await?) else { return Ok(()) };
    let statement = format!(
        "INSERT INTO {notes} (name, time_ms) SELECT $2::text || substr(name, length($1::text) + 1), time_ms FROM {notes}
         WHERE starts_with(name, $1) ON CONFLICT DO NOTHING"
    );
    for prefix in [given_up_prefix, recurring_prefix] {
        control.client().query(&statement, &[&prefix(&original), &prefix(&config.slot)]).await?;
    }
    Ok(())
}

/// Whether the database has one of these tables, or the table or the publication of one of these connectors.
///
/// # Errors
/// When the database cannot be queried.
pub async fn has_tables(
    url: &PostgresUrl,
    tables: &[&TableName],
    connectors: &[ConnectorConfig],
) -> Result<bool, ControlError> {
    let tables = tables.iter().copied().chain(connectors.iter().flat_map(|config| &config.tables));
    let tables = text_array(tables.map(TableName::to_string));
    let publications = text_array(connectors.iter().map(|config| &config.publication));
    let query = format!(
        "SELECT 1 FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
            WHERE nspname || '.' || relname = ANY ({tables}) OR relname = ANY ({tables})
         UNION SELECT 1 FROM pg_publication WHERE pubname = ANY ({publications})"
    );
    Ok(!ask(Control::connect(url).await?.client(), &query).await?.is_empty())
}

/// Whether an outbox has a row that was written after its primary key was created, or has had rows deleted. A restore loads
/// the rows first, and deletes none.
///
/// # Errors
/// When the database cannot be queried.
pub async fn has_written_rows(config: &ConnectorConfig) -> Result<bool, ControlError> {
    let control = Control::connect(&config.postgres).await?;
    for table in &config.tables {
        let table = if table.schema.is_empty() { identifier(&table.name) } else { table.quoted() };
        let name = literal(&table);
        let exists = format!("SELECT 1 WHERE to_regclass({name}) IS NOT NULL");
        let written = format!(
            "{FULL_SCAN} SELECT 1 WHERE pg_stat_get_tuples_deleted(to_regclass({name})) > 0 OR EXISTS (
                SELECT FROM {table} o JOIN pg_constraint c ON conrelid = o.tableoid AND contype = 'p'
                WHERE age(o.xmin) BETWEEN 0 AND age(c.xmin) - 1)"
        );
        if !ask(control.client(), &exists).await?.is_empty() && !ask(control.client(), &written).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The URL's first host and its port.
pub fn address(url: &PostgresUrl) -> String {
    format!("{}:{}", url.host(), url.port())
}

/// Whether two values of [`DatabaseUse::id`] name databases of one server.
pub fn are_on_one_server(one: &str, other: &str) -> bool {
    one.split('/').next() == other.split('/').next()
}

/// The server's system identifier and the database's OID. A dump changes this pair, and a failover does not.
pub(crate) async fn database_id(control: &Control) -> Result<String, ControlError> {
    Ok(format!("{}/{}", identity::identify(control).await?.system_id, identity::database(control).await?))
}

async fn has_slot(control: &Control, config: &ConnectorConfig) -> Result<bool, ControlError> {
    let query = "SELECT FROM pg_replication_slots WHERE slot_name = $1 AND database = current_database()";
    Ok(control.client().query_opt(query, &[&config.slot]).await?.is_some())
}

/// The slot that the publication's comment names.
async fn recorded_slot(client: &Client, config: &ConnectorConfig) -> Result<Option<String>, ControlError> {
    let query =
        "SELECT (SELECT substring(obj_description(oid, 'pg_publication'), '^pillion: slot ([a-z0-9_]+) made at ')
        FROM pg_publication WHERE pubname = $1)";
    Ok(client.query_one(query, &[&config.publication]).await?.try_get(0)?)
}
