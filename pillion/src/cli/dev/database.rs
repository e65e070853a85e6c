//! The statements that `pillion dev` runs in one of its databases.

use anyhow::Result;
use pillion_cdc::setup::schemas::is_managed_schema;
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_cdc::{ConnectorConfig, TableName};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};
use tokio_util::sync::CancellationToken;

/// PostgreSQL's `FirstNormalObjectId`. The databases that `initdb` creates have lower OIDs.
const FIRST_USER_OID: u32 = 16384;
const ATTACH: &str = "SELECT information_schema.pillion_dev_attach(relid) FROM pg_stat_user_tables";

pub(super) struct Database {
    url: String,
    /// Whether pillion's tables have their own schema. The database then has no triggers and no wrappers.
    pub(super) has_managed_schema: bool,
    client: Client,
    closed: CancellationToken,
    /// The OID of the database that has the triggers.
    oid: u32,
    was_replaced: bool,
    watched: Vec<(String, Option<String>)>,
    /// `pillion_dev_claimed` and `pillion_dev_offsets` as JSON, for the database's successor.
    copies: [String; 2],
}

/// The state of one of the tables that `pillion dev` provides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TableState {
    /// It has pillion's comment, which an outbox never has.
    Marked,
    Unmarked,
    /// It was removed together with its schema or with other tables.
    Missing,
    /// The developer has dropped only this table.
    Dropped,
    /// It is missing, and the developer is expected to create it or its schema.
    Awaited,
}

impl Database {
    /// Creates the database if it is missing, and installs the triggers. `server` is a URL without a database.
    pub(super) async fn open(server: &str, name: &str, has_managed_schema: bool) -> Result<Self> {
        let url = format!("{server}{name}");
        let (client, closed) = match connect(&url).await {
            Err(error) if error.code() == Some(&SqlState::INVALID_CATALOG_NAME) => {
                let create = format!("CREATE DATABASE {}", quoted(name));
                connect(&format!("{server}template1")).await?.0.batch_execute(&create).await?;
                connect(&url).await?
            }
            connected => connected?,
        };
        // The triggers of an earlier configuration stay in use.
        let triggers = "SELECT FROM pg_event_trigger WHERE evtname = 'pillion_dev_created'";
        let has_managed_schema = has_managed_schema && client.query(triggers, &[]).await?.is_empty();
        let copies = ["[]", "[]"].map(str::to_owned);
        let mut database =
            Self { url, has_managed_schema, client, closed, oid: 0, was_replaced: false, watched: Vec::new(), copies };
        database.install_triggers().await?;
        database.oid = database.current_oid().await?;
        Ok(database)
    }

    /// Completes when the connection has ended. The database cannot be dropped before that.
    pub(super) async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Reset scripts often end all other sessions. Returns whether they have replaced the database, which then gets the
    /// triggers and their state again.
    pub(super) async fn reconnect(&mut self) -> Result<bool> {
        if self.closed.is_cancelled() {
            (self.client, self.closed) = connect(&self.url).await?;
        }
        let oid = self.current_oid().await?;
        let is_replaced = oid != self.oid;
        if is_replaced {
            self.install_triggers().await?;
            self.attach().await?;
        }
        let tables: &[&str] = if self.has_managed_schema { &[] } else { &["claimed", "offsets"] };
        for (table, copy) in tables.iter().zip(&mut self.copies) {
            let table = format!("information_schema.pillion_dev_{table}");
            if is_replaced {
                let rows = format!("SELECT * FROM json_populate_recordset(NULL::{table}, $1::text::json)");
                self.client.execute(&format!("INSERT INTO {table} {rows} ON CONFLICT DO NOTHING"), &[copy]).await?;
            }
            let query = format!("SELECT coalesce(json_agg(t), '[]')::text FROM {table} t");
            *copy = self.client.query_one(&query, &[]).await?.try_get(0)?;
        }
        self.oid = oid;
        self.was_replaced |= is_replaced;
        Ok(is_replaced)
    }

    /// Whether it may have replaced an earlier database, which only that of `initdb` cannot have.
    pub(super) fn is_recreated(&self) -> bool {
        self.was_replaced || self.oid >= FIRST_USER_OID
    }

    async fn current_oid(&self) -> Result<u32> {
        let query = "SELECT oid FROM pg_database WHERE datname = current_database()";
        Ok(self.client.query_one(query, &[]).await?.try_get(0)?)
    }

    async fn install_triggers(&self) -> Result<()> {
        if self.has_managed_schema {
            return Ok(());
        }
        Ok(self.client.batch_execute(concat!(include_str!("triggers.sql"), include_str!("migrations.sql"))).await?)
    }

    /// Applies the triggers to outboxes, which have a publication, and to the tables of subscriptions and schedules.
    pub(super) async fn watch(&mut self, watched: &[(&TableName, Option<&str>)]) -> Result<()> {
        self.watched.extend(watched.iter().map(|(table, name)| (table.to_string(), name.map(str::to_owned))));
        self.attach().await
    }

