//! The outbox tables and captured tables as PostgreSQL's catalogs describe them: OIDs, descendants, and what the publication sends of each.
//!
//! The stream, snapshots, polling, republish, prune, audit and the checks all use this one description, so they agree on
//! which rows and columns belong to the outbox. It is read from the catalogs directly: `pg_publication_tables` and
//! `pg_partition_tree` lock every table that they list, so a lock on an unrelated table would block them.

mod captured;
mod columns;
mod copies;
mod details;
mod footprint;
mod lookup;
mod membership;
mod publication;
mod rewrites;
mod selector;
mod storage;
mod table_set;
mod type_catalog;

use std::borrow::Cow;
use std::sync::Arc;

use tokio_postgres::Row;

use crate::postgres::pgoutput::Relation;
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError, TableName};

pub(crate) use captured::{CapturedTable, CapturedTables, Lookup, RelationQuery, Selection};
pub(crate) use columns::{Attribute, builtin_type_id};
pub(crate) use details::{ColumnDetails, Identity, TableDetails, UniqueIndex};
pub(crate) use lookup::TableTracker;
pub(crate) use membership::{Candidate, Membership, PublishedTable, Tracker, until_visible};
pub(crate) use publication::{PUBLICATION_CHANGE, Publication, Published, other_publications};
pub(crate) use rewrites::rewrites_query;
pub(crate) use selector::{Selector, compile_pattern, is_named};
pub(crate) use storage::{Storage, StoredRelation};
pub(crate) use table_set::TableSet;
pub(crate) use type_catalog::{TypeCatalog, TypeDetails, TypeKind};

/// Whether the relation `c` may be read although no setting names it. In a shared database, another service can put
/// pillion's comment on a table or view, and a query of it runs that service's code. A single login that may replicate trusts
/// every owner.
pub(crate) const MAY_READ_UNNAMED: &str =
    "(pg_has_role(c.relowner, current_user, 'MEMBER') OR pg_has_role(c.relowner, 'USAGE')
    OR pg_has_role(c.relowner, (SELECT datdba FROM pg_database WHERE datname = current_database()), 'MEMBER')
    OR EXISTS (SELECT FROM pg_roles WHERE rolname = current_user AND rolreplication))";

/// Where the connector's rows come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The outbox tables.
    pub tables: Vec<TableName>,
    /// The publication that contains them.
    pub publication: String,
    /// The replication slot, 1 to 63 of `a-z 0-9 _`.
    pub slot: String,
}

/// The outbox tables of one connector.
#[derive(Debug, Clone)]
pub(crate) struct Catalog {
    /// The selected tables, without those that descend from another selected table.
    pub(crate) tables: Vec<OutboxTable>,
    /// Entries of `table.include.list` that select nothing.
    pub(crate) unmatched: Vec<TableName>,
    /// `None` if the publication does not exist.
    pub(crate) publication: Option<Publication>,
}

/// A selected table with its partitions or inheritance children.
#[derive(Debug, Clone)]
pub(crate) struct OutboxTable {
    /// The table itself, then its descendants.
    pub(crate) members: Vec<Member>,
    /// An outbox table's columns.
    attributes: Vec<Attribute>,
    /// A captured table's columns are those of its details, which are not copied because there may be thousands.
    details: Option<Arc<TableDetails>>,
}

/// One relation of an [`OutboxTable`].
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) oid: u32,
    pub(crate) name: TableName,
    /// A partitioned table holds no rows itself.
    pub(crate) is_partitioned: bool,
    /// False for unlogged and foreign tables, whose rows are not in the WAL.
    pub(crate) is_logged: bool,
    /// Whether it has, or recently had, partitions or children.
    has_children: bool,
    /// The OID and schema OID of the relation itself and of each partitioned table above it, bottom up.
    partition_path: Vec<(u32, u32)>,
    /// Whether the role may read it.
    pub(crate) is_readable: bool,
    /// Whether row-level security may hide rows from the role.
    pub(crate) hides_rows: bool,
    /// Whether it also descends from an earlier outbox table, which reads its rows.
    pub(crate) is_duplicate: bool,
    /// `None` if the publication does not cover it.
    pub(crate) published: Option<Published>,
}

