//! Whether a relation in the stream belongs to the outbox.
//!
//! The stream gives a relation's OID and the name that it had when the row was written. The catalogs show only the
//! present, in which the relation may have been renamed, detached or dropped. Where the evidence does not decide, the
//! result is [`Membership::Unknown`], and the row is not skipped silently.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Catalog, Selector, Source};
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError, TableName};

/// Most OIDs of former members that are remembered.
pub(super) const REMEMBERED_MAX: usize = 100_000;
/// Delay between checks whether a decoded transaction has become visible.
const VISIBILITY_DELAY: Duration = Duration::from_millis(10);

/// Whether a relation's rows are outbox rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Membership {
    Outbox,
    Other,
    /// It may have been part of the outbox when the row was written.
    Unknown,
}

/// A relation as the stream described it.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub(crate) oid: u32,
    pub(crate) name: TableName,
    /// Whether it has the columns that the router needs.
    pub(crate) has_outbox_columns: bool,
    /// The transaction that wrote the row.
    pub(crate) transaction_id: u32,
}

/// A relation, or one of its ancestors, as it is now.
struct Ancestor {
    oid: u32,
    name: TableName,
    /// Whether its parent changed, or it was renamed or moved, in the part of the WAL that the slot still holds.
    was_reparented: bool,
    was_renamed: bool,
}

/// The relation `$1` and its ancestors, bottom up. Attaching or detaching updates every inherited column's row in
/// `pg_attribute`, and renaming or moving updates the row type; the row of a system column keeps the creator's `xmin`.
const LINEAGE: &str = "with recursive up (oid, depth) as (
        select $1::oid, 0 union select i.inhparent, up.depth + 1 from up join pg_inherits i on i.inhrelid = up.oid
    )
    select c.oid, n.nspname::text, c.relname::text,
        (select count(*) >= 4 from pg_attribute a where a.attrelid = c.oid and a.attnum > 0
            and not a.xmin = created.xmin and age(a.xmin) between 0 and slot.age),
        exists (select from pg_type t where t.oid = c.reltype
            and not t.xmin = created.xmin and age(t.xmin) between 0 and slot.age)
    from up join pg_class c on c.oid = up.oid join pg_namespace n on n.oid = c.relnamespace
    join pg_attribute created on created.attrelid = c.oid and created.attnum = -1
    left join (select age(catalog_xmin) from pg_replication_slots where slot_name = $2) slot on true
    order by up.depth";

/// Whether one of the tables `$1` was created, renamed or moved by transaction `$2` or a later one.
pub(super) const NAMED_SINCE: &str = "select exists (select from pg_class c join pg_type t on t.oid = c.reltype
    where c.oid = any($1::oid[]) and age(t.xmin) between 0 and age($2::xid))";

/// The outbox tables of a running connector, and the relations that have belonged to them since it started.
#[derive(Debug, Clone)]
pub(crate) struct Tracker {
    selector: Selector,
    roots: BTreeSet<u32>,
    descendants: BTreeSet<u32>,
    published: BTreeMap<String, PublishedTable>,
}

/// An outbox table as it was last seen in the publication.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PublishedTable {
    pub(crate) oid: u32,
    /// Whether it had a row filter or a column list.
    pub(crate) is_restricted: bool,
}

impl Tracker {
    pub(crate) fn new(entries: &[TableName]) -> Tracker {
        Tracker {
            selector: Selector::new(entries),
            roots: BTreeSet::new(),
            descendants: BTreeSet::new(),
            published: BTreeMap::new(),
        }
    }

    /// The last table that was published under this name.
    pub(crate) fn last_published(&self, name: &TableName) -> Option<PublishedTable> {
        self.published.get(&name.to_string()).copied()
    }

    /// Whether it has seen any outbox table in the publication.
    pub(crate) fn has_seen_published(&self) -> bool {
        !self.published.is_empty()
    }

    /// Reads the catalogs again.
    pub(crate) async fn refresh(&mut self, client: &Client, publication: &str) -> Result<Catalog, ControlError> {
        let catalog = Catalog::load(client, &mut self.selector, publication).await?;
        if self.roots.len() + self.descendants.len() > REMEMBERED_MAX {
            self.roots.clear();
            self.descendants.clear();
            self.published.clear();
        }
        for table in &catalog.tables {
            if let Some(published) = &table.root().published {
                let is_restricted = published.filter.is_some() || published.columns.is_some();
                self.published
                    .insert(table.name().to_string(), PublishedTable { oid: table.root().oid, is_restricted });
            }
            self.roots.insert(table.root().oid);
            self.descendants.extend(table.members[1..].iter().map(|member| member.oid));
        }
        Ok(catalog)
    }

    /// Whether the relation is known to belong to the outbox without a query.
    pub(crate) fn knows(&self, candidate: &Candidate) -> bool {
        // A new table that only a pattern matches may be one of pillion's own.
        let is_checked = self.roots.contains(&candidate.oid) || self.selector.names(&candidate.name);
        (is_checked && self.selector.matches(&candidate.name)) || self.descendants.contains(&candidate.oid)
    }

