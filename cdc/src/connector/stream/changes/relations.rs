//! The relations that a session has described: whether each is captured, and the layout of its records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::capture::{Layout, describe};
use crate::catalog::{CapturedTable, CapturedTables, Lookup, RelationQuery, TableDetails};
use crate::connector::error::{ConnectorError, Ended};
use crate::connector::stream::reader::Reader;
use crate::handle::Connector;
use crate::postgres::TableName;
use crate::postgres::pgoutput::{DescribedRelation, Relation, ReplicaIdentity};
use crate::source::ReplicationSession;
use crate::status::TableCounters;

/// Most relations that are remembered. Beyond it, those that are not captured are forgotten.
const RELATIONS_MAX: usize = 10_000;
/// The approximate memory of a layout, which contains schemas: for each column, and for the rest.
const LAYOUT_COLUMN_BYTES: usize = 1024;
const LAYOUT_BYTES: usize = 8192;

/// The relations of one session, by OID.
pub(super) struct Relations<'a> {
    connector: &'a Connector,
    by_id: BTreeMap<u32, Entry>,
    /// Whether a relation that is not in `by_id` may be one that was forgotten.
    has_forgotten: bool,
    /// The memory of the layouts that may have been built. Beyond its limit they are dropped, and built again when needed.
    layout_bytes: usize,
    /// The captured tables as of the last [`refresh`](Self::refresh).
    tables: CapturedTables,
    /// The tables that the session leaves out although the source captures them.
    refused: BTreeMap<u32, TableName>,
    /// The table of the last chunk.
    snapshotted: Option<(Arc<CapturedTable>, Target)>,
}

struct Entry {
    /// The schema-qualified name in the stream.
    name: Arc<str>,
    described: Arc<DescribedRelation>,
    /// It is looked up at the first change, because the stream also describes partitions whose changes it sends as
    /// their parent's.
    state: Option<Resolved>,
    /// The transaction for which `state` was looked up.
    transaction_id: u32,
}

impl Entry {
    /// Whether the relation was renamed, and another table has the name under which it is captured. The stream does not
    /// show when that happened.
    fn has_successor(&self, tables: &CapturedTables) -> bool {
        let Some(Resolved::Captured(target)) = &self.state else { return false };
        let Relation { schema, name, .. } = &self.described.relation;
        (schema, name) != (&target.name.schema, &target.name.name)
            && !target.is_partition
            && tables.iter().any(|table| table.name == target.name && table.details.oid != target.details.oid)
    }
}

/// Whether a relation's changes are captured.
pub(super) enum Resolved {
    Captured(Box<Target>),
    NotCaptured,
}

/// A table with its columns at one point of the stream.
pub(super) struct Target {
    /// The name under which it is captured.
    pub(super) name: TableName,
    pub(super) described: Arc<DescribedRelation>,
    pub(super) details: Arc<TableDetails>,
    pub(super) is_partition: bool,
    pub(super) counters: Arc<TableCounters>,
    /// Built for the first record. Its schemas are registered.
    pub(super) layout: Option<Box<Layout>>,
}

impl Target {
    fn new(name: TableName, described: Arc<DescribedRelation>, details: Arc<TableDetails>) -> Target {
        Target { name, described, details, is_partition: false, counters: Arc::default(), layout: None }
    }

    /// The table as the catalog describes it.
    pub(super) fn of(table: &CapturedTable) -> Target {
        Target::new(table.name.clone(), Arc::new(describe(table)), Arc::clone(&table.details))
    }

    fn layout_bytes(&self) -> usize {
        LAYOUT_BYTES + LAYOUT_COLUMN_BYTES * self.described.key_flags.len()
    }

    fn counted(self, connector: &Connector) -> Target {
        Target { counters: connector.status.table(&self.name, &connector.capture.topic(&self.name)), ..self }
    }
}