    async fn attach(&self) -> Result<()> {
        if self.has_managed_schema {
            return Ok(());
        }
        for (table, publication) in &self.watched {
            let insert = "INSERT INTO information_schema.pillion_dev_watched VALUES ($1, $2)";
            self.client.execute(insert, &[table, publication]).await?;
        }
        if self.watched.iter().any(|(table, _)| table.starts_with("public.")) {
            self.client.batch_execute(include_str!("wrappers.sql")).await?;
        }
        Ok(self.client.batch_execute(ATTACH).await?)
    }

    /// A slot stays with a database that was renamed, where the connector cannot use it.
    pub(super) async fn drop_slot_if_elsewhere(&self, slot: &str) -> Result<()> {
        let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
            WHERE slot_name = $1 AND database <> current_database()";
        self.client.execute(drop, &[&slot]).await?;
        Ok(())
    }

    /// Creates a slot that is missing. Its stream begins with the rows that the publication's outboxes have.
    pub(super) async fn create_slot(&self, config: &ConnectorConfig) -> Result<()> {
        let ConnectorConfig { slot, publication, tables, .. } = config;
        if self.slots().await?.contains(slot) {
            return Ok(());
        }
        // It must be committed before the slot exists. Without triggers, it must cover an outbox that is created later.
        let scope = if self.has_managed_schema { "FOR ALL TABLES" } else { "" };
        if self.client.query("SELECT FROM pg_publication WHERE pubname = $1", &[publication]).await?.is_empty() {
            let options = "publish = insert, publish_via_partition_root";
            self.client
                .batch_execute(&format!("CREATE PUBLICATION {} {scope} WITH ({options})", quoted(publication)))
                .await?;
        }
        let (find, parameter) = if self.has_managed_schema {
            let find = "relid FROM pg_stat_user_tables WHERE schemaname || '.' || relname";
            (find, tables.iter().map(ToString::to_string).collect())
        } else {
            ("relation FROM information_schema.pillion_dev_outboxes WHERE publication", vec![publication.clone()])
        };
        let find = format!("SELECT ARRAY(SELECT DISTINCT {find} = ANY ($1))");
        self.client.batch_execute(include_str!("slot.sql")).await?;
        self.client.execute("SELECT pg_temp.pillion_dev_create_slot($1, $2, $3)", &[slot, &find, &parameter]).await?;
        Ok(())
    }

    pub(super) async fn slots(&self) -> Result<Vec<String>> {
        self.names("slot_name::text FROM pg_replication_slots WHERE database = current_database()").await
    }

    /// The server's databases, except those that PostgreSQL and Prisma use themselves.
    pub(super) async fn databases(&self) -> Result<Vec<String>> {
        self.names("datname::text FROM pg_database WHERE NOT datistemplate AND datname !~ '^postgres$|^prisma_'").await
    }

    async fn names(&self, query: &str) -> Result<Vec<String>> {
        Ok(self.client.query_one(&format!("SELECT ARRAY(SELECT {query} LIMIT 100)"), &[]).await?.try_get(0)?)
    }

    /// Gives a subscription the tables that it had under another name, such as `dev`.
    pub(super) async fn hand_over(&self, SubscriptionConfig { name, table, .. }: &SubscriptionConfig) -> Result<()> {
        let owner = TableName { name: format!("{}_owner", table.name), ..table.clone() };
        if self.state_of(&owner).await? == TableState::Marked {
            let update = format!("UPDATE {}.{} SET name = $1", quoted(&owner.schema), quoted(&owner.name));
            self.client.execute(&update, &[name]).await?;
        }
        Ok(())
    }

    /// A number that changes with the relations, columns, schemas and publications; `None` while a table is being changed.
    pub(super) async fn schema_version(&self) -> Result<Option<i64>> {
        let query = "SELECT sum(oid::int8)::int8
            FROM (SELECT oid FROM pg_class WHERE relpersistence <> 't' UNION ALL SELECT oid FROM pg_namespace
                UNION ALL SELECT oid FROM pg_database WHERE datname = current_database()
                UNION ALL SELECT oid FROM pg_publication UNION ALL SELECT oid FROM pg_publication_rel
                UNION ALL SELECT hashtext(attname)::oid FROM pg_attribute JOIN pg_class ON oid = attrelid
                    WHERE attrelid >= 16384 AND relpersistence <> 't') objects
            WHERE NOT EXISTS (SELECT FROM pg_locks JOIN pg_database d ON d.oid = database
                WHERE datname = current_database() AND locktype = 'relation' AND mode = 'AccessExclusiveLock')";
        Ok(self.client.query_one(query, &[]).await?.try_get(0)?)
    }

    /// Returns or removes the tables that were set aside for Prisma.
    pub(super) async fn settle(&self) -> Result<()> {
        if self.has_managed_schema {
            return Ok(());
        }
        Ok(self.client.batch_execute("SELECT information_schema.pillion_dev_settle()").await?)
    }

