//! Reports the rows of a table that has become an outbox, if the stream has passed them or never had them.

use crate::catalog::{Catalog, OutboxTable, Selector};
use crate::config::ConnectorConfig;
use crate::handle::Connector;
use crate::postgres::profile::LOOKUP;
use crate::postgres::{Control, ControlError, TableName, ask};
use crate::progress::anchor::Anchor;
use crate::progress::mark::Mark;
use crate::source::stored::{TransactionIds, widen};

/// Records a gap for each table that the settings have gained since the stored mark, and that has earlier rows. It must
/// precede [`set_mark`](super::start::set_mark), which forgets the former settings.
pub(super) async fn report_earlier_rows(connector: &Connector) -> Result<(), ControlError> {
    let progress = connector.status.progress();
    let Some(mark) = progress.mark().filter(|mark| mark.scope != super::start::mark_scope(connector)) else {
        return Ok(());
    };
    // `pillion dev` republishes such rows by itself.
    if connector.tolerates_missing_columns {
        return Ok(());
    }
    let control = Control::connect(&connector.postgres).await?;
    let catalog = Catalog::of(control.client(), &connector.tables, &connector.publication).await?;
    let (anchor, next) = (progress.anchor(), control.next_transaction().await?.cast_unsigned());

    for table in &catalog.tables {
        let joined = table.root().published.as_ref().and_then(|it| it.added_by).map(|xid| widen(xid as u32, next));
        let has_had_events = table
            .members
            .iter()
            .map(|member| member.name.to_string())
            .any(|name| progress.has_had_key(&name) || anchor.current.witnesses.contains_key(&name));
        if has_had_events || !is_new(joined, &mark, &anchor, &catalog) {
            continue;
        }
        let is_passed = TransactionIds::Xmin { next }.below(joined.unwrap_or(0).max(anchor.current.horizon.xid));
        if has_rows(&control, table, &is_passed).await {
            progress
                .added_table_had_rows(format!("table {} had rows when it was added to the connector", table.name()));
        }
    }
    Ok(())
}

/// Whether a table without events is new to the connector. A renamed outbox has an older entry in the publication. If the
/// publication has no entries, the former name of such a table still has a witness.
fn is_new(joined: Option<u64>, mark: &Mark, anchor: &Anchor, catalog: &Catalog) -> bool {
    match joined {
        Some(joined) => joined.cast_signed() >= mark.since,
        None => {
            anchor.current.witnesses.keys().all(|name| catalog.members().any(|member| member.name.to_string() == *name))
        }
    }
}

/// A table that cannot be searched may have such rows.
async fn has_rows(control: &Control, table: &OutboxTable, condition: &str) -> bool {
    let query = format!("{LOOKUP} SELECT FROM {} WHERE {condition} LIMIT 1", table.name().quoted());
    !ask(control.client(), &query).await.is_ok_and(|rows| rows.is_empty())
}

/// The cause of a gap for a table with an outbox's columns whose rows the stream skips, unless something else may publish them.
/// The setup adds a table to the connector's publication before a restart adds it to the connector.
pub(super) async fn cause_of_skipped_rows(
    config: &ConnectorConfig,
    oid: u32,
    table: &TableName,
) -> Result<Option<String>, ControlError> {
    let is_configured = config.deployment.configured.iter().any(|(_, tables)| Selector::new(tables).matches(table));
    if is_configured || config.tolerates_missing_columns || !config.publication.starts_with("pillion") {
        return Ok(None);
    }
    // A publication of deletes also serves a table connector, and another slot may read this one.
    let query = "select from pg_publication p join pg_publication_rel on prpubid = p.oid
        where pubname = $1 and prrelid = $2::oid and not puballtables and not pubdelete
          and not exists (select from pg_replication_slots where database = current_database() and not temporary
              and slot_name <> $3 and slot_name !~ '_backup_[0-9a-f]{8}_[0-9]+$'
              and not exists (select from pg_publication other where other.oid <> p.oid
                  and starts_with(obj_description(other.oid, 'pg_publication'), 'pillion: slot ' || slot_name || ' made at ')))";
    let control = Control::connect(&config.postgres).await?;
    let is_lost = control.client().query_opt(query, &[&config.publication, &oid.to_string(), &config.slot]).await?;
    Ok(is_lost.map(|_| format!("the connector skipped rows of table {table}, which was in its publication before it was added to the connector")))
}