    /// Decides from the catalogs. The caller bounds the time that this takes.
    pub(crate) async fn classify(
        &mut self,
        client: &Client,
        source: &Source,
        candidate: &Candidate,
    ) -> Result<Membership, ControlError> {
        until_visible(client, candidate.transaction_id).await?;
        if self.selector.skips(client, candidate.oid, &candidate.name).await? {
            return Ok(Membership::Other);
        }
        let lineage = lineage(client, candidate.oid, &source.slot).await?;
        let mut names = lineage.iter().map(|ancestor| &ancestor.name).chain([&candidate.name]);
        if self.knows(candidate) || names.any(|name| self.selector.matches(name)) {
            return Ok(Membership::Outbox);
        }
        let was_member = |oid: &u32| self.roots.contains(oid) || self.descendants.contains(oid);
        if !candidate.has_outbox_columns && !lineage.iter().any(|ancestor| was_member(&ancestor.oid)) {
            return Ok(Membership::Other);
        }
        if lineage.is_empty() && self.roots.contains(&candidate.oid) {
            return Ok(Membership::Outbox);
        }
        let catalog = self.refresh(client, &source.publication).await?;
        let roots = array(catalog.tables.iter().map(|table| table.root().oid));
        let is_outbox_new =
            client.query_one(NAMED_SINCE, &[&roots, &candidate.transaction_id.to_string()]).await?.try_get(0)?;
        Ok(infer(&catalog, candidate, &lineage, is_outbox_new))
    }
}

/// Decides for a relation that `table.include.list` does not name, neither itself nor an ancestor.
///
/// `is_outbox_new`: an outbox table may have got its name only after the row was written.
fn infer(catalog: &Catalog, candidate: &Candidate, lineage: &[Ancestor], is_outbox_new: bool) -> Membership {
    if catalog.members().any(|member| member.oid == candidate.oid) {
        return Membership::Outbox;
    }
    if !candidate.has_outbox_columns {
        return Membership::Other;
    }
    // Rows sent as a partitioned ancestor do not say which partition they are in.
    if catalog.members().any(|member| member.partition_path.iter().any(|(oid, _)| *oid == candidate.oid)) {
        return Membership::Unknown;
    }
    let has_children = catalog.members().any(|member| member.is_partitioned || member.has_children);
    let is_dedicated = catalog.publication.as_ref().is_some_and(|publication| publication.is_dedicated);
    if is_dedicated && (has_children || lineage.is_empty()) {
        return Membership::Outbox;
    }
    // How well the relation's name fits a parent: the length of the parent's name if it is a prefix, then the schema.
    let fit = |parent: &TableName| {
        let name = &candidate.name;
        name.name.starts_with(&parent.name).then_some((parent.name.len(), parent.schema == name.schema))
    };
    let outbox_fit = catalog.tables.iter().filter_map(|table| fit(table.name())).max();
    let was_moved = lineage.iter().any(|ancestor| ancestor.was_reparented);
    match lineage {
        // Dropped.
        [] if has_children || is_outbox_new => Membership::Unknown,
        // Detached, alone or with its parent.
        [.., top] if has_children && top.was_reparented && outbox_fit.is_some() => Membership::Outbox,
        [.., top] if has_children && top.was_reparented => Membership::Unknown,
        // It, or its parent, may have been the outbox until another table took the name.
        [.., top] if is_outbox_new && top.was_renamed => Membership::Unknown,
        // It may have been moved here from the outbox. Another table's partitions are attached all the time, and are
        // recognized by their names.
        [_, .., top] if has_children && was_moved && outbox_fit >= fit(&top.name) => Membership::Unknown,
        _ => Membership::Other,
    }
}

/// A commit can be decoded before other sessions see it, for example while it waits for a synchronous standby. Until
/// then the catalogs do not show a table that it created or attached.
pub(crate) async fn until_visible(client: &Client, transaction_id: u32) -> Result<(), ControlError> {
    let query = "select from pg_locks where locktype = 'transactionid' and granted and transactionid = $1::xid
        and mode = 'ExclusiveLock'";
    while !client.query(query, &[&transaction_id.to_string()]).await?.is_empty() {
        tokio::time::sleep(VISIBILITY_DELAY).await;
    }
    Ok(())
}

async fn lineage(client: &Client, oid: u32, slot: &str) -> Result<Vec<Ancestor>, ControlError> {
    let ancestor = |row: &tokio_postgres::Row| {
        Ok(Ancestor {
            oid: row.try_get(0)?,
            name: TableName { schema: row.try_get(1)?, name: row.try_get(2)? },
            was_reparented: row.try_get(3)?,
            was_renamed: row.try_get(4)?,
        })
    };
    client.query(LINEAGE, &[&oid.to_string(), &slot]).await?.iter().map(ancestor).collect()
}
