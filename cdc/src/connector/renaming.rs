//! Refuses a new slot or publication for tables that were published through another, which would skip events.
//!
//! Both default names depend on the connector's section, so renaming or moving a connector changes them.

use crate::catalog::Selector;
use crate::config::{ConnectorConfig, Delivery, SourceMode};
use crate::handle::Connector;
use crate::postgres::{Control, ControlError, TableName};
use crate::progress::SourceName;
use crate::publish::{Cluster, PublishError};
use crate::source::polling::identity::system_id;
use crate::source::{ReplicationError, of_control};

/// Each slot with the tables of its publication: the one that records its creation, or the default one, or else `$1`.
/// `pg_publication_tables` would wait for a lock on any of those tables. `pg_depend` has both tables and schemas.
const SLOTS: &str = "SELECT slot_name::text, active, pubname::text, puballtables, pubdelete,
        ARRAY(SELECT unnest(ARRAY[nspname, relname]::text[]) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relkind IN ('r', 'p') AND relpersistence = 'p' AND c.oid >= 16384 AND (puballtables OR ARRAY[c.oid, n.oid] &&
                ARRAY(SELECT target.refobjid FROM pg_depend entry JOIN pg_depend target USING (classid, objid)
                    WHERE entry.refclassid = 'pg_publication'::regclass AND entry.refobjid = p.oid)) LIMIT 20000),
        EXISTS (SELECT FROM pg_publication WHERE pubname = $1),
        (NOT active AND slot_name = regexp_replace(pubname, '^pillion_(outbox|tables(?=_))', 'pillion')
            AND confirmed_flush_lsn = substring(obj_description(p.oid, 'pg_publication'),
                '^pillion: slot ' || slot_name || ' made at ([0-9A-F]{1,8}/[0-9A-F]{1,8})$')::pg_lsn) IS TRUE
    FROM pg_replication_slots, LATERAL (SELECT * FROM pg_publication, array_position(ARRAY[
            starts_with(obj_description(oid, 'pg_publication'), 'pillion: slot ' || slot_name || ' made at '),
            slot_name = regexp_replace(pubname, '^pillion_(outbox|tables(?=_))', 'pillion'), pubname = $1], true) rank
        WHERE rank IS NOT NULL ORDER BY rank LIMIT 1) p
    WHERE database = current_database() AND plugin = 'pgoutput' AND NOT temporary
        AND slot_name !~ '_backup_[0-9a-f]{8}_[0-9]+$|^pillion_spare_' ORDER BY 1 LIMIT 100";

/// Tells the connectors of one configuration about each other, which turns the check on.
pub fn introduce(connectors: Vec<&mut ConnectorConfig>) {
    let all = Vec::from_iter(connectors.iter().map(|config| (config.slot.clone(), config.tables.clone())));
    connectors.into_iter().for_each(|config| config.deployment.configured.clone_from(&all));
}

/// The reason not to create the connector's slot or publication, as far as the database alone shows one.
///
/// # Errors
/// When the database cannot be queried.
pub async fn former_connector(config: &ConnectorConfig) -> Result<Option<String>, ControlError> {
    let slots =
        if applies(config) { read_slots(&Control::connect(&config.postgres).await?, config).await? } else { vec![] };
    Ok(match slots.iter().find(|slot| slot.name == config.slot) {
        Some(own) => own.refusal(config),
        None => slots.iter().find_map(|slot| slot.refusal(config)),
    })
}

/// Fails the first start of a connector whose tables another slot has published to the same cluster, or has yet to publish.
pub(super) async fn check(connector: &Connector, cluster: &impl Cluster) -> Result<(), ReplicationError> {
    if !applies(connector) || connector.status.snapshot().sessions > 0 {
        return Ok(());
    }
    let control = match Control::connect(&connector.postgres).await {
        // It has no slots, and the source decides whether to wait for it.
        Err(error) if error.is_missing_database() => return Ok(()),
        connected => connected.map_err(of_control)?,
    };
    let slots = read_slots(&control, connector).await.map_err(of_control)?;
    let has_progress = async |slot: &str| {
        if connector.delivery == Delivery::AtLeastOnce {
            return Ok(slots.iter().any(|it| it.name == slot));
        }
        let system_id = system_id(&control, connector).await.map_err(of_control)?;
        match cluster.stored_progress(&SourceName { system_id, slot: slot.to_owned() }).await {
            Ok(progress) => Ok(progress.is_some()),
            // The ACLs may hide another connector's progress.
            Err(PublishError::Refused(_)) => Ok(false),
            Err(error) => Err(ReplicationError::Lost(error.into())),
        }
    };
    // An active slot may be the former process's in a rolling update, or a neighbour's that reads only some of its tables.
    let may_be_former = |slot: &&Slot| !slot.is_active || !(slot.has_new_publication || slot.is_for_all_tables);
    let lacks_default_slot =
        !connector.deployment.has_named_slot && slots.iter().all(|slot| slot.name != connector.slot);
    for slot in slots.iter().filter(may_be_former) {
        let has_never_run = lacks_default_slot && slot.is_unread_default;
        if let Some(refusal) = slot.refusal(connector)
            && (slot.name == connector.slot
                || (!has_progress(&connector.slot).await? && (has_never_run || has_progress(&slot.name).await?)))
            // A neighbour may have started meanwhile.
            && read_slots(&control, connector).await.map_err(of_control)?.iter().filter(may_be_former).any(|it| it.name == slot.name)
        {
            return Err(ReplicationError::Halted(refusal));
        }
    }
    Ok(())
}

