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
    self, COMMENT, FUNCTIONS, INSTALLED_REVISION, REVISION, SEQUENCE, TABLES, TYPE_FUNCTIONS, TYPE_SEQUENCE,
    TYPE_TABLES, TYPES_REVISION, UNDONE_REVISION, UNDONE_TABLE,
};
use crate::postgres::profile::{Profile, SUBSCRIPTION, SUBSCRIPTION_BULK};
use crate::postgres::quoting::{identifier, literal, shell_word};
use crate::postgres::server::IS_READ_ONLY;
use crate::postgres::{Control, ControlError, ask};
use crate::setup::service::is_managed_schema;

/// Runs the statements of [`init_sql`](super::init_sql) in one transaction.
///
/// # Errors
/// If the database is unavailable, has tables of another format, or rejects a statement.
pub async fn apply(config: &SubscriptionConfig, sql: &str) -> Result<()> {
    let database = Database::connect(config).await?;
    database.objects().await?;
    database.create(sql).await
}

pub(super) struct Database<'a> {
    control: Control,
    pub(super) config: &'a SubscriptionConfig,
    /// Whether the objects for event types were installed when [`open`](Self::open) began.
    pub(super) has_types: bool,
    /// The same for the table of undone events.
    pub(super) has_undone: bool,
}

/// A table or function that exists.
#[derive(Deserialize)]
struct Object {
    name: String,
    comment: Option<String>,
    is_granted: bool,
    lacks_key: bool,
    hides_rows: bool,
    revision: Option<u32>,
}

impl<'a> Database<'a> {
    /// Connects, and checks the tables and functions. `may_create` creates the missing ones, and updates old ones.
    pub(super) async fn open(config: &'a SubscriptionConfig, may_create: bool) -> Result<Self> {
        let mut database = Self::connect(config).await?;
        let SubscriptionConfig { name, table, .. } = config;
        let objects = database.objects().await?;
        database.has_types = objects.iter().any(|object| object.revision >= Some(TYPES_REVISION));
        let for_types = TYPE_TABLES.iter().chain(&TYPE_FUNCTIONS).filter(|_| database.has_types);
        database.has_undone = objects.iter().any(|object| object.revision >= Some(UNDONE_REVISION));
        let for_undone = [UNDONE_TABLE].iter().filter(|_| database.has_undone);
        let mut expected = TABLES
            .iter()
            .chain(&FUNCTIONS)
            .chain(for_types)
            .chain(for_undone)
            .map(|suffix| format!("{}{suffix}", table.name));
        match expected.find(|expected| objects.iter().all(|object| object.name != *expected)) {
            Some(missing)
                if missing == table.name
                    && !config.is_disposable
                    && objects.iter().any(|it| it.name == format!("{missing}_offsets")) =>
            {
                return Err(Fatal(format!(
                    "{table} does not exist any more. Restore it, or accept the loss of its waiting events with \
                     `pillion subscription init {name} --apply`"
                )));
            }
            Some(_) if may_create => database.create(&schema::init_sql(table, None, None)).await?,
            Some(missing) if is_managed_schema(&table.schema) => {
                return Err(Fatal(format!(
                    "{}.{missing} does not exist in database {}. Run `pillion setup {name} --role {} --apply` \
                     with an administrator's database URL",
                    table.schema,
                    config.postgres.database(),
                    shell_word(config.postgres.user()).unwrap_or_else(|| "ROLE".to_owned())
                )));
            }
            Some(missing) => {
                return Err(Fatal(format!(
                    "{}.{missing} does not exist in database {}. Run `pillion subscription init {name} --apply`, or \
                     add the SQL that it prints without --apply to your migrations",
                    table.schema,
                    config.postgres.database()
                )));
            }
            None if may_create && database.is_outdated().await? => {
                // The old functions keep working, and are reported as a problem.
                if let Err(error) = database.create(&schema::init_sql(table, None, None)).await {
                    tracing::warn!(%error, "the subscription's functions were not updated");
                }
            }
            None => {}
        }
        database.check_access(&objects).await?;
        let query = format!("SELECT to_json(name) FROM {}", database.name("_owner"));
        match database.value::<Option<String>>(&query).await? {
            Some(owner) if owner != *name => Err(Fatal(format!(
                "{table} belongs to the subscription {owner}. Set another subscription.{name}.table. If you have \
                 renamed the subscription, run `UPDATE {} SET name = {};`",
                database.name("_owner"),
                literal(name)
            ))),
            _ => Ok(database),
        }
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
            let mut grants = schema::grants(table, &role, false);
            grants.extend(schema::type_grants(table, &role).into_iter().filter(|_| self.has_types));
            grants.extend(self.has_undone.then(|| schema::undone_grant(table, &role)));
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
        Ok(())
    }

    /// Fails if the database has become read-only, as in a planned switch. The next connection may reach the new primary.
    pub(super) async fn require_writable(&self) -> Result<()> {
        match self.value(&format!("SELECT to_json(EXISTS ({IS_READ_ONLY}))")).await? {
            true => Err(read_only(self.config)),
            false => Ok(()),
        }
    }