    /// The copies of the tables that had rows when they gave way to a migration.
    pub(super) async fn replaced_tables(&self) -> Result<Vec<String>> {
        let query = "oid::regclass::text FROM pg_class
            WHERE relnamespace = to_regnamespace('pillion_replaced') AND relkind = 'r' ORDER BY oid DESC";
        self.names(query).await
    }

    pub(super) async fn state_of(&self, table: &TableName) -> Result<TableState> {
        let is_awaited = if self.has_managed_schema {
            if is_managed_schema(&table.schema) { "NULL::boolean" } else { "true" }
        } else {
            "CASE WHEN to_regnamespace(quote_ident($1)) IS NULL OR ($1 = 'public' AND to_regnamespace('pillion_aside') IS NOT NULL) THEN true
                ELSE (SELECT is_created FROM information_schema.pillion_dev_claimed WHERE name = $1 || '.' || $2) END"
        };
        let query = format!(
            "SELECT CASE WHEN relation IS NOT NULL
                THEN starts_with(obj_description(relation, 'pg_class'), 'pillion: ') IS TRUE END, {is_awaited}
            FROM to_regclass(quote_ident($1) || '.' || quote_ident($2)) relation"
        );
        let row = self.client.query_one(&query, &[&table.schema, &table.name]).await?;
        Ok(match (row.try_get(0)?, row.try_get(1)?) {
            (Some(true), _) => TableState::Marked,
            (Some(false), _) => TableState::Unmarked,
            (None, None) => TableState::Missing,
            (None, Some(false)) => TableState::Dropped,
            (None, Some(true)) => TableState::Awaited,
        })
    }

    /// The one of `outboxes` that a table of scheduled events was created for.
    pub(super) async fn outbox_of<'a>(
        &self,
        table: &TableName,
        outboxes: &'a [TableName],
    ) -> Result<Option<&'a TableName>> {
        let query = "SELECT concat(max(col_description(attrelid, attnum))) FROM pg_attribute
            WHERE attrelid = to_regclass(quote_ident($1) || '.' || quote_ident($2)) AND attname = 'deliver_at'";
        let comment: String = self.client.query_one(query, &[&table.schema, &table.name]).await?.try_get(0)?;
        Ok(outboxes.iter().find(|outbox| comment.ends_with(&format!(" {outbox}"))))
    }

    /// Replaces pillion's table of scheduled events if its outbox was recreated with other columns. If an event does not
    /// fit them, the table stays and the connector reports the difference.
    pub(super) async fn replace_if_outdated(
        &mut self,
        table: &TableName,
        outbox: &TableName,
        create: &str,
    ) -> Result<()> {
        let query = "SELECT timers::text FROM to_regclass(quote_ident($1) || '.' || quote_ident($2)) timers,
                to_regclass(quote_ident($3) || '.' || quote_ident($4)) outbox
            WHERE timers < outbox AND $1 || '.' || $2 NOT IN (SELECT name FROM information_schema.pillion_dev_claimed)
                AND EXISTS (SELECT attname, atttypid FROM pg_attribute WHERE attrelid = outbox AND NOT attisdropped AND NOT atthasdef
                    EXCEPT SELECT attname, atttypid FROM pg_attribute WHERE attrelid = timers)";
        let outdated =
            self.client.query_opt(query, &[&table.schema, &table.name, &outbox.schema, &outbox.name]).await?;
        let Some(quoted) = outdated.map(|row| row.try_get::<_, String>(0)).transpose()? else { return Ok(()) };
        let transaction = self.client.transaction().await?;
        let keep = format!("CREATE TEMPORARY TABLE pillion_dev_kept ON COMMIT DROP AS TABLE {quoted}");
        // The outbox may have rejected an event because of the old columns.
        let retry = "UPDATE pillion_dev_kept SET error = NULL";
        transaction.batch_execute(&format!("LOCK {quoted}; {keep}; {retry}; DROP TABLE {quoted};\n{create}")).await?;
        let copy = "SELECT information_schema.pillion_dev_copy(to_regclass('pillion_dev_kept'), to_regclass($1))";
        if transaction.query_one(copy, &[&quoted]).await?.try_get(0)? {
            transaction.commit().await?;
        }
        Ok(())
    }
}

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The token is cancelled when the connection ends.
pub(super) async fn connect(url: &str) -> Result<(Client, CancellationToken), tokio_postgres::Error> {
    let mut config: tokio_postgres::Config = url.parse()?;
    config.application_name("pillion").options("-c lock_timeout=500ms -c statement_timeout=30s");
    let (client, connection) = config.connect(NoTls).await?;
    let closed = CancellationToken::new();
    let guard = closed.clone().drop_guard();
    tokio::spawn(async move { (connection.await, drop(guard)) });
    Ok((client, closed))
}
