//! Whether the stream will contain every row of the outbox tables.

use super::CheckFailure;
use crate::catalog::{Catalog, Member, OutboxTable, Source};

pub(crate) fn check(catalog: &Catalog, source: &Source) -> Vec<CheckFailure> {
    let name = source.publication.clone();
    let Some(publication) = &catalog.publication else { return vec![CheckFailure::NoPublication { name }] };
    let mut failures = Vec::new();
    if !publication.publishes_inserts {
        failures.push(CheckFailure::NoInserts { name });
    }
    failures.extend(catalog.unmatched.iter().map(|entry| CheckFailure::NoTable { table: entry.clone() }));
    for table in &catalog.tables {
        let is_left_out = table.members.iter().all(|member| member.published.is_none());
        let members = table.members.iter().filter(|member| match is_left_out {
            // One failure: adding a table to a publication adds its descendants too.
            true => member.oid == table.root().oid || !member.is_logged,
            false => !member.is_partitioned,
        });
        failures.extend(members.filter_map(|member| failure(catalog, table, member, &source.publication)));
    }
    failures
}

fn failure(catalog: &Catalog, outbox: &OutboxTable, member: &Member, publication: &str) -> Option<CheckFailure> {
    let (table, publication) = (member.name.clone(), publication.to_owned());
    match &member.published {
        _ if !member.is_logged => Some(CheckFailure::NotLogged { table, outbox: outbox.name().clone() }),
        None if catalog.publication.as_ref().is_some_and(|it| it.has_all_tables) => {
            Some(CheckFailure::Excepted { table, publication })
        }
        None => Some(CheckFailure::NotPublished { table, publication }),
        Some(published) if published.sent_as == member.oid => None,
        Some(published) if catalog.members().any(|member| member.oid == published.sent_as) => None,
        Some(_) => Some(CheckFailure::PublishedAsParent { table, publication }),
    }
}