/// An SQL condition: whether row-level security may hide rows of the `pg_class` row `c` from the role. A policy hides no
/// row if it applies to the role and is `USING (true)`.
pub(crate) const HIDES_ROWS: &str = "(row_security_active(c.oid) and not (
    select coalesce(bool_or(polpermissive and is_true) and bool_and(polpermissive or is_true), false)
    from (select polpermissive, coalesce(pg_get_expr(polqual, polrelid) = 'true', not polpermissive) as is_true
          from pg_policy where polrelid = c.oid and polcmd in ('r', '*') and exists (
              select from unnest(polroles) r where case r when 0 then true else pg_has_role(r, 'usage') end)) p))";

/// Each of the tables `selected` with its descendants, as pairs of the selected table's OID and the member.
async fn load_members(client: &Client, selected: &[u32]) -> Result<Vec<(u32, Member)>, ControlError> {
    let query = format!(
        "with recursive tree (root, oid) as (
            select oid, oid from unnest($1::oid[]) oid
            union select tree.root, i.inhrelid from tree join pg_inherits i on i.inhparent = tree.oid
        )
        select tree.root, c.oid, n.nspname::text, c.relname::text, c.relkind = 'p',
            c.relkind = 'p' or (c.relkind = 'r' and c.relpersistence = 'p'), c.relhassubclass, path.oids, path.schemas,
            coalesce(has_schema_privilege(n.oid, 'USAGE') and has_table_privilege(c.oid, 'SELECT'), false), {HIDES_ROWS}
        from tree join pg_class c on c.oid = tree.oid join pg_namespace n on n.oid = c.relnamespace,
        lateral (
            with recursive up (oid, schema, is_partition, depth) as (
                select c.oid, c.relnamespace, c.relispartition, 0
                union all select p.oid, p.relnamespace, p.relispartition, up.depth + 1
                from up join pg_inherits i on i.inhrelid = up.oid join pg_class p on p.oid = i.inhparent
                where up.is_partition
            )
            select array_agg(oid order by depth) as oids, array_agg(schema order by depth) as schemas from up
        ) path
        where c.relpersistence <> 't' order by c.oid <> tree.root, c.oid"
    );
    let rows = client.query(&query, &[&array(selected.iter().copied())]).await?;
    Ok(rows.iter().map(member).collect::<Result<_, _>>()?)
}

impl Catalog {
    /// Reads the description, as of the client's transaction if it is in one.
    pub(crate) async fn load(
        client: &Client,
        selector: &mut Selector,
        publication: &str,
    ) -> Result<Catalog, ControlError> {
        let (selected, unmatched) = selector.resolve(client).await?;
        let mut members = load_members(client, &selected).await?;
        let mut tables: Vec<OutboxTable> = Vec::with_capacity(selected.len());
        let is_descendant = |oid: &u32| members.iter().any(|(root, member)| member.oid == *oid && root != oid);
        let roots: Vec<u32> = selected.into_iter().filter(|oid| !is_descendant(oid)).collect();
        let mut seen = std::collections::BTreeSet::new();
        for root in roots {
            let own = members.extract_if(.., |(of, _)| *of == root);
            let own = own.map(|(_, member)| Member { is_duplicate: !seen.insert(member.oid), ..member });
            let table =
                OutboxTable { members: own.collect(), attributes: columns::load(client, root).await?, details: None };
            // Outside a transaction, a table may have been dropped since it was selected.
            if table.members.first().is_some_and(|first| first.oid == root) {
                tables.push(table);
            }
        }
        let publication = publication::load(client, publication, &mut tables).await?;
        Ok(Catalog { tables, unmatched, publication })
    }

