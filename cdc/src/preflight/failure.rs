//! What can be wrong with a database, each with its fix.

use thiserror::Error;

use crate::postgres::TableName;
use crate::postgres::quoting::{identifier, literal};
use crate::router::LayoutError;

/// One thing that is not as it must be. The message says what to do.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CheckFailure {
    /// The server does not write what logical decoding needs.
    #[error(
        "wal_level is {found}, but logical replication requires logical. Run `ALTER SYSTEM SET wal_level = logical` and restart PostgreSQL (on RDS and Aurora, set rds.logical_replication = 1; on Cloud SQL, set cloudsql.logical_decoding = on). If your provider does not allow that, set source.mode = \"polling\""
    )]
    WalLevel {
        /// Its value.
        found: String,
    },
    /// The role may not replicate.
    #[error(
        "role {role} lacks the replication privilege. Set postgres.replication.url to a login that has it, as in docs/project.md. If {role} is meant to be that login, run `ALTER ROLE {quoted} REPLICATION` as a superuser (on Cloud SQL as a member of cloudsqlsuperuser, on Azure as a member of azure_pg_admin; on RDS and Aurora, run `GRANT rds_replication TO {quoted}`). If your provider does not allow that, set source.mode = \"polling\"",
        quoted = identifier(role)
    )]
    Role {
        /// The connector's role.
        role: String,
    },
    /// There is no such publication.
    #[error(
        "publication {name} does not exist. Run `pillion setup --apply` (without a project, `pillion outbox init`), unless the slot has been read with another publication. In that case set publication.name to that one, because a new one cannot deliver the changes that wait in the slot"
    )]
    NoPublication {
        /// Its name.
        name: String,
    },
    /// It does not publish inserts.
    #[error("publication {name} does not publish inserts. Run `ALTER PUBLICATION {quoted} SET (publish = 'insert')`", quoted = identifier(name))]
    NoInserts {
        /// Its name.
        name: String,
    },
    /// A table does not exist.
    #[error(
        "table {table} does not exist. If it was renamed or moved, put its new name in table.include.list. Otherwise run `pillion setup --apply` (without a project, `pillion outbox init`). They create no table for a regular expression"
    )]
    NoTable {
        /// Its name.
        table: TableName,
    },
    /// A table exists, and the publication leaves it out.
    #[error(
        "table {table} is not in publication {publication}. Run `ALTER PUBLICATION {quoted} ADD TABLE {quoted_table}`. Rows committed before that are not in the stream: before they are pruned, publish them with `pillion outbox republish --from TIME`, or with `pillion outbox audit --repair` once the connector is running",
        quoted = identifier(publication),
        quoted_table = table.quoted()
    )]
    NotPublished {
        /// Its name.
        table: TableName,
        /// The publication.
        publication: String,
    },
    /// An unlogged or foreign table holds outbox rows.
    #[error(
        "table {table} holds rows of the outbox {outbox} but is unlogged or foreign, so they are not in the WAL. Run `ALTER TABLE {quoted} SET LOGGED`, or detach it. Then publish its existing rows with `pillion outbox audit --repair`",
        quoted = table.quoted()
    )]
    NotLogged {
        /// The table, partition or child.
        table: TableName,
        /// The outbox table that it belongs to.
        outbox: TableName,
    },
    /// A partition's rows are sent as rows of a parent that `table.include.list` does not select.
    #[error(
        "publication {publication} sends the rows of partition {table} as rows of its parent. Put the parent in table.include.list"
    )]
    PublishedAsParent {
        /// The partition.
        table: TableName,
        /// The publication.
        publication: String,
    },
    /// Row-level security would hide rows from a snapshot, polling or a command.
    #[error(
        "row-level security may hide rows of table {table} from role {role}. Run `ALTER ROLE {quoted} BYPASSRLS`, or `CREATE POLICY pillion ON {quoted_table} TO {quoted} USING (true)` if no restrictive policy applies to the role",
        quoted = identifier(role),
        quoted_table = table.quoted()
    )]
    RowSecurity {
        /// The table.
        table: TableName,
        /// The connector's role.
        role: String,
    },
    /// The table has a column that the router needs, and the publication does not send it.
    #[error(
        "publication {publication} does not send column `{}` of table {}, which {} names. Add it to the publication's column list. A stored generated column requires PostgreSQL 18 and publish_generated_columns = stored",
        error.column, error.table, error.option
    )]
    ColumnNotPublished {
        /// The table, the column and the option.
        error: LayoutError,
        /// The publication.
        publication: String,
    },
    /// Not reported any more: partitions that are published under their own names belong to their parent's outbox.
    #[error(
        "table {table} is partitioned, but publication {publication} sends its rows under the partitions' names. Run `ALTER PUBLICATION {quoted} SET (publish_via_partition_root = true)`",
        quoted = identifier(publication)
    )]
    NotViaRoot {
        /// Its name.
        table: TableName,
        /// The publication.
        publication: String,
    },
    /// There is no such slot.
    #[error(
        "replication slot {name} does not exist. If the connector has run before, run `pillion recover`. Otherwise run `pillion setup --apply` (without a project, `pillion outbox init`); rows committed before that are not published"
    )]
    NoSlot {
        /// Its name.
        name: String,
    },
    /// The slot is for something else.
    #[error(
        "replication slot {name} is {found}, not a pgoutput slot of database {database}. Set slot.name to another name. If this database was restored from another deployment's dump, stop pillion and run `pillion setup --from-dump`, which shows how"
    )]
    OtherSlot {
        /// Its name.
        name: String,
        /// What it is.
        found: String,
        /// The connector's database.
        database: String,
    },
    /// Postgres gave the slot up.
    #[error(
        "replication slot {name} is invalidated ({cause}). Rows committed since {confirmed} are no longer in the stream. Run `pillion recover`. With delivery=at-least-once, drop the slot with `SELECT pg_drop_replication_slot({quoted})`, and its backup copies, which `pillion doctor` lists. Then run `pillion outbox init`, publish the missing events with `pillion outbox republish --from ID` (`pillion outbox status` shows the id of the last published event), and start once with --adopt-slot",
        quoted = literal(name)
    )]
    SlotInvalidated {
        /// Its name.
        name: String,
        /// What Postgres did it for, and the setting behind it.
        cause: String,
        /// Its confirmed position, as Postgres prints it.
        confirmed: String,
    },
    /// A standby's copy of a slot.
    #[error(
        "replication slot {name} is a standby's synchronized copy of the primary's slot. Connect to the primary, or promote this server first"
    )]
    SlotSynced {
        /// Its name.
        name: String,
    },
    /// The server has not the two replication slots free that it takes to make one.
    #[error(
        "fewer than two of the server's {limit} replication slots are free, and creating a slot needs two. Raise max_replication_slots and restart PostgreSQL, or drop an unused slot (SELECT slot_name FROM pg_replication_slots WHERE NOT active). Slots with _backup_ in their names are the copies that backups need; drop them only together with their slot"
    )]
    NoFreeSlot {
        /// `max_replication_slots`.
        limit: i64,
    },
    /// Every replication session the server may have is taken.
    #[error(
        "all {limit} WAL senders of the server are in use. Raise max_wal_senders and restart PostgreSQL, or end a replication session (see pg_stat_replication)"
    )]
    NoFreeSender {
        /// `max_wal_senders`.
        limit: i64,
    },
    /// A standby that cannot decode.
    #[error(
        "the server is a PostgreSQL {version} standby, and logical decoding on a standby requires version 16 or later. Connect to the primary"
    )]
    Standby {
        /// Its major version.
        version: i32,
    },
    /// A table lacks a column that the router's options name, or does not publish it.
    #[error(transparent)]
    Column(#[from] LayoutError),
    /// A table that polling, or a snapshot, may not read.
    #[error(
        "role {role} lacks the privilege to read table {table}. Run `GRANT USAGE ON SCHEMA {quoted_schema} TO {quoted}; GRANT SELECT ON {quoted_table} TO {quoted}`",
        quoted = identifier(role),
        quoted_schema = identifier(&table.schema),
        quoted_table = table.quoted()
    )]
    NoSelect {
        /// The table.
        table: TableName,
        /// The connector's role.
        role: String,
    },
    /// A table lacks a column that an option of polling's names.
    #[error("table {table} has no column {column}, which {option} names. Add the column, or correct the setting")]
    NoColumn {
        /// The table.
        table: TableName,
        /// The column.
        column: String,
        /// The option.
        option: &'static str,
    },
    /// A column of a type that cannot be what an option says it is.
    #[error("column {column} of table {table} is {found}, but {option} requires {expected}")]
    ColumnType {
        /// The table.
        table: TableName,
        /// The column.
        column: String,
        /// Its type, as Postgres prints it.
        found: String,
        /// The option.
        option: &'static str,
        /// What it may be.
        expected: &'static str,
    },
    /// A publication for all tables has this one in its EXCEPT list, which PostgreSQL 19 has added.
    #[error(
        "publication {publication} excepts table {table}. Run `ALTER PUBLICATION {quoted} SET ALL TABLES`, with an EXCEPT list that omits this table. Rows committed before that are not in the stream: before they are pruned, publish them with `pillion outbox audit --repair` once the connector is running",
        quoted = identifier(publication)
    )]
    Excepted {
        /// The table.
        table: TableName,
        /// The publication.
        publication: String,
    },
}