    /// Fails unless the objects for event types are installed.
    pub(super) fn require_types(&self) -> Result<()> {
        self.require_setup(self.has_types)
    }

    /// Fails unless the table of undone events is installed.
    pub(super) fn require_undone(&self) -> Result<()> {
        self.require_setup(self.has_undone)
    }

    fn require_setup(&self, is_installed: bool) -> Result<()> {
        if is_installed {
            return Ok(());
        }
        let SubscriptionConfig { name, table, .. } = self.config;
        let command = match table.schema.as_str() {
            schema if is_managed_schema(schema) => format!("`pillion setup {name} --apply`"),
            _ => format!("`pillion subscription init {name} --apply`"),
        };
        Err(Fatal(format!(
            "an earlier release has installed the functions of {table}. Run {command} with an administrator's \
             database URL first"
        )))
    }

    /// Whether a function has an older revision than this version installs.
    pub(super) async fn is_outdated(&self) -> Result<bool> {
        let query = format!(
            "SELECT to_json(count(*) > 0) FROM pg_proc
             WHERE proname IN ({}) AND pronamespace = to_regnamespace({}) AND {INSTALLED_REVISION} < {REVISION}",
            self.names(&FUNCTIONS),
            literal(&identifier(&self.config.table.schema))
        );
        self.value(&query).await
    }

    /// A list of literals with the unqualified names that have these suffixes.
    fn names(&self, suffixes: &[&str]) -> String {
        Vec::from_iter(suffixes.iter().map(|suffix| literal(&format!("{}{suffix}", self.config.table.name)))).join(", ")
    }

    /// The SQL name of the table or function with this suffix.
    pub(super) fn name(&self, suffix: &str) -> String {
        schema::object(&self.config.table, suffix)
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
        let database = Self { control, config, has_types: false, has_undone: false };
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

    async fn create(&self, sql: &str) -> Result<()> {
        // A connector may be creating the same schema.
        let statements = format!("SELECT pg_advisory_xact_lock({}); {sql}", crate::setup::LOCK);
        self.value(&statements).await.map_err(|error| match error {
            Fatal(reason) => Fatal(format!(
                "cannot create or update {}: {reason}. Use a role that owns it or may create tables there, and a name that \
                 no other table has. To set up only a new service, name it in the command",
                self.config.table
            )),
            other => other,
        })
    }

    /// Refuses another format. A missing comment is accepted, because some schema dumps omit comments.
    async fn objects(&self) -> Result<Vec<Object>> {
        let table = &self.config.table;
        let query = format!(
            "SELECT name, comment, lacks_key, hides_rows, revision,
                is_granted AND has_schema_privilege(n.oid, 'USAGE') AS is_granted FROM (
                SELECT relname AS name, relnamespace AS namespace, obj_description(oid, 'pg_class') AS comment,
                    (SELECT bool_and(has_table_privilege(oid, p)) FROM unnest('{{select,insert,update,delete}}'::text[]) p)
                    AS is_granted, NOT EXISTS (SELECT FROM pg_index WHERE indrelid = oid AND indisprimary) AS lacks_key,
                    row_security_active(oid) AS hides_rows, NULL::int AS revision
                FROM pg_class WHERE relname IN ({})
                UNION ALL
                SELECT proname, pronamespace, NULL, proname LIKE '%take' OR has_function_privilege(oid, 'EXECUTE'), false,
                    false, {INSTALLED_REVISION}
                FROM pg_proc WHERE proname IN ({})
                UNION ALL
                SELECT relname, relnamespace, NULL,
                    has_sequence_privilege(oid, 'UPDATE') AND has_sequence_privilege(oid, 'USAGE, SELECT'), false, false, NULL
                FROM pg_class WHERE relkind = 'S' AND relname IN ({})
                UNION ALL
                SELECT proname, pronamespace, NULL, has_function_privilege(oid, 'EXECUTE'), false, false, NULL
                FROM pg_proc WHERE proname IN ({})
            ) o JOIN pg_namespace n ON n.oid = namespace WHERE nspname = {}",
            self.names(&[&TABLES[..], &TYPE_TABLES, &[UNDONE_TABLE]].concat()),
            self.names(&FUNCTIONS),
            self.names(&[SEQUENCE, TYPE_SEQUENCE]),
            self.names(&TYPE_FUNCTIONS),
            literal(&table.schema)
        );
        let objects: Vec<Object> = self.rows(&query).await?;
        let mut comments = objects.iter().filter_map(|object| object.comment.as_deref());
        match comments.find(|comment| comment.starts_with("pillion: ") && *comment != COMMENT) {
            Some(other) => Err(Fatal(format!(
                "{table} is marked as \"{other}\", but this version needs \"{COMMENT}\"; upgrade pillion, or use another table"
            ))),
            None => Ok(objects),
        }
    }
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
