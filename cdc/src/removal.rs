//! Finds and drops what pillion has created in a database for a connector or a subscription that is no longer configured.
//!
//! Nothing is dropped with CASCADE, so a view or a foreign key of the service stops the removal.

use std::collections::BTreeSet;
use std::fmt;

use pillion_trace_context::causes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use thiserror::Error;

use crate::backup::is_copy_of;
use crate::catalog::Selector;
use crate::config::ConnectorConfig;
use crate::inventory::{Inventory, Table};
use crate::postgres::profile::{ALTER_TABLE, SLOT_PEEK};
use crate::postgres::quoting::{do_block, identifier, literal};
use crate::postgres::{Control, ControlError, PostgresUrl, TableName, ask};
use crate::preflight::creation_note;
use crate::progress::SourceName;
use crate::setup::notes::{
    DatabaseNote, can_use_notes, given_up_prefix, notes_beside, notes_table, recurring_prefix, shared_notes_table,
};
use crate::setup::original_xmin::COLUMN as XMIN_COLUMN;
use crate::setup::schemas::is_managed_schema;
use crate::setup::{LOCK, original_xmin, sending};
use crate::source::polling::identity::{identify, streamed_system_id};
use crate::subscription::{TABLE_COMMENT, TRIGGER, function_names, table_names};

/// A running subscription updates its tables more often than this.
const RUNNING_SECONDS: i64 = 60;
const PEEKED_CHANGES_MAX: u32 = 100_000;
/// The columns of the outbox that the setup creates. A table with other columns belongs to the service.
const OUTBOX_COLUMNS: &str = "{id,aggregatetype,aggregateid,type,payload,tracingspancontext,created_at,seq}";

/// The reason why objects cannot be removed, with its fix.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct RemovalError(String);

impl From<ControlError> for RemovalError {
    fn from(error: ControlError) -> Self {
        Self(causes::text(&error))
    }
}

type Result<T> = std::result::Result<T, RemovalError>;

/// An object in the database or in the cluster, with its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    /// A table, which statements of the service may still use.
    Table(TableName),
    /// An SQL function.
    Function(String),
    /// A replication slot.
    Slot(String),
    /// A publication.
    Publication(String),
    /// A consumer group.
    Group(String),
    /// A topic.
    Topic(String),
}

impl fmt::Display for Object {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table(name) => write!(formatter, "table {name}"),
            Self::Function(name) => write!(formatter, "function {}", name.replace('"', "")),
            Self::Slot(name) => write!(formatter, "replication slot {name}"),
            Self::Publication(name) => write!(formatter, "publication {name}"),
            Self::Group(name) => write!(formatter, "group {name}"),
            Self::Topic(name) => write!(formatter, "topic {name}"),
        }
    }
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The objects to drop from one database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The objects that are dropped.
    pub objects: Vec<Object>,
    /// The data that is lost with them.
    pub losses: Vec<String>,
    /// The related objects that stay, each with the reason.
    pub kept: Vec<String>,
    #[serde(skip)]
    statements: Vec<String>,
    #[serde(skip)]
    slots: Vec<String>,
    /// Pillion's own schemas that lose a table. Each is dropped if it is empty afterwards.
    #[serde(skip)]
    schemas: BTreeSet<String>,
}

/// A removal from one database. Nothing is changed before [`Removal::apply`].
pub struct Removal {
    control: Control,
    /// The objects that have been added so far.
    pub plan: Plan,
}

#[derive(Deserialize)]
struct Publication {
    name: String,
    is_owned: bool,
    publishes_deletes: bool,
    tables: Vec<PublishedTable>,
}

#[derive(Deserialize)]
struct PublishedTable {
    schema: String,
    name: String,
    has_standard_columns: bool,
    /// Whether another publication lists it too.
    is_shared: bool,
}

impl Removal {
    /// Connects to the database; `None` if it has been dropped.
    ///
    /// # Errors
    /// When the server cannot be reached.
    pub async fn connect(url: &PostgresUrl) -> Result<Option<Self>> {
        match Control::connect(url).await {
            Err(error) if error.is_missing_database() => Ok(None),
            control => Ok(Some(Self { control: control?, plan: Plan::default() })),
        }
    }

