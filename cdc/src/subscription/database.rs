//! A connection to a subscription's database, and the check of its tables.
//!
//! Every call is one round trip and one transaction, so it works through a pooler and a frozen process holds no lock.
//! Only a redelivery and a reset keep a transaction open between calls.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use super::config::SubscriptionConfig;
use super::error::SubscriptionError::{Fatal, Unavailable};
use super::error::{Result, SubscriptionError};
use super::schema::{
    self, ADDED_FUNCTIONS, COMMENT, FUNCTIONS, INSTALLED_REVISION, REVISION, SEQUENCE, TABLES, TRIGGER, TYPE_TABLES,
    UNDONE_TABLE,
};
use crate::admin::copy::database_id;
use crate::postgres::profile::{Profile, SUBSCRIPTION, SUBSCRIPTION_BULK};
use crate::postgres::quoting::literal;
use crate::postgres::server::IS_READ_ONLY;
use crate::postgres::{Control, ControlError, ask};
use crate::setup::own_schema::WITH_OWNERS_LOGIN;
use crate::setup::schemas::is_managed_schema;
use crate::setup::{Setup, apply_on};

/// Checks that the steps of [`setup_steps`](super::setup_steps) suit the database.
///
/// # Errors
/// If the database is unavailable, has another encoding than UTF-8, or has the tables of a newer version.
pub async fn check_setup(config: &SubscriptionConfig) -> Result<()> {
    Database::connect(config).await?.objects().await.map(drop)
}

pub(super) struct Database<'a> {
    control: Control,
    pub(super) config: &'a SubscriptionConfig,
}

/// A table or function that exists.
#[derive(Deserialize)]
struct Object {
    name: String,
    comment: Option<String>,
    is_granted: bool,
    lacks_key: bool,
    hides_rows: bool,
    is_owned: bool,
    is_table: bool,
    revision: Option<u32>,
}

impl<'a> Database<'a> {
    /// Migrates older SQL that the login owns, and checks the tables and functions. `auto.init` also creates missing objects.
    pub(super) async fn migrated(self) -> Result<Self> {
        let config = self.config;
        let objects = self.objects().await?;
        let is_older = is_older(&objects);
        let may_migrate = may_migrate(&objects);
        if may_migrate || !is_older && config.auto_init && self.missing(&objects).is_some() {
            self.refuse_dropped_table(&objects)?;
            let steps = schema::setup_steps(&config.table, &Setup::default());
            apply_on(&self.control, &steps).await.map_err(|error| {
                let message = error.to_string();
                if matches!(error.cause.into(), Fatal(_)) { Fatal(message) } else { Unavailable(message) }
            })?;
            if may_migrate {
                tracing::info!(table = %config.table, revision = REVISION, "pillion's SQL was migrated");
            }
        }
        self.checked().await
    }

    /// Connects, and checks the tables and functions.
    pub(super) async fn open(config: &'a SubscriptionConfig) -> Result<Self> {
        Self::connect(config).await?.checked().await
    }

    /// The failure of the start's checks, if there is one. A start that migrates the tables reports its own.
    pub(super) async fn diagnose(config: &'a SubscriptionConfig) -> Result<()> {
        let database = Self::connect(config).await?;
        if may_migrate(&database.objects().await?) {
            return Ok(());
        }
        database.checked().await.map(drop)
    }

    async fn checked(self) -> Result<Self> {
        let SubscriptionConfig { name, table, postgres, .. } = self.config;
        let objects = self.objects().await?;
        self.refuse_dropped_table(&objects)?;
        let command = match is_managed_schema(&table.schema) {
            true => format!("`pillion setup {name} --apply`"),
            false => format!("`pillion subscription init {name} --apply`"),
        };
        if is_older(&objects) {
            return Err(Fatal(format!(
                "{table} has the SQL of an earlier release. Start pillion, which migrates it if role {} owns it. \
                 Otherwise, run {command} {WITH_OWNERS_LOGIN}",
                postgres.user()
            )));
        }
        if let Some(missing) = self.missing(&objects) {
            return Err(Fatal(format!(
                "{}.{missing} does not exist in database {}. Run {command}, or add the SQL that it prints without --apply \
                 to your migrations",
                table.schema,
                postgres.database()
            )));
        }
        self.check_access(&objects).await?;
        let query = format!("SELECT to_json(name) FROM {}", self.name("_owner"));
        match self.value::<Option<String>>(&query).await? {
            Some(owner) if owner != *name => Err(Fatal(format!(
                "{table} belongs to the subscription {owner}. Set another subscription.{name}.table. If you have \
                 renamed the subscription, run `UPDATE {} SET name = {};`",
                self.name("_owner"),
                literal(name)
            ))),
            _ => Ok(self),
        }
    }

    /// The name of the first table or function that does not exist.
    fn missing(&self, objects: &[Object]) -> Option<String> {
        let suffixes = [&TABLES[..], &FUNCTIONS, &TYPE_TABLES, &ADDED_FUNCTIONS, &[UNDONE_TABLE]].concat();
        let mut expected = suffixes.into_iter().map(|suffix| format!("{}{suffix}", self.config.table.name));
        expected.find(|expected| objects.iter().all(|object| object.name != *expected))
    }

