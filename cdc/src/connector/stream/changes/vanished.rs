//! Finds a partition, a column or an enum label that a change has and its table no longer has. It may have come and gone
//! between two fingerprints.

use super::relations::Target;
use crate::capture::snapshot::{Cause, Snapshotter};
use crate::catalog::{CapturedTable, TypeKind};
use crate::config::ConnectorConfig;
use crate::postgres::pgoutput::{Cell, Change, Column};

/// `described` is the table or partition that the change was made in, if the stream has just described it. Unless the table's
/// description reflects the change's transaction, it may lack a label that is merely new.
pub(super) fn find(
    config: &ConnectorConfig,
    snapshotter: &Snapshotter,
    target: &Target,
    described: Option<u32>,
    (is_reflected, change): (bool, &Change),
) -> Option<Cause> {
    let (table, columns) = (snapshotter.tables().get(&target.details.oid)?, &target.described.relation.columns);
    let is_published = |column: &Column| config.capture.includes(&table.name, &column.name);
    if let Some(relation) = described {
        if table.is_partitioned && relation != table.details.oid && !table.partitions.contains(&relation) {
            return Some(Cause::PartitionRemoved);
        }
        let numbers = columns
            .iter()
            .filter(|column| is_published(column))
            .map(|column| table.details.column(&column.name).map(|known| known.number));
        // A partition may have its columns in another order.
        if numbers.collect::<Option<Vec<_>>>().is_none_or(|numbers| !target.is_partition && !numbers.is_sorted()) {
            return Some(Cause::Columns);
        }
    }
    let (Change::Insert { new } | Change::Update { new, .. }) = change else { return None };
    let is_gone = |(column, cell): (&Column, &Cell)| lacks_label(table, column, cell) && is_published(column);
    let gone =
        (is_reflected && !table.storage.labels.is_empty()).then(|| columns.iter().zip(new).position(is_gone))??;
    Some(if target.described.key_flags[gone] { Cause::Rewritten } else { Cause::Columns })
}

fn lacks_label(table: &CapturedTable, column: &Column, cell: &Cell) -> bool {
    let (Cell::Text(text), Some(TypeKind::Enum { labels })) =
        (cell, table.details.types.get(column.type_id).map(|known| &known.kind))
    else {
        return false;
    };
    labels.iter().all(|label| label.as_bytes() != text)
}
