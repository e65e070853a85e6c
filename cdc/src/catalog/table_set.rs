//! The tables that a table connector selects at one moment, and how they differ from those of an earlier moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{
    Attribute, CapturedTable, Catalog, ColumnDetails, Member, OutboxTable, Source, Storage, TableDetails, TypeCatalog,
    load_members, publication, storage,
};
use crate::postgres::pgoutput::Column;
use crate::postgres::{Client, ControlError, TableName};

/// The selected tables, whether or not they are published yet.
#[derive(Debug, Clone)]
pub(crate) struct TableSet {
    /// Each table with its partitions. An inheritance child is a table of its own.
    pub(crate) catalog: Catalog,
    /// The name by which each table was last selected, which a table keeps when it is renamed out of the lists.
    names: BTreeMap<u32, TableName>,
    /// Pairs of a selected table and an inheritance child that is captured only because it descends from it.
    pub(crate) children: Vec<(u32, u32)>,
    /// The cause and the fix, if the selected tables do not fit into the memory budget. They were then not read, and this
    /// set is the previous one.
    pub(crate) excess: Option<String>,
    /// The tables that nobody has chosen by name and that would expose hidden data, each with the cause and the fix.
    pub(crate) exposures: BTreeMap<u32, String>,
    /// Every member's details. Those of a partition have no columns.
    details: BTreeMap<u32, Arc<TableDetails>>,
    storage: BTreeMap<u32, Arc<Storage>>,
}

impl TableSet {
    pub(super) fn empty() -> TableSet {
        let catalog = Catalog { tables: Vec::new(), unmatched: Vec::new(), publication: None };
        TableSet {
            catalog,
            names: BTreeMap::new(),
            children: Vec::new(),
            excess: None,
            exposures: BTreeMap::new(),
            details: BTreeMap::new(),
            storage: BTreeMap::new(),
        }
    }

    /// Reads the tables `selected`, and those of this set that were renamed and whose name no other table has taken.
    pub(super) async fn next(
        &self,
        client: &Client,
        (selected, unmatched): (Vec<(u32, TableName)>, Vec<TableName>),
        is_excluded: impl Fn(&TableName) -> bool,
        source: &Source,
    ) -> Result<TableSet, ControlError> {
        let (mut oids, taken): (BTreeSet<u32>, BTreeSet<TableName>) = selected.iter().cloned().unzip();
        let missing = self.catalog.tables.iter().filter(|table| {
            let oid = table.root().oid;
            !oids.contains(&oid) && !taken.contains(self.name(table)) && self.children.iter().all(|pair| pair.1 != oid)
        });
        let names: BTreeMap<u32, TableName> =
            missing.map(|table| (table.root().oid, self.name(table).clone())).chain(selected).collect();
        oids.extend(names.keys());

        let (mut groups, mut children, mut seen) = (BTreeMap::<u32, Vec<Member>>::new(), Vec::new(), BTreeSet::new());
        for (ancestor, member) in load_members(client, &Vec::from_iter(oids.iter().copied())).await? {
            let topmost = member.partition_path.iter().map(|(oid, _)| *oid).rfind(|oid| oids.contains(oid));
            if topmost.is_none() {
                children.push((ancestor, member.oid));
            }
            if seen.insert(member.oid) {
                groups.entry(topmost.unwrap_or(member.oid)).or_default().push(member);
            }
        }
        for (root, members) in &mut groups {
            members.sort_by_key(|member| member.oid != *root);
        }
        groups.retain(|root, members| members[0].oid == *root && !is_excluded(&members[0].name));

        let details = load_details(client, &groups, &self.details).await?;
        let table = |(root, mut members): (u32, Vec<Member>)| {
            // A relation may have been dropped between two queries.
            members.retain(|member| details.contains_key(&member.oid));
            Some(OutboxTable { members, attributes: Vec::new(), details: Some(Arc::clone(details.get(&root)?)) })
        };
        let mut tables: Vec<OutboxTable> = groups.into_iter().filter_map(table).collect();
        tables.sort_by(|one, other| one.name().cmp(other.name()));
        let storage = storage::load(client, &tables, source).await?;
        // A partition that was dropped meanwhile is in no fingerprint, so its changes must not find it among the members.
        let stored: BTreeSet<u32> =
            storage.values().flat_map(|table| &table.relations).map(|relation| relation.oid).collect();
        tables.retain(|table| stored.contains(&table.root().oid));
        for table in &mut tables {
            table.members.retain(|member| stored.contains(&member.oid));
        }
        let publication = publication::load(client, &source.publication, &mut tables).await?;
        Ok(TableSet {
            catalog: Catalog { tables, unmatched, publication },
            names,
            children,
            excess: None,
            exposures: BTreeMap::new(),
            details,
            storage,
        })
    }