    /// Only a person may accept that the events in a dropped table are lost.
    fn refuse_dropped_table(&self, objects: &[Object]) -> Result<()> {
        let SubscriptionConfig { name, table, is_disposable, .. } = self.config;
        let exists = |suffix: &str| objects.iter().any(|object| object.name == format!("{}{suffix}", table.name));
        if exists("") || !exists("_offsets") || *is_disposable {
            return Ok(());
        }
        Err(Fatal(format!(
            "{table} does not exist any more. Restore it, or accept the loss of its waiting events with \
             `pillion subscription init {name} --apply`"
        )))
    }

    /// Fails unless pillion's role can use all of these objects.
    async fn check_access(&self, objects: &[Object]) -> Result<()> {
        let table = &self.config.table;
        // A restore creates the keys after it has loaded the rows.
        if let Some(Object { name, .. }) = objects.iter().find(|object| object.lacks_key) {
            let fix = "If the database is being restored, wait; otherwise add the key again";
            return Err(Unavailable(format!("{}.{name} has no primary key. {fix}", table.schema)));
        }
        if let Some(denied) = objects.iter().find(|object| !object.is_granted) {
            let role: String = self.value("SELECT to_json(current_user)").await?;
            let grants = schema::grants(table, &role, false);
            let (object, grants) = (format!("{}.{}", table.schema, denied.name), grants.join(" "));
            return Err(Fatal(format!("role {role} lacks a privilege on {object}. As its owner, run: {grants}")));
        }
        if let Some(Object { name, .. }) = objects.iter().find(|object| object.hides_rows) {
            let fix = "Disable it and revoke other roles' privileges instead, or give this role BYPASSRLS";
            return Err(Fatal(format!(
                "row-level security on {}.{name} applies to pillion's role. {fix}",
                table.schema
            )));
        }
        let trigger = "SELECT to_json(tgenabled <> 'D') FROM pg_trigger WHERE tgrelid = '{table}'::regclass AND tgname = '{trigger}'";
        if self.value::<Option<bool>>(&self.sql(trigger)).await? != Some(true) {
            return Err(Fatal(format!(
                "the trigger {TRIGGER} on {table} is missing or disabled, so no key would pass its first event. \
                 Run `pillion subscription init {} --apply`",
                self.config.name
            )));
        }
        Ok(())
    }

    /// Fails if the database has become read-only, as in a planned switch. The next connection may reach the new primary.
    pub(super) async fn require_writable(&self) -> Result<()> {
        match self.value(&format!("SELECT to_json(EXISTS ({IS_READ_ONLY}))")).await? {
            true => Err(read_only(self.config)),
            false => Ok(()),
        }
    }

    /// The identity of the database, which a dump does not keep.
    pub(super) async fn id(&self) -> Result<String> {
        bounded(&SUBSCRIPTION, database_id(&self.control)).await
    }

    /// A list of literals with the unqualified names that have these suffixes.
    fn names(&self, suffixes: &[&str]) -> String {
        Vec::from_iter(suffixes.iter().map(|suffix| literal(&format!("{}{suffix}", self.config.table.name)))).join(", ")
    }

    /// The SQL name of the table or function with this suffix.
    pub(super) fn name(&self, suffix: &str) -> String {
        schema::object(&self.config.table, suffix)
    }

    /// Replaces the placeholders of the SQL files in a text that has no users' data.
    pub(super) fn sql(&self, template: &str) -> String {
        schema::expand(template, &self.config.table)
    }

    /// Runs statements whose last row has one JSON value. No row counts as null.
    pub(super) async fn value<T: DeserializeOwned>(&self, statements: &str) -> Result<T> {
        self.value_with(&SUBSCRIPTION, statements).await
    }

    /// As [`value`](Self::value), for statements whose time depends on the number of events that a user has chosen.
    pub(super) async fn bulk_value<T: DeserializeOwned>(&self, statements: &str) -> Result<T> {
        self.value_with(&SUBSCRIPTION_BULK, statements).await
    }

    async fn value_with<T: DeserializeOwned>(&self, profile: &Profile, statements: &str) -> Result<T> {
        let rows = bounded(profile, ask(self.control.client(), &format!("{profile} {statements}"))).await?;
        let text = rows.last().and_then(|row| row.get(0)).filter(|text| !text.is_empty());
        serde_json::from_str(text.unwrap_or("null"))
            .map_err(|error| Fatal(format!("the tables of {} have been altered: {error}", self.config.table)))
    }

    /// The rows of a query.
    pub(super) async fn rows<T: DeserializeOwned>(&self, query: &str) -> Result<Vec<T>> {
        self.value(&format!("SELECT coalesce(json_agg(r), '[]') FROM ({query}) r")).await
    }

