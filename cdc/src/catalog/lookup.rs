//! Follows a table connector's tables while it runs, and decides whether a relation in the stream is one of them.
//!
//! The stream gives the name that a relation had when it was changed, and the catalogs show only the present. A relation
//! that cannot be shown to be captured is ignored with a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::copies::{Hiding, Originals};
use super::footprint;
use super::membership::{NAMED_SINCE, REMEMBERED_MAX, until_visible};
use super::{Lookup, OutboxTable, RelationQuery, Selector, Source, TableDetails, TableSet, TypeCatalog, is_named};
use crate::postgres::quoting::array;
use crate::postgres::{Client, ControlError, TableName};

/// A checksum of the catalog rows that a [`TableSet`] is read from, and the oldest running transaction. Every change
/// gives a row a new `xmin`. `$1` are the tables, `$2` all members, and `$3` is the publication. They
/// are unnested because `= any` would parse their text again for each row.
///
/// The periodic check compares this checksum, so hundreds of tables are read again only after a change. It includes the
/// list of members, because one that was created during a reload and then dropped leaves the catalog rows as they were.
const VERSION: &str = "select coalesce(sum(hashtextextended(version, 0)), 0)::text,
        pg_snapshot_xmin(pg_current_snapshot())::text::int8
    from (
        select oid || 'c' || xmin from pg_class where relkind in ('r', 'p', 'f') and relpersistence <> 't'
        union all select oid || 'n' || xmin from pg_namespace where nspname !~ '^pg_'
        union all select inhrelid || 'h' || xmin from pg_inherits where inhparent in (select unnest($2::oid[]))
        union all select indexrelid || 'i' || xmin from pg_index where indrelid in (select unnest($2::oid[])) and indisunique
        union all select attrelid || 'a' || xmin from pg_attribute
            where attrelid in (select unnest($1::oid[])) and attnum > 0
        union all select oid || 'd' || xmin from pg_attrdef where adrelid in (select unnest($1::oid[]))
        union all select oid || 'e' || xmin from pg_enum
        union all select oid || 'p' || xmin from pg_publication where pubname = $3
        union all select unnest($2::oid[]) || 'm'
        union all select objid || 'r' from pg_depend where refclassid = 'pg_publication'::regclass
    ) rows (version)";

/// The relation `$1` and its ancestors. Attaching or detaching updates every inherited column's row in `pg_attribute`;
/// the row of a system column keeps the creator's `xmin`.
const LINEAGE: &str = "with recursive up (oid) as (
        select $1::oid union select i.inhparent from up join pg_inherits i on i.inhrelid = up.oid
    )
    select n.nspname::text, c.relname::text,
        (select count(*) filter (where not a.xmin = created.xmin and age(a.xmin) between 0 and age($2::xid))
            >= least(count(*), 4) from pg_attribute a where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped),
        exists (select from pg_publication_rel r join pg_publication p on p.oid = r.prpubid
            where r.prrelid = c.oid and p.pubname = $3 and not p.puballtables)
    from up join pg_class c on c.oid = up.oid join pg_namespace n on n.oid = c.relnamespace
    join pg_attribute created on created.attrelid = c.oid and created.attnum = -1";

/// Those of the tables `$1` that a relation with the columns `$2` may have descended from. A child has all columns of its
/// parent, and a partition has no others, and also has the primary key. What was altered in the part of the WAL that the
/// slot `$3` still holds proves nothing. `$4` is whether the relation had no primary key.
const PARENTS: &str = "select c.oid from pg_class c
    join pg_attribute created on created.attrelid = c.oid and created.attnum = -1
    join pg_replication_slots s on s.slot_name = $3,
    lateral (select attisdropped or attgenerated <> '' as is_unsent, $2::jsonb ? attname::text
            or (not a.xmin = created.xmin and age(a.xmin) between 0 and age(s.catalog_xmin)) as fits
        from pg_attribute a where attrelid = c.oid and attnum > 0) a
    where c.oid in (select unnest($1::oid[])) and not (c.relkind = 'p' and $4::bool and exists (
        select from pg_index i where indrelid = c.oid and indisprimary and indimmediate and indisvalid
            and (i.xmin = created.xmin or age(i.xmin) > age(s.catalog_xmin))))
    group by c.oid, c.relkind
    having bool_and(fits or is_unsent)
        and (c.relkind <> 'p' or count(*) filter (where fits) >= jsonb_array_length($2::jsonb))";