impl<'a> Relations<'a> {
    pub(super) fn new(connector: &'a Connector) -> Relations<'a> {
        let (by_id, tables, refused) = Default::default();
        Relations { connector, by_id, has_forgotten: false, layout_bytes: 0, tables, refused, snapshotted: None }
    }

    /// Takes a description, in place of an earlier one of the same relation.
    pub(super) fn describe(&mut self, described: DescribedRelation) -> Result<(), Ended> {
        let Relation { id, schema, name, .. } = &described.relation;
        if self.by_id.len() >= RELATIONS_MAX && !self.by_id.contains_key(id) {
            self.by_id.retain(|_, entry| !matches!(entry.state, Some(Resolved::NotCaptured)));
            self.has_forgotten = true;
            if self.by_id.len() >= RELATIONS_MAX {
                let reason = format!(
                    "more than {RELATIONS_MAX} captured tables and partitions have changes. Divide them among several connectors"
                );
                return Err(Ended::Fatal(ConnectorError::other(reason)));
            }
        }
        let (id, name) = (*id, format!("{schema}.{name}").into());
        self.by_id.insert(id, Entry { name, described: Arc::new(described), state: None, transaction_id: 0 });
        Ok(())
    }

    /// The relation's name in the stream; `None` if it was forgotten.
    pub(super) fn name(&self, id: u32) -> Result<Option<Arc<str>>, Ended> {
        match self.by_id.get(&id) {
            None if !self.has_forgotten => {
                let reason = format!("a change of table {id} without a preceding Relation message");
                Err(Ended::Fatal(ConnectorError::Protocol(reason)))
            }
            entry => Ok(entry.map(|entry| Arc::clone(&entry.name))),
        }
    }

    /// Looks the relation up, unless that was done since its last description. `None` if it was forgotten.
    pub(super) async fn resolve(
        &mut self,
        id: u32,
        reader: &mut Reader<impl ReplicationSession>,
    ) -> Result<Option<&mut Resolved>, Ended> {
        let limit = self.connector.layout_bytes_max();
        if self.layout_bytes > limit {
            // The count may be too high, because a description replaces a layout, and a skipped change builds none.
            let built = self.targets().filter(|target| target.layout.is_some());
            self.layout_bytes = built.map(|target| target.layout_bytes()).sum();
            if self.layout_bytes > limit / 4 * 3 {
                self.targets().for_each(|target| target.layout = None);
                self.layout_bytes = 0;
            }
        }
        let Some(entry) = self.by_id.get_mut(&id) else { return Ok(None) };
        let transaction_id = reader.transaction_id();
        if entry.state.is_none() || (entry.transaction_id != transaction_id && entry.has_successor(&self.tables)) {
            entry.transaction_id = transaction_id;
            entry.state = Some(Box::pin(look_up(self.connector, &entry.described, &self.refused, reader)).await?);
        }
        if let Some(Resolved::Captured(target)) = &entry.state
            && target.layout.is_none()
        {
            // One layout always fits.
            self.layout_bytes += target.layout_bytes().min(limit);
        }
        Ok(entry.state.as_mut())
    }

    /// Ignores a relation's changes until it is looked up again. Returns the OID and the name of its table.
    pub(super) fn ignore(&mut self, id: u32) -> Option<(u32, TableName)> {
        match self.by_id.get_mut(&id)?.state.replace(Resolved::NotCaptured)? {
            Resolved::Captured(target) => Some((target.details.oid, target.name)),
            Resolved::NotCaptured => None,
        }
    }

    /// The target for the rows of a chunk. Its records have the same schemas as those of the stream.
    pub(super) fn snapshotted(&mut self, table: &Arc<CapturedTable>) -> &mut Target {
        self.snapshotted.take_if(|(known, _)| !Arc::ptr_eq(known, table));
        let connector = self.connector;
        let (_, target) =
            self.snapshotted.get_or_insert_with(|| (Arc::clone(table), Target::of(table).counted(connector)));
        target
    }

    /// Takes the current list of captured tables. PostgreSQL does not describe a table again when only one of its
    /// types changes, as by a new enum label, so such a table is looked up again. The same holds for a partition whose
    /// table is renamed into or within the list, and for every relation whose table is not in it.
    pub(super) fn refresh(&mut self, tables: &CapturedTables, refused: &BTreeMap<u32, TableName>) {
        let before = std::mem::replace(&mut self.tables, Arc::clone(tables));
        self.refused.clone_from(refused);
        if Arc::ptr_eq(&before, tables) {
            return;
        }
        let identity = |table: &CapturedTable| (table.details.oid, table.name.clone());
        let has_same_names = before.iter().map(identity).eq(tables.iter().map(identity));
        let listed: BTreeSet<u32> = tables.iter().map(|table| table.details.oid).collect();
        let stays = |target: &Target| listed.contains(&target.details.oid) && (has_same_names || !target.is_partition);
        for entry in self.by_id.values_mut() {
            entry.state.take_if(|state| !matches!(state, Resolved::Captured(target) if stays(target)));
        }
        let types: BTreeMap<u32, _> = before.iter().map(|table| (table.details.oid, &table.details.types)).collect();
        for details in tables.iter().map(|table| &table.details) {
            if types.get(&details.oid).is_some_and(|types| **types != details.types) {
                for entry in self.by_id.values_mut() {
                    entry.state.take_if(
                        |state| matches!(state, Resolved::Captured(target) if target.details.oid == details.oid),
                    );
                }
            }
        }
    }

    fn targets(&mut self) -> impl Iterator<Item = &mut Target> {
        self.by_id.values_mut().filter_map(|entry| match &mut entry.state {
            Some(Resolved::Captured(target)) => Some(&mut **target),
            _ => None,
        })
    }
}

async fn look_up(
    connector: &Connector,
    described: &Arc<DescribedRelation>,
    refused: &BTreeMap<u32, TableName>,
    reader: &mut Reader<impl ReplicationSession>,
) -> Result<Resolved, Ended> {
    let Relation { id: oid, schema, name, columns } = described.relation.clone();
    let name = TableName { schema, name };
    let is_keyless = described.replica_identity == ReplicaIdentity::Default && !described.key_flags.contains(&true);
    let query = RelationQuery { oid, name, columns, is_keyless, transaction_id: reader.transaction_id() };
    Ok(match reader.look_up(query).await? {
        Lookup::Captured { name, details, .. } if refused.get(&details.oid) == Some(&name) => Resolved::NotCaptured,
        Lookup::Captured { name, details, is_partition } => {
            let target = Target::new(name, Arc::clone(described), details).counted(connector);
            Resolved::Captured(Box::new(Target { is_partition, ..target }))
        }
        Lookup::NotCaptured => Resolved::NotCaptured,
    })
}