    pub(super) async fn call(&self, query: &str, parameters: &[(&(dyn ToSql + Sync), Type)]) -> Result<Row> {
        bounded(&SUBSCRIPTION, async { Ok(self.control.client().query_typed_one(query, parameters).await?) }).await
    }

    pub(super) async fn connect(config: &'a SubscriptionConfig) -> Result<Self> {
        let control = bounded(&SUBSCRIPTION, Control::connect(&config.postgres)).await?;
        let database = Self { control, config };
        let query = "SELECT json_build_array(current_setting('server_encoding'), current_setting('transaction_read_only')::bool)";
        let (encoding, is_read_only): (String, bool) = database.value(query).await?;
        match encoding.as_str() {
            _ if is_read_only => Err(read_only(config)),
            "UTF8" => Ok(database),
            other => Err(Fatal(format!(
                "database {} has the encoding {other}, which cannot store every event; use a database with UTF8",
                config.postgres.database()
            ))),
        }
    }

    /// Refuses another format, and a newer revision. A missing comment is accepted, because some schema dumps omit comments.
    async fn objects(&self) -> Result<Vec<Object>> {
        let table = &self.config.table;
        let query = format!(
            "SELECT name, comment, lacks_key, hides_rows, revision, is_table, pg_has_role(owner, 'USAGE') AS is_owned,
                is_granted AND has_schema_privilege(n.oid, 'USAGE') AS is_granted FROM (
                SELECT relname AS name, relowner AS owner, relnamespace AS namespace, obj_description(oid, 'pg_class') AS comment,
                    (SELECT bool_and(has_table_privilege(oid, p)) FROM unnest('{{select,insert,update,delete}}'::text[]) p)
                    AS is_granted, NOT EXISTS (SELECT FROM pg_index WHERE indrelid = oid AND indisprimary) AS lacks_key,
                    row_security_active(oid) AS hides_rows, NULL::int AS revision, true AS is_table
                FROM pg_class WHERE relname IN ({})
                UNION ALL
                SELECT proname, proowner, pronamespace, NULL, proname LIKE '%take' OR has_function_privilege(oid, 'EXECUTE'), false,
                    false, {INSTALLED_REVISION}, false
                FROM pg_proc WHERE proname IN ({})
                UNION ALL
                SELECT relname, relowner, relnamespace, NULL,
                    has_sequence_privilege(oid, 'UPDATE') AND has_sequence_privilege(oid, 'USAGE, SELECT'), false, false, NULL, false
                FROM pg_class WHERE relkind = 'S' AND relname IN ({})
                UNION ALL
                SELECT proname, proowner, pronamespace, NULL, has_function_privilege(oid, 'EXECUTE'), false, false, NULL, false
                FROM pg_proc WHERE proname IN ({})
            ) o JOIN pg_namespace n ON n.oid = namespace WHERE nspname = {}",
            self.names(&[&TABLES[..], &TYPE_TABLES, &[UNDONE_TABLE]].concat()),
            self.names(&FUNCTIONS),
            self.names(&[SEQUENCE]),
            self.names(&ADDED_FUNCTIONS),
            literal(&table.schema)
        );
        let objects: Vec<Object> = self.rows(&query).await?;
        let mut comments = objects.iter().filter_map(|object| object.comment.as_deref());
        match comments.find(|comment| comment.starts_with("pillion: ") && *comment != COMMENT) {
            Some(other) => Err(Fatal(format!(
                "{table} is marked as \"{other}\", but this version needs \"{COMMENT}\"; upgrade pillion, or use another table"
            ))),
            None if objects.iter().any(|object| object.revision > Some(REVISION)) => {
                Err(Fatal(format!("a newer version of pillion has installed the SQL of {table}; use that version")))
            }
            None => Ok(objects),
        }
    }
}

/// The list `$1, $2` and so on.
pub(super) fn placeholders(count: usize) -> String {
    Vec::from_iter((1..=count).map(|number| format!("${number}"))).join(", ")
}

fn is_older(objects: &[Object]) -> bool {
    objects.iter().filter_map(|object| object.revision).any(|revision| revision < REVISION)
}

/// Whether the SQL is older, and the login owns it. A table without pillion's comment may be someone else's, which the
/// migration reports.
fn may_migrate(objects: &[Object]) -> bool {
    let may_be_foreign = |object: &Object| object.is_table && object.comment.as_deref() != Some(COMMENT);
    is_older(objects) && objects.iter().all(|object| object.is_owned || may_be_foreign(object))
}

fn read_only(config: &SubscriptionConfig) -> SubscriptionError {
    Unavailable(format!("{} is read-only; connect to the primary", config.postgres))
}

async fn bounded<T>(profile: &Profile, request: impl Future<Output = Result<T, ControlError>>) -> Result<T> {
    match tokio::time::timeout(profile.deadline, request).await {
        Ok(response) => Ok(response?),
        Err(_) => Err(Unavailable(format!("PostgreSQL has not responded for {} s", profile.deadline.as_secs()))),
    }
}