/// What the catalogs show of a relation and its ancestors.
#[derive(Default)]
struct Lineage {
    /// The current names; empty if the relation was dropped.
    names: Vec<TableName>,
    /// Whether one of them was attached or detached after the change.
    was_reparented: bool,
    /// Whether the publication lists one of them by name.
    is_listed: bool,
}

impl Lineage {
    async fn load(client: &Client, source: &Source, relation: &RelationQuery) -> Result<Lineage, ControlError> {
        let (oid, transaction) = (relation.oid.to_string(), relation.transaction_id.to_string());
        let mut lineage = Lineage::default();
        for row in client.query(LINEAGE, &[&oid, &transaction, &source.publication]).await? {
            lineage.names.push(TableName { schema: row.try_get(0)?, name: row.try_get(1)? });
            lineage.was_reparented |= row.try_get::<_, bool>(2)?;
            lineage.is_listed |= row.try_get::<_, bool>(3)?;
        }
        Ok(lineage)
    }

    /// Whether the relation may have had another parent at the time of the change.
    fn may_have_moved(&self) -> bool {
        self.names.is_empty() || self.was_reparented
    }
}

/// The captured table that a relation belongs to, or last belonged to.
#[derive(Clone)]
struct Owner {
    name: TableName,
    details: Arc<TableDetails>,
}

type Exclusion = Box<dyn Fn(&TableName) -> bool + Send + Sync>;

/// The selected tables, and the relations that have belonged to them since the connector started.
pub(crate) struct TableTracker {
    source: Source,
    selector: Selector,
    is_excluded: Exclusion,
    originals: Originals,
    bytes_max: Option<usize>,
    tables: TableSet,
    version: String,
    /// `tables` reflects every transaction before this one.
    horizon: Option<u32>,
    owners: BTreeMap<u32, Owner>,
    /// The relations that were logged as not captured. A staging table has a new OID each time, but the same name.
    ignored: BTreeSet<TableName>,
}

impl TableTracker {
    pub(crate) fn new(source: Source, is_excluded: Exclusion, (hides, words): (Hiding, Vec<String>)) -> TableTracker {
        let (selector, (version, horizon, owners, ignored)) = (Selector::new(&source.tables), Default::default());
        TableTracker {
            source,
            selector,
            is_excluded,
            originals: Originals::new(hides, words),
            bytes_max: None,
            tables: TableSet::empty(),
            version,
            horizon,
            owners,
            ignored,
        }
    }

    /// Limits the memory of the tables' descriptions. See [`TableSet::excess`].
    pub(crate) fn with_bytes_max(self, bytes_max: Option<usize>) -> TableTracker {
        TableTracker { bytes_max, ..self }
    }

    pub(crate) fn tables(&self) -> &TableSet {
        &self.tables
    }

    /// A transaction id such that the tables reflect every earlier transaction.
    pub(crate) fn horizon(&self) -> Option<u32> {
        self.horizon
    }

    /// Whether the catalogs have changed since [`reload`](Self::reload). It takes one query.
    pub(crate) async fn is_stale(&mut self, client: &Client) -> Result<bool, ControlError> {
        let (version, horizon) = self.read_version(client).await?;
        if version == self.version {
            self.horizon = Some(horizon);
        }
        Ok(version != self.version)
    }

    async fn read_version(&self, client: &Client) -> Result<(String, u32), ControlError> {
        let catalog = &self.tables.catalog;
        let roots = array(catalog.tables.iter().map(|table| table.root().oid));
        let members = array(catalog.members().map(|member| member.oid));
        let row = client.query_one(VERSION, &[&roots, &members, &self.source.publication]).await?;
        // The stream has only the lower half of a transaction id.
        Ok((row.try_get(0)?, row.try_get::<_, i64>(1)? as u32))
    }