    /// The name in a table's topic and records.
    pub(crate) fn name<'a>(&'a self, table: &'a OutboxTable) -> &'a TableName {
        self.names.get(&table.root().oid).unwrap_or(table.name())
    }

    /// The details of one of this set's members.
    pub(crate) fn details(&self, member: &Member) -> &Arc<TableDetails> {
        &self.details[&member.oid]
    }

    pub(crate) fn table(&self, oid: u32) -> Option<&OutboxTable> {
        self.catalog.tables.iter().find(|table| table.root().oid == oid)
    }

    /// A table as it is captured, or will be once it is published.
    pub(crate) fn describe(&self, table: &OutboxTable) -> CapturedTable {
        CapturedTable {
            name: self.name(table).clone(),
            details: Arc::clone(self.details(table.root())),
            is_partitioned: table.root().is_partitioned,
            partitions: table.members[1..].iter().map(|member| member.oid).collect(),
            secret_columns: Vec::new(),
            excluded_columns: Vec::new(),
            columns: table.relation().columns,
            row_filter: table.row_filter(),
            publication_entry: table.root().published.as_ref().map_or(0, |published| published.entry),
            storage: Arc::clone(&self.storage[&table.root().oid]),
        }
    }

    /// The tables that the stream sends completely.
    pub(crate) fn captured(&self) -> Vec<CapturedTable> {
        let is_sent = |table: &&OutboxTable| table.is_published() && table.leaves().all(|leaf| leaf.is_logged);
        let mut tables: Vec<CapturedTable> =
            self.catalog.tables.iter().filter(is_sent).map(|table| self.describe(table)).collect();
        tables.sort_by(|one, other| one.name.cmp(&other.name));
        tables
    }

    /// Warnings about the tables that were dropped or renamed since `earlier`.
    pub(super) fn changes_since(&self, earlier: &TableSet) -> Vec<String> {
        let mut warnings = Vec::new();
        for old in &earlier.catalog.tables {
            let name = earlier.name(old);
            let Some(new) = self.table(old.root().oid) else {
                if self.catalog.tables.iter().all(|table| self.name(table) != name) {
                    warnings.push(format!("table {name} was dropped, or is no longer selected as a table of its own. Its remaining changes are published, but no deletes for its rows"));
                }
                continue;
            };
            if new.name() != old.name() {
                let (old, current) = (old.name(), new.name());
                warnings.push(match self.name(new) {
                    kept if kept != current => format!("table {old} was renamed to {current} and is still published as {kept}. Update table.include.list and the column options before the next start; it then gets a new topic"),
                    _ => format!("table {old} was renamed to {current}, and its changes go to the topic of that name"),
                });
            }
        }
        warnings
    }
}

/// Details that have not changed are shared with `earlier`, because the stream keeps using those.
async fn load_details(
    client: &Client,
    groups: &BTreeMap<u32, Vec<Member>>,
    earlier: &BTreeMap<u32, Arc<TableDetails>>,
) -> Result<BTreeMap<u32, Arc<TableDetails>>, ControlError> {
    let members: Vec<u32> = groups.values().flatten().map(|member| member.oid).collect();
    let details = TableDetails::load_all(client, members, Vec::from_iter(groups.keys().copied())).await?;
    let ids: Vec<u32> = details.values().flat_map(|table| &table.columns).map(|column| column.type_id).collect();
    let types = Arc::new(TypeCatalog::load(client, ids).await?);
    let types =
        earlier.values().next().map(|table| Arc::clone(&table.types)).filter(|same| *same == types).unwrap_or(types);
    let with_types = |(oid, table)| {
        let table = TableDetails { types: Arc::clone(&types), ..table };
        (oid, earlier.get(&oid).filter(|same| ***same == table).map_or_else(|| Arc::new(table), Arc::clone))
    };
    Ok(details.into_iter().map(with_types).collect())
}

pub(super) fn attribute(details: &ColumnDetails) -> Attribute {
    let ColumnDetails { ref name, type_id, type_modifier, is_generated, is_virtual, .. } = *details;
    Attribute {
        column: Column { name: name.clone(), type_id, type_modifier },
        type_name: String::new(),
        is_generated,
        is_virtual,
        is_identity: false,
    }
}

impl OutboxTable {
    /// Whether the publication lists the table by name.
    pub(super) fn is_listed(&self) -> bool {
        self.root().published.as_ref().is_some_and(|published| published.entry != 0)
    }

    /// Whether the publication covers the table and every partition of it.
    pub(crate) fn is_published(&self) -> bool {
        let is_published = |member: &Member| member.published.is_some();
        self.members.iter().any(is_published) && self.leaves().all(is_published)
    }
}
