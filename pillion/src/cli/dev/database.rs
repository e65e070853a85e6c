//! The statements that `pillion dev` runs in its own database.

use anyhow::Result;
use pillion_cdc::TableName;
use tokio_postgres::{Client, NoTls};

pub(super) struct Database {
    url: String,
    client: Client,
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
    pub(super) async fn connect(url: &str) -> Result<Self> {
        let mut config: tokio_postgres::Config = url.parse()?;
        config.application_name("pillion").options("-c lock_timeout=500ms -c statement_timeout=30s");
        let (client, connection) = config.connect(NoTls).await?;
        tokio::spawn(connection);
        Ok(Self { url: url.to_owned(), client })
    }

    /// Reset scripts often end all other sessions.
    pub(super) async fn reconnect_if_closed(&mut self) -> Result<()> {
        if self.client.is_closed() {
            *self = Self::connect(&self.url).await?;
        }
        Ok(())
    }

    pub(super) async fn install_triggers(&self) -> Result<()> {
        Ok(self.client.batch_execute(concat!(include_str!("triggers.sql"), include_str!("migrations.sql"))).await?)
    }

    /// Applies the triggers to outboxes, which have a publication, and to the tables of subscriptions and schedules.
    pub(super) async fn watch(&self, watched: &[(&TableName, Option<&str>)]) -> Result<()> {
        for (table, publication) in watched {
            let insert = "INSERT INTO information_schema.pillion_dev_watched VALUES ($1, $2)";
            self.client.execute(insert, &[&table.to_string(), publication]).await?;
        }
        let attach = "SELECT information_schema.pillion_dev_attach(relid) FROM pg_stat_user_tables";
        Ok(self.client.batch_execute(attach).await?)
    }

    /// A number that changes with the relations, columns, schemas and publications; `None` while a table is being changed.
    pub(super) async fn schema_version(&self) -> Result<Option<i64>> {
        let query = "SELECT sum(oid::int8)::int8
            FROM (SELECT oid FROM pg_class WHERE relpersistence <> 't' UNION ALL SELECT oid FROM pg_namespace
                UNION ALL SELECT oid FROM pg_publication UNION ALL SELECT oid FROM pg_publication_rel
                UNION ALL SELECT hashtext(attname)::oid FROM pg_attribute JOIN pg_class ON oid = attrelid
                    WHERE attrelid >= 16384 AND relpersistence <> 't') objects
            WHERE NOT EXISTS (SELECT FROM pg_locks JOIN pg_database d ON d.oid = database
                WHERE datname = current_database() AND locktype = 'relation' AND mode = 'AccessExclusiveLock')";
        Ok(self.client.query_one(query, &[]).await?.try_get(0)?)
    }

    /// Returns or removes the tables that were set aside for Prisma, once it is clear whether it migrates.
    pub(super) async fn settle(&self) -> Result<()> {
        Ok(self.client.batch_execute("SELECT information_schema.pillion_dev_settle()").await?)
    }

    /// The copies of the tables that had rows when they gave way to a migration.
    pub(super) async fn replaced_tables(&self) -> Result<Vec<String>> {
        let query = "SELECT ARRAY(SELECT oid::regclass::text FROM pg_class
            WHERE relnamespace = to_regnamespace('pillion_replaced') AND relkind = 'r' ORDER BY oid DESC LIMIT 100)";
        Ok(self.client.query_one(query, &[]).await?.try_get(0)?)
    }

    pub(super) async fn state_of(&self, table: &TableName) -> Result<TableState> {
        let query = "SELECT CASE WHEN relation IS NOT NULL
                THEN starts_with(obj_description(relation, 'pg_class'), 'pillion: ') IS TRUE END,
            CASE WHEN to_regnamespace(quote_ident($1)) IS NULL THEN true
                ELSE (SELECT is_created FROM information_schema.pillion_dev_claimed WHERE name = $1 || '.' || $2) END
            FROM to_regclass(quote_ident($1) || '.' || quote_ident($2)) relation";
        let row = self.client.query_one(query, &[&table.schema, &table.name]).await?;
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

    /// Replaces pillion's table of scheduled events if it is empty, and its outbox was recreated with other columns.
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
        transaction.batch_execute(&format!("LOCK {quoted}")).await?;
        if transaction.query(&format!("SELECT FROM {quoted} LIMIT 1"), &[]).await?.is_empty() {
            transaction.batch_execute(&format!("DROP TABLE {quoted};\n{create}")).await?;
        }
        Ok(transaction.commit().await?)
    }
}