    /// Reads the tables again, and logs the changes that the stream does not show.
    pub(crate) async fn reload(&mut self, client: &Client) -> Result<&TableSet, ControlError> {
        // Read first, so that a change during the other queries makes the tables stale.
        let (version, horizon) = self.read_version(client).await?;
        let selected = self.selector.resolve_at_once(client, &self.is_excluded).await?;
        self.tables.excess = footprint::excess(client, &selected.0, self.bytes_max).await?;
        if self.tables.excess.is_some() {
            return Ok(&self.tables);
        }
        let mut tables = self.tables.next(client, selected, &self.is_excluded, &self.source).await?;
        for warning in tables.changes_since(&self.tables) {
            tracing::warn!("{warning}");
        }
        self.originals.observe(&tables);
        let containers = self.originals.containers(client).await?;
        let exposure = |table: &OutboxTable| {
            let reason = self.originals.exposure(&containers, tables.name(table), &table.relation().columns)?;
            (!is_named(&self.source.tables, tables.name(table))).then_some((table.root().oid, reason))
        };
        tables.exposures =
            tables.catalog.tables.iter().filter(|table| !table.is_listed()).filter_map(exposure).collect();
        if self.owners.len() > REMEMBERED_MAX {
            self.owners.clear();
        }
        for table in &tables.catalog.tables {
            let owner = Owner { name: tables.name(table).clone(), details: Arc::clone(tables.details(table.root())) };
            for member in &table.members {
                // A partition whose changes are sent as its parent's appears in the stream only after it has left.
                if member.published.as_ref().is_some_and(|published| published.sent_as == member.oid) {
                    self.owners.insert(member.oid, owner.clone());
                }
            }
        }
        (self.tables, self.version, self.horizon) = (tables, version, Some(horizon));
        Ok(&self.tables)
    }

    /// Whether the tables have to be reloaded before [`look_up`](Self::look_up). The caller bounds the time.
    pub(crate) async fn is_stale_for(
        &mut self,
        client: &Client,
        relation: &RelationQuery,
    ) -> Result<bool, ControlError> {
        if self.horizon.is_some_and(|horizon| relation.transaction_id.wrapping_sub(horizon).cast_signed() < 0) {
            return Ok(false);
        }
        until_visible(client, relation.transaction_id).await?;
        let is_related = self.owners.contains_key(&relation.oid)
            || self.selects(&relation.name)
            || self.lookalikes(relation).next().is_some()
            || Lineage::load(client, &self.source, relation).await?.names.iter().any(|name| self.selects(name));
        Ok(is_related && self.is_stale(client).await?)
    }

    pub(crate) async fn look_up(&mut self, client: &Client, relation: &RelationQuery) -> Result<Lookup, ControlError> {
        let mut tables = self.tables.catalog.tables.iter();
        let owner = match tables.find(|table| table.members.iter().any(|member| member.oid == relation.oid)) {
            Some(table) => self.owner(table),
            None => match self.former_owner(client, relation).await? {
                Some(owner) => owner,
                None => return Ok(Lookup::NotCaptured),
            },
        };
        let is_partition = owner.details.oid != relation.oid;
        let name = if !is_partition && self.selects(&relation.name) { relation.name.clone() } else { owner.name };
        // The table may have been dropped, or have lost the column, since the change.
        let is_implicit = self.tables.catalog.publication.as_ref().is_some_and(|publication| publication.is_implicit);
        if is_implicit
            && !self.tables.table(owner.details.oid).is_some_and(OutboxTable::is_listed)
            && let Some(reason) =
                self.originals.exposure(&self.originals.containers(client).await?, &name, &relation.columns)
            && !is_named(&self.source.tables, &name)
        {
            if !self.tables.exposures.contains_key(&owner.details.oid) {
                self.ignore(relation, &reason);
            }
            return Ok(Lookup::NotCaptured);
        }
        if relation.columns.iter().all(|column| owner.details.types.get(column.type_id).is_some()) {
            return Ok(Lookup::Captured { name, details: owner.details, is_partition });
        }
        let mut details = Arc::unwrap_or_clone(owner.details);
        let ids = details.columns.iter().map(|column| column.type_id);
        let ids: Vec<u32> = ids.chain(relation.columns.iter().map(|column| column.type_id)).collect();
        details.types = Arc::new(TypeCatalog::load(client, ids).await?);
        Ok(Lookup::Captured { name, details: Arc::new(details), is_partition })
    }

