//! Whether a table's replica identity fits its record key and the publication.
//!
//! PostgreSQL rejects the application's updates and deletes on a published table whose identity is missing or does not
//! fit the publication, so a table is checked before it is published.

use crate::catalog::{Identity, Member, OutboxTable, TableDetails, TableSet};
use crate::postgres::quoting::identifier;

const REJECTS: &str = "PostgreSQL rejects its updates and deletes while it is published";

/// The problems of `table`, whose records have the columns `key` as their key. `version` is the server's major version.
pub(super) fn problems(tables: &TableSet, table: &OutboxTable, key: &[String], version: i32) -> Vec<String> {
    let (root, publication) = (tables.details(table.root()), tables.catalog.publication.as_ref());
    let sent = sent_columns(tables, table, version);
    let is_sent = |name: &String| sent.contains(name);
    let unsent = |column: &str, role: &str| {
        format!(
            "column {column} of table {} is part of {role}, but is not in the stream. Add it to the publication's column list if there is one. A generated column must be stored, and needs PostgreSQL 18 and a publication with publish_generated_columns = stored",
            table.name()
        )
    };
    let mut problems =
        Vec::from_iter(key.iter().find(|name| !is_sent(name)).map(|name| unsent(name, "the record key")));
    if publication.is_some_and(|publication| !publication.publishes_updates && !publication.publishes_deletes) {
        return problems;
    }
    // The stream describes a partition's old row by the identity of the table that it is sent as.
    let is_via_root = table.root().is_partitioned && publication.is_none_or(|publication| publication.is_via_root);
    let mut required = key.to_vec();
    required.extend(root.identity_index().filter(|_| is_via_root).into_iter().flat_map(|index| index.columns.clone()));
    let needs_full = is_via_root
        && (root.identity == Identity::Full || (root.identity_index().is_none() && root.unique_indexes.is_empty()));
    for member in is_via_root.then(|| table.root()).into_iter().chain(table.leaves()) {
        let details = tables.details(member);
        problems.extend(unusable(member, details, root, &required, needs_full));
        // Earlier versions accept an identity with generated columns that are not published.
        let in_identity = |name: &String| details.identity_index().is_none_or(|index| index.columns.contains(name));
        let mut generated = root.columns.iter().filter(|column| column.is_generated && version >= 18);
        if problems.is_empty()
            && let Some(column) = generated.find(|column| in_identity(&column.name) && !is_sent(&column.name))
        {
            problems.push(unsent(&column.name, "the replica identity"));
        }
    }
    problems
}

/// The columns that the stream sends, or will send once setup has published the table.
pub(super) fn sent_columns(tables: &TableSet, table: &OutboxTable, version: i32) -> Vec<String> {
    if table.is_published() {
        return table.relation().columns.into_iter().map(|column| column.name).collect();
    }
    let sends_generated =
        tables.catalog.publication.as_ref().map_or(version >= 18, |existing| existing.sends_generated);
    let columns = tables.details(table.root()).columns.iter();
    let sent = columns.filter(|column| !column.is_generated || (sends_generated && !column.is_virtual));
    sent.map(|column| column.name.clone()).collect()
}

/// The risk of publishing a partitioned table whose new partitions have no identity. They inherit only a primary key.
pub(super) fn new_partition_risk(tables: &TableSet, table: &OutboxTable) -> Option<String> {
    let (root, publication) = (tables.details(table.root()), tables.catalog.publication.as_ref());
    let has_key = root.unique_indexes.iter().any(|index| index.columns == root.primary_key && !index.is_deferrable);
    let needs_identity =
        publication.is_none_or(|publication| publication.publishes_updates || publication.publishes_deletes);
    (table.root().is_partitioned && needs_identity && !has_key).then(|| {
        format!(
            "partitioned table {} has no primary key, or a deferrable one, so a new partition has no replica identity, and {REJECTS}. Add a primary key, or set REPLICA IDENTITY on each partition in the transaction that creates it",
            table.name()
        )
    })
}

/// Why setup does not add a table with that risk to `publication`. Only the user can accept it.
pub(super) fn publishing_refusal(tables: &TableSet, table: &OutboxTable, publication: &str) -> Option<String> {
    let risk = new_partition_risk(tables, table).filter(|_| !table.is_published())?;
    let (publication, table) = (identifier(publication), table.name().quoted());
    let statement = match tables.catalog.publication {
        Some(_) => format!("ALTER PUBLICATION {publication} ADD TABLE ONLY {table}"),
        None => {
            format!("CREATE PUBLICATION {publication} FOR TABLE ONLY {table} WITH (publish_via_partition_root = true)")
        }
    };
    Some(format!(
        "{risk}. In that case publish the table yourself, once its existing partitions have an identity: `{statement}`"
    ))
}

/// What is wrong with the identity of one relation, which must contain the columns `required`.
fn unusable(
    member: &Member,
    details: &TableDetails,
    root: &TableDetails,
    required: &[String],
    needs_full: bool,
) -> Option<String> {
    let (table, published) = (&member.name, member.published.clone().unwrap_or_default());
    let index = details.identity_index();
    let is_listed = |columns: &[String]| {
        published.columns.as_ref().is_none_or(|list| columns.iter().all(|name| list.contains(name)))
    };
    let lacking = |columns: &[String]| {
        columns.iter().find(|name| index.is_some_and(|index| !index.columns.contains(name))).cloned()
    };
    let cause = match (details.identity, index) {
        (Identity::Full, _) if published.columns.is_none() => return None,
        (Identity::Full, _) => {
            return Some(format!(
                "table {table} has REPLICA IDENTITY FULL and a column list in the publication, so {REJECTS}. Publish it without the list, and use column.exclude.list"
            ));
        }
        (_, Some(index)) if !is_listed(&index.columns) => {
            return Some(format!(
                "the publication's column list for table {table} lacks a column of its replica identity ({}), so {REJECTS}. Add the column to the list",
                index.columns.join(", ")
            ));
        }
        (Identity::Nothing, _) => format!("has REPLICA IDENTITY NOTHING, so {REJECTS}"),
        (Identity::Index, None) => format!("has no replica identity since its index was dropped, so {REJECTS}"),
        (_, None) if details.primary_key.is_empty() => {
            format!("has no primary key or other replica identity, so {REJECTS}")
        }
        (_, None) => format!("has a deferrable primary key, which cannot be its replica identity, so {REJECTS}"),
        _ if needs_full => format!("must log whole old rows, as its partitioned table {} does", root.name),
        _ => match (lacking(&published.filter_columns), lacking(required)) {
            (Some(column), _) => {
                format!("has a replica identity without column {column} of the publication's row filter, so {REJECTS}")
            }
            (None, Some(column)) => {
                format!("has a replica identity without key column {column}, so its deletes would lack their key")
            }
            (None, None) => return None,
        },
    };
    let is_required = |name: &String| root.column(name).is_some_and(|column| !column.is_nullable);
    let usable = details.unique_indexes.iter().find(|index| {
        let covers = required.iter().chain(&published.filter_columns).all(|name| index.columns.contains(name));
        covers && !needs_full && !index.is_deferrable && index.columns.iter().all(is_required)
    });
    let identity = match usable {
        Some(index) if index.columns == details.primary_key => "DEFAULT".to_owned(),
        Some(index) => format!("USING INDEX {}", identifier(&index.name)),
        None => "FULL".to_owned(),
    };
    Some(format!("table {table} {cause}. Run `ALTER TABLE {} REPLICA IDENTITY {identity}`", table.quoted()))
}