/// A polling connector without progress refuses a table with rows by itself. A Debezium file's names do not depend
/// on its section, and several services may share its publication.
pub(crate) fn applies(config: &ConnectorConfig) -> bool {
    !config.deployment.configured.is_empty()
        && config.debezium.is_none()
        && !config.adopt_slot
        && config.source_options.mode != SourceMode::Polling
}

#[derive(Default)]
struct Slot {
    name: String,
    is_active: bool,
    publication: String,
    is_for_all_tables: bool,
    has_deletes: bool,
    tables: Vec<TableName>,
    /// Whether the publication of the connector that is being checked exists.
    has_new_publication: bool,
    /// Whether it was set up under a default name, and no connector has read from it.
    is_unread_default: bool,
}

async fn read_slots(control: &Control, config: &ConnectorConfig) -> Result<Vec<Slot>, ControlError> {
    let mut slots = Vec::new();
    for row in control.client().query(SLOTS, &[&config.publication]).await? {
        let names: Vec<String> = row.try_get(5)?;
        slots.push(Slot {
            name: row.try_get(0)?,
            is_active: row.try_get(1)?,
            publication: row.try_get(2)?,
            is_for_all_tables: row.try_get(3)?,
            has_deletes: row.try_get(4)?,
            tables: names.as_chunks().0.iter().cloned().map(|[schema, name]| TableName { schema, name }).collect(),
            has_new_publication: row.try_get(6)?,
            is_unread_default: row.try_get(7)?,
        });
    }
    Ok(slots)
}

impl Slot {
    fn configured_tables<'a>(&self, config: &'a ConnectorConfig) -> Option<&'a [TableName]> {
        config.deployment.configured.iter().find(|(slot, _)| *slot == self.name).map(|(_, tables)| &tables[..])
    }

    fn refusal(&self, config: &ConnectorConfig) -> Option<String> {
        let (Self { name, publication, .. }, own) = (self, Selector::new(&config.tables));
        // Naming another slot asks for a new stream, unless `on.gap=recover` asks for every row.
        if *name != config.slot && config.deployment.has_named_slot && !config.recovers() {
            return None;
        }
        let is_same_kind = self.has_deletes == config.capture.is_enabled() || *publication == config.publication;
        let mut shared = self.tables.iter().filter(|table| is_same_kind && own.matches(table));
        let Some(kept) = self.configured_tables(config).map(Selector::new) else {
            return Some(format!(
                "slot {name} has the unpublished events of {}, which slot {} would skip. If this connector was renamed \
                 or moved into a section, set its slot.name = \"{name}\" and publication.name = \"{publication}\". If \
                 it is an additional one, run once with --set adopt.slot=true",
                shared.next()?,
                config.slot
            ));
        };
        if self.has_new_publication {
            return None;
        }
        if *name == config.slot {
            let fix = format!("Set the connector's publication.name = \"{publication}\"");
            return shared.next().map(|_| format!("slot {name} cannot be read through a new publication. {fix}"));
        }
        let moved = shared.find(|table| !self.is_for_all_tables && !kept.matches(table))?;
        Some(format!(
            "{moved} has left the table.include.list of slot {name}, and a new slot lacks its latest events. Run once \
             with --set adopt.slot=true, and then {}",
            crate::progress::repair_advice(config.capture.is_enabled())
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The refusal for a default connector, beside a connector with the slot `sibling` and the table `kept`.
    fn refusal(slot: &str, published: &str, kept: &str) -> Option<String> {
        let mut own = ConnectorConfig::new("postgresql://u@h/d".parse().unwrap(), Vec::new());
        let mut other = ConnectorConfig { slot: "sibling".into(), tables: vec![kept.parse().unwrap()], ..own.clone() };
        introduce(vec![&mut own, &mut other]);
        let tables = vec![published.parse().unwrap()];
        Slot { name: slot.into(), publication: "old".into(), tables, ..Slot::default() }.refusal(&own)
    }

    #[test]
    fn a_table_that_changes_its_slot_or_publication_is_refused_with_the_setting() {
        assert!(refusal("left", "outbox", "other").unwrap().contains("slot.name = \"left\""));
        assert!(refusal("pillion", "outbox", "other").unwrap().contains("publication.name = \"old\""));
        assert!(refusal("sibling", "outbox", "other").unwrap().contains("table.include.list"));
    }

    #[test]
    fn other_tables_and_a_second_configured_reader_are_accepted() {
        assert_eq!([refusal("left", "other", "other"), refusal("sibling", "outbox", "outbox")], [None, None]);
    }
}