    /// Decides for a relation that is not part of a selected table now.
    async fn former_owner(&mut self, client: &Client, relation: &RelationQuery) -> Result<Option<Owner>, ControlError> {
        if self.selector.skips(client, relation.oid, &relation.name).await? {
            return Ok(None);
        }
        let lineage = Lineage::load(client, &self.source, relation).await?;
        let (name, remembered) = (&relation.name, self.owners.get(&relation.oid));
        let is_selected = self.selects(name);
        let was_owned = match remembered {
            None => false,
            Some(owner) if owner.details.oid != relation.oid => lineage.may_have_moved(),
            Some(_) if is_selected => true,
            Some(_) if (self.is_excluded)(name) => false,
            Some(owner) => match self.tables.catalog.tables.iter().find(|table| *table.name() == owner.name) {
                Some(successor) => named_since(client, successor, relation).await?,
                None => lineage.may_have_moved(),
            },
        };
        if let Some(owner) = remembered.filter(|_| was_owned) {
            return Ok(Some(owner.clone()));
        }
        // Only `owners` knows a former parent: a staging table may have the name and the columns of a partition.
        let parents =
            if lineage.may_have_moved() { self.possible_parents(client, relation).await? } else { Vec::new() };
        if is_selected {
            for parent in &parents {
                let hides = &self.originals.hides;
                let is_exposed = |column: &&String| hides(parent, column) && !hides(name, column);
                if let Some(column) = relation.columns.iter().map(|column| &column.name).find(is_exposed) {
                    let reason = format!(
                        "table {name} may have been part of {parent}, where column {column} is masked or excluded"
                    );
                    self.ignore(relation, &reason);
                    return Ok(None);
                }
                tracing::warn!(table = %name, %parent, "a dropped or detached table may have been part of a captured table; its changes go to a topic of its own");
            }
            let details = TableDetails::load(client, relation.oid).await?;
            let details = details.unwrap_or_else(|| TableDetails::named(relation.oid, name.clone()));
            return Ok(Some(Owner { name: name.clone(), details: Arc::new(details) }));
        }
        if (self.is_excluded)(name) {
            return Ok(None);
        }
        let is_notable = remembered.is_some() || lineage.is_listed || self.lookalikes(relation).next().is_some();
        if is_notable || !parents.is_empty() {
            self.ignore(relation, &format!("the publication covers table {name}, which is not in table.include.list"));
        } else if self.is_newly_ignored(relation) {
            tracing::info!(table = %name, "the publication covers a table that is not in table.include.list; its changes are ignored");
        }
        Ok(None)
    }

    /// Warns once that a relation's changes are ignored.
    fn ignore(&mut self, relation: &RelationQuery, reason: &str) {
        if self.is_newly_ignored(relation) {
            tracing::warn!(table = %relation.name, "changes are ignored: {reason}");
        }
    }

    fn is_newly_ignored(&mut self, relation: &RelationQuery) -> bool {
        self.ignored.len() < REMEMBERED_MAX && self.ignored.insert(relation.name.clone())
    }

    /// The selected tables of which the relation may have been a partition or child.
    async fn possible_parents(
        &self,
        client: &Client,
        relation: &RelationQuery,
    ) -> Result<Vec<TableName>, ControlError> {
        let catalog = &self.tables.catalog;
        let is_via_root = catalog.publication.as_ref().is_some_and(|publication| publication.is_via_root);
        let roots = catalog.tables.iter().map(OutboxTable::root);
        let roots = roots.filter(|root| if root.is_partitioned { !is_via_root } else { root.has_children });
        let oids = array(roots.map(|root| root.oid));
        let columns = serde_json::Value::from_iter(relation.columns.iter().map(|column| &*column.name)).to_string();
        let rows =
            client.query(PARENTS, &[&oids, &columns, &self.source.slot, &relation.is_keyless.to_string()]).await?;
        let oids: Vec<u32> = rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?;
        Ok(oids.iter().filter_map(|oid| self.tables.table(*oid)).map(|table| self.tables.name(table).clone()).collect())
    }

    fn owner(&self, table: &OutboxTable) -> Owner {
        Owner { name: self.tables.name(table).clone(), details: Arc::clone(self.tables.details(table.root())) }
    }

    fn selects(&self, name: &TableName) -> bool {
        self.selector.matches(name) && !(self.is_excluded)(name)
    }

    /// The selected tables whose leading columns the relation has too.
    fn lookalikes(&self, relation: &RelationQuery) -> impl Iterator<Item = &OutboxTable> {
        let has = |name: &str| relation.columns.iter().any(|column| column.name == name);
        self.tables.catalog.tables.iter().filter(move |table| {
            let own = || table.attributes().filter(|attribute| !attribute.is_generated);
            // The table may have gained columns since the change.
            own().take(relation.columns.len()).all(|attribute| has(&attribute.column.name))
        })
    }
}

/// Whether the table got its name only after the relation's change.
async fn named_since(client: &Client, table: &OutboxTable, relation: &RelationQuery) -> Result<bool, ControlError> {
    let oids = array([table.root().oid]);
    Ok(client.query_one(NAMED_SINCE, &[&oids, &relation.transaction_id.to_string()]).await?.try_get(0)?)
}
