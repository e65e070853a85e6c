//! The data types of captured columns, with the types that they are built from.

use std::collections::BTreeMap;

use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError};

/// Types by OID. A type that has been dropped is missing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TypeCatalog(BTreeMap<u32, TypeDetails>);

/// One row of `pg_type`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TypeDetails {
    /// The name without its schema, such as `int4`, `_text` or `hstore`.
    pub(crate) name: String,
    pub(crate) kind: TypeKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TypeKind {
    /// A built-in or extension type that is not an array.
    Base,
    /// The labels are in their sort order.
    Enum {
        labels: Vec<String>,
    },
    /// The base may be another domain. The modifier applies to the base, and is -1 if there is none.
    Domain {
        base: u32,
        modifier: i32,
    },
    /// The delimiter separates the elements in the array's text.
    Array {
        element: u32,
        delimiter: u8,
    },
    Range,
    /// A composite, multirange or pseudo-type.
    Other,
}

/// The types `$1`, and recursively their base and element types. `point` and `int2vector` have an element type too, but
/// are not that type's array type and have another text format.
const TYPES: &str = r#"with recursive used (oid) as (
        select unnest($1::oid[])
        union select greatest(t.typbasetype, t.typelem) from used join pg_type t using (oid)
    )
    select t.oid, t.typname::text, case when e.oid is null then t.typtype::text else 'a' end, t.typbasetype, t.typtypmod,
        t.typelem, coalesce(e.typdelim, ','::"char"),
        array(select enumlabel::text from pg_enum where enumtypid = t.oid order by enumsortorder)
    from used join pg_type t using (oid) left join pg_type e on e.oid = t.typelem and e.typarray = t.oid"#;

impl TypeCatalog {
    /// Reads the types `ids` and every type that they are built from.
    pub(crate) async fn load(client: &Client, ids: impl IntoIterator<Item = u32>) -> Result<TypeCatalog, ControlError> {
        let ids = array(ids.into_iter().collect::<std::collections::BTreeSet<u32>>());
        let entry = |row: &tokio_postgres::Row| {
            let kind = match row.try_get(2)? {
                "b" => TypeKind::Base,
                "e" => TypeKind::Enum { labels: row.try_get(7)? },
                "d" => TypeKind::Domain { base: row.try_get(3)?, modifier: row.try_get(4)? },
                "a" => {
                    TypeKind::Array { element: row.try_get(5)?, delimiter: row.try_get::<_, i8>(6)?.cast_unsigned() }
                }
                "r" => TypeKind::Range,
                _ => TypeKind::Other,
            };
            Ok((row.try_get(0)?, TypeDetails { name: row.try_get(1)?, kind }))
        };
        client.query(TYPES, &[&ids]).await?.iter().map(entry).collect()
    }

    pub(crate) fn get(&self, id: u32) -> Option<&TypeDetails> {
        self.0.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &TypeDetails)> {
        self.0.iter().map(|(id, details)| (*id, details))
    }
}

impl FromIterator<(u32, TypeDetails)> for TypeCatalog {
    fn from_iter<I: IntoIterator<Item = (u32, TypeDetails)>>(types: I) -> TypeCatalog {
        TypeCatalog(types.into_iter().collect())
    }
}