    /// The name under which a connector with this slot has written its progress and its dead letters. It is `None`
    /// if another database of the server has the slot, because the name is then that connector's.
    ///
    /// # Errors
    /// When the database cannot be queried.
    pub async fn source(&self, slot: &str) -> Result<Option<SourceName>> {
        let is_elsewhere = format!(
            "SELECT to_json(count(*) > 0) FROM pg_replication_slots WHERE slot_name = {} AND database <> current_database()",
            literal(slot)
        );
        if self.value(&is_elsewhere).await? {
            return Ok(None);
        }
        let system_id = match self.plan.slots.is_empty() {
            true => identify(&self.control).await?.system_id,
            false => streamed_system_id(&self.control, slot).await?,
        };
        Ok(Some(SourceName { system_id, slot: slot.to_owned() }))
    }

    /// Adds the tables and functions of a subscription.
    ///
    /// # Errors
    /// When the subscription still runs, or the role may not drop its tables.
    pub async fn add_subscription(&mut self, table: &Table) -> Result<()> {
        let events = table.qualified();
        self.plan.statements.push(format!("DROP TRIGGER IF EXISTS {TRIGGER} ON {};", events.quoted()));
        for function in function_names(&events) {
            self.plan.statements.push(format!("DROP FUNCTION IF EXISTS {function};"));
            self.plan.objects.push(Object::Function(function));
        }
        for name in table_names(&events) {
            let comment =
                format!("SELECT to_json(obj_description(to_regclass({}), 'pg_class'))", literal(&name.quoted()));
            if self.value::<Option<String>>(&comment).await?.as_deref() == Some(TABLE_COMMENT) {
                self.add_table(&name).await?;
            }
        }
        if table.idle_seconds.is_some_and(|seconds| seconds < RUNNING_SECONDS) {
            return Err(RemovalError(format!(
                "a subscription has used {events} within the last minute. Restart pillion without its section, or wait a \
                 minute if you have done that"
            )));
        }
        if table.subscription.is_some() {
            self.plan
                .losses
                .push("the record of delivered events; a new subscription would receive them again".to_owned());
        }
        // Only a subscription that has never been migrated has this table.
        let aside = TableName { name: format!("{}_aside", events.name), ..events.clone() };
        if self.value(&format!("SELECT to_json(to_regclass({}) IS NOT NULL)", literal(&aside.quoted()))).await? {
            self.add_rows(&aside, "received events that are set aside for lack of a handler").await?;
        }
        self.add_rows(&events, "received events that no handler has taken").await
    }

