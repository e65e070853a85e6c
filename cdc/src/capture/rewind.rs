//! Takes a table's details back to the time of a change, as far as the stream's description of its columns proves.
//!
//! The stream lists columns in the order of their numbers. A rename keeps a column's number, a new column gets a higher
//! one than all before it, and a dropped column leaves a gap.

use super::layout::Table;
use crate::catalog::TableDetails;
use crate::postgres::pgoutput::ReplicaIdentity;

/// The details with the former names of renamed identity columns, and without the keys on columns that were added later.
pub(super) fn rewind(table: &Table<'_>) -> TableDetails {
    let (mut details, described) = (table.details.clone(), &table.relation.relation.columns);
    restore_names(table, &mut details);
    // A described column that is gone may have been the key.
    let numbers: Option<Vec<i16>> = described.iter().map(|column| Some(details.column(&column.name)?.number)).collect();
    let Some(last) = numbers.and_then(|numbers| numbers.into_iter().max()) else { return details };
    let added = details.columns.iter().filter(|column| column.number > last && !column.is_generated);
    let is_later = |key: &[String]| added.clone().any(|column| key.contains(&column.name));
    details.unique_indexes.retain(|index| !is_later(&index.columns));
    if is_later(&details.primary_key) {
        details.primary_key.clear();
    }
    details
}

fn restore_names(table: &Table<'_>, details: &mut TableDetails) {
    let Table { relation, details: current, .. } = *table;
    let described = &relation.relation.columns;
    let is_gone = |index: &usize| described.get(*index).is_some_and(|column| current.column(&column.name).is_none());
    // A partition may have its columns in another order than its table.
    if relation.relation.id != current.oid && (0..described.len()).filter(is_gone).count() > 1 {
        return;
    }
    // The index after the last described column that was matched, and that column's number.
    let (mut next, mut matched) = (0, 0);
    for column in &mut details.columns {
        if let Some(index) = described.iter().position(|described| described.name == column.name) {
            (next, matched) = (index + 1, column.number);
            continue;
        }
        // After a gap, the described column may be the dropped one, unless it is the only one before a later column.
        let following = described.get(next + 1).and_then(|following| current.column(&following.name));
        let is_in_place = column.number == matched + 1 || following.is_some_and(|later| later.number > column.number);
        // Any other column may be missing because of the publication's column list.
        let is_sent = relation.replica_identity == ReplicaIdentity::Full
            || current.unique_indexes.iter().any(|index| index.columns.contains(&column.name));
        if is_gone(&next) && relation.key_flags[next] && is_in_place && is_sent && !column.is_generated {
            let indexed = details.unique_indexes.iter_mut().flat_map(|index| &mut index.columns);
            for name in indexed.chain(&mut details.primary_key).filter(|name| **name == column.name) {
                name.clone_from(&described[next].name);
            }
            column.name.clone_from(&described[next].name);
            (next, matched) = (next + 1, column.number);
        }
    }
}