    /// [`load`](Self::load), for a command that reads the description once.
    pub(crate) async fn of(client: &Client, entries: &[TableName], publication: &str) -> Result<Catalog, ControlError> {
        Catalog::load(client, &mut Selector::new(entries), publication).await
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.tables.iter().flat_map(|table| &table.members)
    }
}

/// A row of [`load_members`]: the selected table's OID, and the member.
fn member(row: &Row) -> Result<(u32, Member), tokio_postgres::Error> {
    let (oids, schemas): (Vec<u32>, Vec<u32>) = (row.try_get(7)?, row.try_get(8)?);
    let member = Member {
        oid: row.try_get(1)?,
        name: TableName { schema: row.try_get(2)?, name: row.try_get(3)? },
        is_partitioned: row.try_get(4)?,
        is_logged: row.try_get(5)?,
        has_children: row.try_get(6)?,
        partition_path: oids.into_iter().zip(schemas).collect(),
        is_readable: row.try_get(9)?,
        hides_rows: row.try_get(10)?,
        is_duplicate: false,
        published: None,
    };
    Ok((row.try_get(0)?, member))
}

impl OutboxTable {
    /// The selected table itself.
    pub(crate) fn root(&self) -> &Member {
        &self.members[0]
    }

    pub(crate) fn name(&self) -> &TableName {
        &self.root().name
    }

    /// The members that hold rows.
    pub(crate) fn leaves(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_partitioned)
    }

    /// The OIDs of the members and of the partitioned tables above them.
    pub(crate) fn related(&self) -> std::collections::BTreeSet<u32> {
        self.members.iter().flat_map(|member| &member.partition_path).map(|(oid, _)| *oid).collect()
    }

    /// All columns, published or not.
    fn attributes(&self) -> impl Iterator<Item = Cow<'_, Attribute>> {
        let captured = self.details.iter().flat_map(|details| &details.columns).map(table_set::attribute);
        self.attributes.iter().map(Cow::Borrowed).chain(captured.map(Cow::Owned))
    }

    /// A column of an outbox table, published or not.
    pub(crate) fn attribute(&self, name: &str) -> Option<&Attribute> {
        self.attributes.iter().find(|attribute| attribute.column.name == name)
    }

    /// The table with the columns that the stream sends; with all columns if it is not published.
    pub(crate) fn relation(&self) -> Relation {
        let published = self.leaves().chain([self.root()]).find_map(|member| member.published.as_ref());
        let sent = self.attributes().filter(|attribute| published.is_none_or(|published| published.sends(attribute)));
        let TableName { schema, name } = self.name().clone();
        Relation {
            id: self.root().oid,
            schema,
            name,
            columns: sent.map(|attribute| attribute.into_owned().column).collect(),
        }
    }

    /// An SQL condition on the table's rows: the row filter that the stream applies to each. Never NULL.
    pub(crate) fn row_filter(&self) -> String {
        let mut groups = std::collections::BTreeMap::<String, Vec<u32>>::new();
        for leaf in self.leaves() {
            groups.entry(leaf.row_filter()).or_default().push(leaf.oid);
        }
        if groups.len() <= 1 {
            return groups.into_keys().next().unwrap_or_else(|| self.root().row_filter());
        }
        let case =
            |(filter, oids): (String, Vec<u32>)| format!("(tableoid = any('{}'::oid[]) and {filter})", array(oids));
        format!("({})", groups.into_iter().map(case).collect::<Vec<_>>().join(" or "))
    }
}

impl Member {
    /// As [`OutboxTable::row_filter`], for the rows of this relation alone.
    pub(crate) fn row_filter(&self) -> String {
        match self.published.as_ref().and_then(|published| published.filter.as_ref()) {
            _ if self.is_duplicate => "false".to_owned(),
            Some(filter) => format!("(({filter}) is true)"),
            None => "true".to_owned(),
        }
    }
}
