//! What the replication stream does not say about a table: keys, nullability and defaults. No table is locked to read it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::TryStreamExt;

use super::TypeCatalog;
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError, TableName};

/// A table as the system catalogs describe it now, which may be later than a change in the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TableDetails {
    pub(crate) oid: u32,
    /// The current name, for SQL. Records use the name under which the table is captured.
    pub(crate) name: TableName,
    pub(crate) identity: Identity,
    /// The columns in the key's order; empty without a primary key.
    pub(crate) primary_key: Vec<String>,
    /// The valid unique indexes that have no predicate or expression, including the primary key's.
    pub(crate) unique_indexes: Vec<UniqueIndex>,
    /// All columns in the table's order, published or not.
    pub(crate) columns: Vec<ColumnDetails>,
    pub(crate) types: Arc<TypeCatalog>,
}

/// A table's `REPLICA IDENTITY`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Identity {
    Default,
    Nothing,
    Full,
    Index,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UniqueIndex {
    pub(crate) name: String,
    /// The key columns in the index's order, without those of `INCLUDE`.
    pub(crate) columns: Vec<String>,
    pub(crate) is_deferrable: bool,
    /// Whether PostgreSQL uses it as the replica identity.
    pub(crate) is_identity: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ColumnDetails {
    pub(crate) name: String,
    /// `attnum`, which a rename does not change.
    pub(crate) number: i16,
    /// The declared type; a domain is not resolved.
    pub(crate) type_id: u32,
    pub(crate) type_modifier: i32,
    /// False if the column or its domain is `NOT NULL`, as JDBC reports it.
    pub(crate) is_nullable: bool,
    /// The default expression as PostgreSQL prints it, such as `'new'::text`. Identity and generated columns have none.
    pub(crate) default: Option<String>,
    /// `GENERATED ALWAYS AS (…)`, stored or virtual.
    pub(crate) is_generated: bool,
    pub(crate) is_virtual: bool,
}

const TABLES: &str = "select c.oid, n.nspname::text, c.relname::text, c.relreplident::text
    from pg_class c join pg_namespace n on n.oid = c.relnamespace where c.oid in (select unnest($1::oid[]))";

/// `pg_get_expr` locks the relation that it is given. A default refers to no column, so it needs none. Constants are
/// printed in the stream's format; the settings end with the transaction.
const COLUMNS: &str = "with settings as materialized (
        select set_config('datestyle', 'ISO', true), set_config('intervalstyle', 'postgres', true),
            set_config('timezone', 'UTC', true), set_config('bytea_output', 'hex', true),
            set_config('extra_float_digits', '1', true), set_config('standard_conforming_strings', 'on', true)
    )
    select a.attrelid, a.attname::text, a.atttypid, a.atttypmod, not (a.attnotnull or t.typnotnull),
        case when a.attgenerated = '' then pg_get_expr(d.adbin, 0) end, a.attgenerated <> '', a.attgenerated = 'v',
        a.attnum
    from settings, pg_attribute a join pg_type t on t.oid = a.atttypid
    left join pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
    where a.attrelid in (select unnest($1::oid[])) and a.attnum > 0 and not a.attisdropped order by a.attrelid, a.attnum";

const INDEXES: &str = "select i.indrelid, c.relname::text,
        array(select a.attname::text from unnest(i.indkey) with ordinality k (attnum, position)
              join pg_attribute a on a.attrelid = i.indrelid and a.attnum = k.attnum
              where k.position <= i.indnkeyatts order by k.position),
        not i.indimmediate, i.indisprimary, i.indisreplident
    from pg_index i join pg_class c on c.oid = i.indexrelid
    where i.indrelid in (select unnest($1::oid[])) and i.indisunique and i.indisvalid
        and i.indpred is null and i.indexprs is null
    order by i.indexrelid";

impl TableDetails {
    /// A table of which only the name is known.
    pub(crate) fn named(oid: u32, name: TableName) -> TableDetails {
        let (primary_key, unique_indexes, columns, types) = Default::default();
        TableDetails { oid, name, identity: Identity::Default, primary_key, unique_indexes, columns, types }
    }

    /// Reads one table with its types; `None` if it does not exist.
    pub(crate) async fn load(client: &Client, oid: u32) -> Result<Option<TableDetails>, ControlError> {
        let Some(mut table) = TableDetails::load_all(client, [oid], [oid]).await?.remove(&oid) else { return Ok(None) };
        table.types = Arc::new(TypeCatalog::load(client, table.columns.iter().map(|column| column.type_id)).await?);
        Ok(Some(table))
    }

    /// Reads the tables that exist, without their types. Columns are read only for `with_columns`, because a table may
    /// have thousands of partitions that repeat them.
    pub(super) async fn load_all(
        client: &Client,
        oids: impl IntoIterator<Item = u32>,
        with_columns: impl IntoIterator<Item = u32>,
    ) -> Result<BTreeMap<u32, TableDetails>, ControlError> {
        let (oids, with_columns, mut tables) = (array(oids), array(with_columns), BTreeMap::new());
        for row in client.query(TABLES, &[&oids]).await? {
            let identity = match row.try_get(3)? {
                "n" => Identity::Nothing,
                "f" => Identity::Full,
                "i" => Identity::Index,
                _ => Identity::Default,
            };
            let (oid, name) = (row.try_get(0)?, TableName { schema: row.try_get(1)?, name: row.try_get(2)? });
            tables.insert(oid, TableDetails { identity, ..TableDetails::named(oid, name) });
        }
        for row in client.query(INDEXES, &[&oids]).await? {
            let Some(table) = tables.get_mut(&row.try_get(0)?) else { continue };
            let (columns, is_deferrable, is_primary): (Vec<String>, bool, bool) =
                (row.try_get(2)?, row.try_get(3)?, row.try_get(4)?);
            let is_identity = match table.identity {
                Identity::Default => is_primary && !is_deferrable,
                Identity::Index => row.try_get(5)?,
                Identity::Nothing | Identity::Full => false,
            };
            if is_primary {
                table.primary_key.clone_from(&columns);
            }
            table.unique_indexes.push(UniqueIndex { name: row.try_get(1)?, columns, is_deferrable, is_identity });
        }
        let mut rows = std::pin::pin!(client.query_stream(COLUMNS, &[&with_columns]).await?);
        while let Some(row) = rows.try_next().await? {
            let Some(table) = tables.get_mut(&row.try_get(0)?) else { continue };
            table.columns.push(ColumnDetails {
                name: row.try_get(1)?,
                number: row.try_get(8)?,
                type_id: row.try_get(2)?,
                type_modifier: row.try_get(3)?,
                is_nullable: row.try_get(4)?,
                default: row.try_get(5)?,
                is_generated: row.try_get(6)?,
                is_virtual: row.try_get(7)?,
            });
        }
        tables.values_mut().for_each(|table| table.columns.shrink_to_fit());
        Ok(tables)
    }

    pub(crate) fn column(&self, name: &str) -> Option<&ColumnDetails> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The index that is the replica identity, if there is a usable one.
    pub(crate) fn identity_index(&self) -> Option<&UniqueIndex> {
        self.unique_indexes.iter().find(|index| index.is_identity)
    }
}