impl CheckFailure {
    pub(crate) fn is_lost_slot(&self) -> bool {
        matches!(self, CheckFailure::NoSlot { .. } | CheckFailure::SlotInvalidated { .. })
    }

    /// Which check it fails.
    pub fn check(&self) -> Check {
        match self {
            CheckFailure::WalLevel { .. } | CheckFailure::Standby { .. } => Check::Server,
            CheckFailure::Role { .. } => Check::Role,
            CheckFailure::NoFreeSlot { .. } | CheckFailure::NoFreeSender { .. } => Check::Capacity,
            CheckFailure::NoPublication { .. } | CheckFailure::NoInserts { .. } => Check::Publication,
            CheckFailure::NoTable { .. }
            | CheckFailure::NotPublished { .. }
            | CheckFailure::Excepted { .. }
            | CheckFailure::NotViaRoot { .. }
            | CheckFailure::NotLogged { .. }
            | CheckFailure::PublishedAsParent { .. }
            | CheckFailure::RowSecurity { .. }
            | CheckFailure::NoSelect { .. } => Check::Tables,
            CheckFailure::Column(_)
            | CheckFailure::ColumnNotPublished { .. }
            | CheckFailure::ColumnType { .. }
            | CheckFailure::NoColumn { .. } => Check::Columns,
            CheckFailure::NoSlot { .. }
            | CheckFailure::OtherSlot { .. }
            | CheckFailure::SlotInvalidated { .. }
            | CheckFailure::SlotSynced { .. } => Check::Slot,
        }
    }
}

