//! A table's columns. A domain counts as its base type, in the catalog and in the stream alike.

use crate::postgres::pgoutput::Column;
use crate::postgres::{Client, ControlError};

/// One column of an outbox table.
#[derive(Debug, Clone)]
pub(crate) struct Attribute {
    pub(crate) column: Column,
    /// The declared type, as PostgreSQL prints it.
    pub(crate) type_name: String,
    pub(crate) is_generated: bool,
    pub(super) is_virtual: bool,
    /// Whether it is `GENERATED … AS IDENTITY`. This is not read for a captured table.
    pub(crate) is_identity: bool,
}

pub(super) async fn load(client: &Client, table: u32) -> Result<Vec<Attribute>, ControlError> {
    let query = "select a.attname::text,
            (with recursive base (oid, next) as (
                select oid, typbasetype from pg_type where oid = a.atttypid
                union all select t.oid, t.typbasetype from base join pg_type t on t.oid = base.next
            ) select oid from base where next = 0),
            a.atttypmod, format_type(a.atttypid, a.atttypmod), a.attgenerated <> '', a.attgenerated = 'v',
            a.attidentity <> ''
        from pg_attribute a where a.attrelid = $1::oid and a.attnum > 0 and not a.attisdropped order by a.attnum";
    let attribute = |row: &tokio_postgres::Row| {
        Ok(Attribute {
            column: Column { name: row.try_get(0)?, type_id: row.try_get(1)?, type_modifier: row.try_get(2)? },
            type_name: row.try_get(3)?,
            is_generated: row.try_get(4)?,
            is_virtual: row.try_get(5)?,
            is_identity: row.try_get(6)?,
        })
    };
    client.query(query, &[&table.to_string()]).await?.iter().map(attribute).collect()
}

/// The OID of a built-in type that the router formats specially (`pg_type.dat`). For a domain, `pgoutput` sends a Type
/// message with the domain's OID and the name of its base type; the schema `pg_catalog` is sent as empty.
pub(crate) fn builtin_type_id(schema: &str, name: &str) -> Option<u32> {
    const TYPES: [(&str, u32); 11] = [
        ("bool", 16),
        ("bytea", 17),
        ("int8", 20),
        ("int2", 21),
        ("int4", 23),
        ("float4", 700),
        ("float8", 701),
        ("date", 1082),
        ("time", 1083),
        ("timestamp", 1114),
        ("timestamptz", 1184),
    ];
    TYPES.iter().find(|(known, _)| schema.is_empty() && *known == name).map(|(_, id)| *id)
}