    /// Adds a connector's slot with its copies, its publication, and the tables that the setup has created for it.
    /// `others` are the configured connectors of this database, whose objects stay.
    ///
    /// # Errors
    /// When the slot is in use, or the role may not drop one of the objects.
    pub async fn add_connector(&mut self, slot: &str, found: &Inventory, others: &[&ConnectorConfig]) -> Result<()> {
        for it in found.slots.iter().filter(|it| it.name == slot || is_copy_of(slot, &it.name)) {
            if it.is_active {
                return Err(RemovalError(format!(
                    "slot {} is in use. Restart pillion without its connector first",
                    it.name
                )));
            }
            self.plan.objects.push(Object::Slot(it.name.clone()));
            self.plan.slots.push(it.name.clone());
        }
        let publication = self.publication_of(slot).await?;
        if !self.plan.slots.is_empty() {
            let may_replicate = "SELECT to_json(bool_or(rolname = current_user AND (rolsuper OR rolreplication)
                OR rolname ~ '_(replication|superuser)$' AND pg_has_role(oid, 'MEMBER'))) FROM pg_roles";
            let may_replicate = self.control.slots().await?.value(may_replicate).await?;
            if may_replicate.as_deref() != Some("true") {
                return Err(RemovalError(format!(
                    "role {} may not drop replication slots, so nothing was changed. Set \
                     PILLION_POSTGRES_REPLICATION_URL to the replication login of this server",
                    self.control.url().for_replication().user()
                )));
            }
        }
        if !self.plan.slots.is_empty() || publication.is_some() {
            self.add_unpublished(slot, publication.as_ref()).await;
            let is_last = others.iter().all(|other| other.capture.is_enabled())
                && found.slots.iter().all(|it| self.plan.slots.contains(&it.name));
            let schemas = publication.iter().flat_map(|it| &it.tables).map(|table| table.schema.as_str());
            let own = notes_beside(schemas);
            if own != shared_notes_table() {
                self.add_notes(&own, slot, others.iter().all(|other| notes_table(other) != own)).await?;
            }
            self.add_notes(&shared_notes_table(), slot, is_last).await?;
        }
        let Some(Publication { name, is_owned, publishes_deletes, tables }) = publication else { return Ok(()) };
        // An active slot of another process does not reveal its publication.
        let is_foreign = |slot: &str| others.iter().all(|other| other.slot != slot);
        let has_neighbour = found.slots.iter().any(|it| it.is_active && is_foreign(&it.name));
        if has_neighbour || !name.starts_with("pillion") || others.iter().any(|other| other.publication == name) {
            self.plan.kept.push(format!("publication {name} and its tables, which another connector may use"));
            return Ok(());
        }
        self.require(is_owned, &format!("publication {name}"))?;
        self.plan.objects.push(Object::Publication(name.clone()));
        self.plan.statements.push(format!("DROP PUBLICATION {};", identifier(&name)));
        if !publishes_deletes {
            for table in tables {
                self.add_outbox(table, found, others).await?;
            }
        }
        Ok(())
    }

    /// Drops the tables in one transaction, and then the slots. An interrupted removal can be repeated.
    ///
    /// # Errors
    /// When a table is locked, or another object depends on it.
    pub async fn apply(&self) -> Result<()> {
        if !self.plan.statements.is_empty() {
            let empty_schemas = String::from_iter(self.plan.schemas.iter().map(|schema| {
                do_block(&format!(
                    "BEGIN DROP SCHEMA IF EXISTS {schema};
                     EXCEPTION WHEN dependent_objects_still_exist OR insufficient_privilege THEN NULL; END"
                ))
            }));
            let drops = self.plan.statements.join("\n");
            let sql = format!("SELECT pg_advisory_xact_lock({LOCK}); {ALTER_TABLE} {drops} {empty_schemas}");
            ask(self.control.client(), &sql).await.map_err(|error| match error.rejection() {
                // The server's own hint recommends CASCADE.
                Some(refusal) => RemovalError(format!(
                    "{}{}. Nothing was changed. Stop or remove whatever uses the tables, and run this command again",
                    refusal.message(),
                    refusal.detail().map(|detail| format!(": {detail}")).unwrap_or_default()
                )),
                None => error.into(),
            })?;
        }
        for slot in &self.plan.slots {
            self.control.slots().await?.drop_slot(slot).await?;
        }
        Ok(())
    }

    /// The publication that records the slot's creation, or else the one with the default name.
    async fn publication_of(&self, slot: &str) -> Result<Option<Publication>> {
        let query = format!(
            "SELECT json_build_object('name', pubname, 'is_owned', pg_has_role(pubowner, 'USAGE'), 'publishes_deletes', pubdelete,
                'tables', ARRAY(SELECT json_build_object('schema', nspname, 'name', relname,
                    'has_standard_columns', relkind = 'r' AND '{OUTBOX_COLUMNS}' = ARRAY(
                        SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
                          AND attname <> '{XMIN_COLUMN}' ORDER BY attnum),
                    'is_shared', EXISTS (SELECT FROM pg_publication_rel WHERE prrelid = c.oid AND prpubid <> p.oid))
                FROM pg_publication_rel JOIN pg_class c ON c.oid = prrelid JOIN pg_namespace n ON n.oid = relnamespace
                WHERE prpubid = p.oid AND NOT puballtables ORDER BY c.oid LIMIT 1000))
             FROM pg_publication p, starts_with(obj_description(p.oid, 'pg_publication'), {}) is_noted
             WHERE is_noted OR {} = regexp_replace(pubname, '^pillion_(outbox|tables(?=_))', 'pillion')
             ORDER BY is_noted DESC NULLS LAST LIMIT 1",
            literal(&creation_note(slot)),
            literal(slot)
        );
        self.value(&query).await
    }

    async fn add_unpublished(&mut self, slot: &str, publication: Option<&Publication>) {
        let mut count: Option<u64> = None;
        if let Some(Publication { name, .. }) = publication {
            // A logical message is an event too, unless its prefix, which follows ten bytes, is one of pillion's own.
            let query = format!(
                "{SLOT_PEEK} SELECT CASE WHEN count(*) < {PEEKED_CHANGES_MAX}
                    THEN count(*) FILTER (WHERE chr(get_byte(data, 0)) IN ('I', 'U', 'D', 'T')
                        OR chr(get_byte(data, 0)) = 'M' AND substring(data FROM 11 FOR 7) <> 'pillion') END
                 FROM pg_logical_slot_peek_binary_changes({}, NULL, {PEEKED_CHANGES_MAX}, 'proto_version', '1', 'publication_names', {}, 'messages', 'true')",
                literal(slot),
                literal(&identifier(name))
            );
            // A slot that is missing or invalidated cannot be read.
            let peek = async { self.control.slots().await?.value(&query).await };
            count = peek.await.ok().flatten().and_then(|text| text.parse().ok());
        }
        if count != Some(0) {
            let count = count.map_or("an unknown number".to_owned(), |count| count.to_string());
            self.plan.losses.push(format!("events that were not published: {count}"));
        }
    }

    /// Adds the connector's notes, or their table if no other connector uses it.
    async fn add_notes(&mut self, notes: &TableName, slot: &str, is_last: bool) -> Result<()> {
        if !can_use_notes(self.control.client(), notes, &["SELECT", "DELETE"]).await? {
            return Ok(());
        }
        if is_last {
            return self.add_table(notes).await;
        }
        let names = [DatabaseNote::Claim, DatabaseNote::EventsWithoutRows].map(|note| literal(&note.name(slot)));
        self.plan.statements.push(format!(
            "DELETE FROM {notes} WHERE name IN ({}) OR starts_with(name, {}) OR starts_with(name, {});",
            names.join(", "),
            literal(&given_up_prefix(slot)),
            literal(&recurring_prefix(slot))
        ));
        Ok(())
    }

    async fn add_outbox(
        &mut self,
        table: PublishedTable,
        found: &Inventory,
        others: &[&ConnectorConfig],
    ) -> Result<()> {
        let outbox = TableName { schema: table.schema, name: table.name };
        let reads_it =
            |other: &&ConnectorConfig| !other.capture.is_enabled() && Selector::new(&other.tables).matches(&outbox);
        if table.is_shared || others.iter().any(reads_it) {
            self.plan.kept.push(format!("table {outbox}, which another connector uses"));
            return Ok(());
        }
        for timers in found.tables.iter().filter(|it| it.outbox == Some(outbox.to_string())) {
            if !others.iter().any(|other| timers.is_released_by(other, &found.tables)) {
                self.add_table(&timers.qualified()).await?;
                self.add_rows(&timers.qualified(), "scheduled events that were not sent").await?;
            }
        }
        if is_managed_schema(&outbox.schema) && outbox.name == "outbox" && table.has_standard_columns {
            for function in sending::signatures(&outbox) {
                self.plan.statements.push(format!("DROP FUNCTION IF EXISTS {function};"));
                self.plan.objects.push(Object::Function(function));
            }
            self.add_table(&outbox).await?;
            // Another outbox of the schema may still use the function.
            self.plan.statements.extend(original_xmin::function(&outbox).map(|function| {
                do_block(&format!(
                    "BEGIN DROP FUNCTION IF EXISTS {function}; EXCEPTION WHEN dependent_objects_still_exist THEN NULL; END"
                ))
            }));
            self.add_rows(&outbox, "outbox rows, from which events could be published again").await?;
        } else {
            self.plan.kept.push(format!("table {outbox}, which belongs to the service"));
        }
        Ok(())
    }

    async fn add_table(&mut self, table: &TableName) -> Result<()> {
        let is_owned = format!(
            "SELECT to_json(pg_has_role(relowner, 'USAGE')) FROM pg_class WHERE oid = {}::regclass",
            literal(&table.quoted())
        );
        self.require(self.value(&is_owned).await?, &format!("table {table}"))?;
        self.plan.objects.push(Object::Table(table.clone()));
        self.plan.statements.push(format!("DROP TABLE {};", table.quoted()));
        self.plan.schemas.extend(is_managed_schema(&table.schema).then(|| table.schema.clone()));
        Ok(())
    }

    async fn add_rows(&mut self, table: &TableName, description: &str) -> Result<()> {
        let count: u64 = self.value(&format!("SELECT count(*) FROM {}", table.quoted())).await?;
        self.plan.losses.extend((count > 0).then(|| format!("{description}: {count}")));
        Ok(())
    }

    fn require(&self, is_allowed: bool, object: &str) -> Result<()> {
        if is_allowed {
            return Ok(());
        }
        Err(RemovalError(format!(
            "role {} may not drop {object}, so nothing was changed. Use the database URL of its owner or an administrator: \
             put it into the service's variable, or pass it with --postgres",
            self.control.url().user()
        )))
    }

    /// The JSON value of a query's first row. No row counts as null.
    async fn value<T: DeserializeOwned>(&self, query: &str) -> Result<T> {
        let rows = ask(self.control.client(), &format!("{SLOT_PEEK} {query}")).await?;
        serde_json::from_str(rows.first().and_then(|row| row.get(0)).unwrap_or("null"))
            .map_err(|error| RemovalError(format!("the database returned an unexpected result: {error}")))
    }
}