/// What is looked at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Check {
    /// The database answers and lets us in.
    Connection,
    /// The server decodes its log.
    Server,
    /// The role may replicate.
    Role,
    /// The server has room for a slot and a session.
    Capacity,
    /// The publication is there and publishes inserts.
    Publication,
    /// It has the tables, all rows of them.
    Tables,
    /// They have the columns that the router needs.
    Columns,
    /// The slot is there, is ours, and can be read from.
    Slot,
    /// The stream's connection is let through: no pooler, and pg_hba.conf.
    Replication,
    /// The server's settings will do in the long run.
    Settings,
    /// The broker answers.
    Broker,
    /// Missing topics can be made.
    Topics,
    /// The broker has transactions, if they are needed.
    Transactions,
}

impl Check {
    /// One word, for a table and for JSON.
    pub fn name(self) -> &'static str {
        match self {
            Check::Connection => "connection",
            Check::Server => "server",
            Check::Role => "role",
            Check::Capacity => "capacity",
            Check::Publication => "publication",
            Check::Tables => "tables",
            Check::Columns => "columns",
            Check::Slot => "slot",
            Check::Replication => "replication",
            Check::Settings => "settings",
            Check::Broker => "broker",
            Check::Topics => "topics",
            Check::Transactions => "transactions",
        }
    }
}
