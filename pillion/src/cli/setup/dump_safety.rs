//! Decides whether `pillion setup --from-dump` would change anything of another deployment. Pure.

use pillion_cdc::admin::copy::{DatabaseUse, SlotName, are_on_one_server};
use pillion_cdc::subscription::Origin;

/// PostgreSQL's limit for a name.
const SLOT_NAME_BYTES_MAX: usize = 63;

/// The data directory, before the command has opened it.
#[derive(Debug, Clone, Default)]
pub(super) struct DirectoryFacts {
    /// `None` if no broker has used it.
    pub(super) cluster_id: Option<String>,
    /// Whether a topic other than an internal one has ever had a record.
    pub(super) has_records: bool,
    /// The databases of an earlier run of the command; `None` if there was none.
    pub(super) adopted: Option<Vec<String>>,
    /// Whether that run has finished.
    pub(super) is_finished: bool,
}

/// A configured database.
#[derive(Debug, Clone, Default)]
pub(super) struct DatabaseFacts {
    pub(super) usage: DatabaseUse,
    /// Whether it has a table or a publication of its connectors and subscriptions.
    pub(super) has_tables: bool,
    /// Whether an outbox has a row that no restore has loaded. It is only checked if no origin names a database.
    pub(super) has_sent: bool,
    /// One for each of its subscriptions that has ever started.
    pub(super) origins: Vec<Origin>,
}

/// The evidence that a database is not a copy that is free to use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum DatabaseRefusal {
    #[error("another deployment delivers events to it")]
    Delivered,
    #[error("it has the address and the name of the original, as after a restore or an upgrade")]
    Replaced,
    #[error("it has the replication slot {0}, which a restored dump would not have")]
    Slot(String),
    #[error("pillion has used it since it was created or restored")]
    Used,
    #[error("events have been sent, changed or deleted in it since it was created or restored")]
    Sent,
    #[error("a running pillion is connected to it")]
    Connected,
}

impl DirectoryFacts {
    /// Whether it may be the directory of the dumps' source, or of any other deployment that has not started from dumps.
    pub(super) fn is_original<'a>(&self, databases: impl IntoIterator<Item = &'a DatabaseFacts>) -> bool {
        let is_marked = self.adopted.is_some();
        let is_source = |database: &DatabaseFacts| {
            let mut own_origins = database.origins.iter().filter(|origin| self.has_delivered(origin));
            own_origins.any(|origin| !is_marked || !database.is_place_of(origin))
        };
        self.has_records && !is_marked || databases.into_iter().any(is_source)
    }

    /// Whether the command has finished before, and no database has been restored since. The topics may then be the only
    /// copy of a deployment's events.
    pub(super) fn has_no_new_dump<'a>(&self, databases: impl IntoIterator<Item = &'a DatabaseFacts>) -> bool {
        let is_in_use =
            |database: &DatabaseFacts| match database.origins.iter().find(|origin| origin.cluster_id.is_some()) {
                Some(origin) => self.has_delivered(origin),
                None => self.has_adopted(database),
            };
        self.is_finished && databases.into_iter().filter(|database| database.has_tables).all(is_in_use)
    }

    /// Whether backups of this cluster are the directory's own.
    pub(super) fn is_of_cluster(&self, cluster_id: &str) -> bool {
        self.cluster_id.as_deref() == Some(cluster_id)
    }

    fn has_delivered(&self, origin: &Origin) -> bool {
        origin.cluster_id.as_deref().is_some_and(|cluster_id| self.is_of_cluster(cluster_id))
    }

    fn has_adopted(&self, database: &DatabaseFacts) -> bool {
        self.adopted.iter().flatten().any(|id| *id == database.usage.id)
    }
}

impl DatabaseFacts {
    pub(super) fn refusal(&self, directory: &DirectoryFacts) -> Option<DatabaseRefusal> {
        let stored_here = Vec::from_iter(self.origins.iter().filter(|origin| self.is_place_of(origin)));
        if stored_here.iter().any(|origin| directory.adopted.is_none() || !directory.has_delivered(origin)) {
            return Some(DatabaseRefusal::Delivered);
        }
        if self.origins.iter().any(|origin| self.has_replaced(origin)) {
            return Some(DatabaseRefusal::Replaced);
        }
        // Each remaining record names either this deployment, or the database from which the dump was taken.
        let is_proven = directory.has_adopted(self) || self.origins.iter().any(|origin| origin.database_id.is_some());
        match &self.usage.slot {
            Some(slot) if !is_proven => Some(DatabaseRefusal::Slot(slot.clone())),
            _ if !is_proven && self.origins.iter().any(|origin| origin.is_used) => Some(DatabaseRefusal::Used),
            _ if !is_proven && self.has_sent => Some(DatabaseRefusal::Sent),
            _ => self.usage.is_connected.then_some(DatabaseRefusal::Connected),
        }
    }

    /// Whether the name of a slot belongs to another database. The original needs its name even while its slot is lost.
    pub(super) fn is_taken(&self, name: &SlotName, directory: &DirectoryFacts) -> bool {
        let mut sources = self.origins.iter().filter_map(|origin| origin.database_id.as_deref());
        let is_beside_source = sources.any(|id| id != self.usage.id && are_on_one_server(id, &self.usage.id));
        name.is_elsewhere || is_beside_source && name.is_recorded && !name.is_here && !directory.has_adopted(self)
    }

    /// A name for the slot of this connector that the server's other databases do not need.
    pub(super) fn own_slot_name(&self, connector: &str) -> String {
        let name = |database: &str| {
            let name = format!("pillion_{database}_{connector}").to_ascii_lowercase();
            name.replace(|character: char| !character.is_ascii_alphanumeric(), "_")
        };
        let mut chosen = name(&self.usage.name);
        if chosen.len() > SLOT_NAME_BYTES_MAX {
            let oid = self.usage.id.rsplit('/').next().unwrap_or_default();
            chosen = name(oid);
            chosen.truncate(SLOT_NAME_BYTES_MAX);
        }
        chosen
    }

    /// Whether it is another database in the place of the recorded one. One server can have several addresses.
    fn has_replaced(&self, origin: &Origin) -> bool {
        let DatabaseUse { id, address, name, .. } = &self.usage;
        let is_on_its_server = origin.database_address.as_ref() == Some(address)
            || origin.database_id.as_ref().is_some_and(|recorded| are_on_one_server(recorded, id));
        !self.is_place_of(origin) && is_on_its_server && origin.database_name.as_ref() == Some(name)
    }

    fn is_place_of(&self, origin: &Origin) -> bool {
        origin.database_id.as_ref() == Some(&self.usage.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCTION: &str = "1/10";
    const STAGING: &str = "1/20";

    fn directory(cluster_id: &str, has_records: bool, adopted: Option<&str>) -> DirectoryFacts {
        let adopted = adopted.map(|id| vec![id.to_owned()]);
        DirectoryFacts { cluster_id: Some(cluster_id.to_owned()), has_records, adopted, is_finished: true }
    }

    /// `origin` has the recorded cluster and database.
    fn database(id: &str, has_slot: bool, origin: Option<(&str, &str)>) -> DatabaseFacts {
        let recorded = |(cluster_id, database_id): (&str, &str)| Origin {
            cluster_id: Some(cluster_id.to_owned()),
            database_id: Some(database_id.to_owned()),
            is_used: true,
            ..Origin::default()
        };
        DatabaseFacts {
            usage: DatabaseUse { id: id.to_owned(), slot: has_slot.then(String::new), ..DatabaseUse::default() },
            has_tables: true,
            has_sent: false,
            origins: Vec::from_iter(origin.map(recorded)),
        }
    }

    fn dump() -> DatabaseFacts {
        database(STAGING, false, Some(("production", PRODUCTION)))
    }

    #[test]
    fn only_an_unused_directory_or_one_that_started_from_dumps_may_lose_its_topics() {
        let in_use = database(STAGING, true, Some(("staging", STAGING)));
        for (name, directory, database, expected) in [
            ("empty", DirectoryFacts::default(), dump(), false),
            ("started too early", directory("staging", false, None), dump(), false),
            ("last week's", directory("staging", true, Some("1/15")), dump(), false),
            ("without a newer dump", directory("staging", true, Some(STAGING)), in_use, false),
            ("any other with records", directory("other", true, None), DatabaseFacts::default(), true),
            ("the source without records", directory("production", false, None), dump(), true),
            ("a source that started from dumps", directory("production", true, Some(PRODUCTION)), dump(), true),
        ] {
            assert_eq!(directory.is_original([&database]), expected, "{name}");
        }
    }

    #[test]
    fn a_database_is_refused_if_another_deployment_has_used_it() {
        use DatabaseRefusal::{Connected, Delivered, Sent, Slot, Used};
        let unrecorded = |is_used| DatabaseFacts {
            origins: vec![Origin { is_used, ..Origin::default() }],
            ..database(PRODUCTION, false, None)
        };
        let sender = |id| DatabaseFacts { has_sent: true, ..database(id, false, None) };
        let mut connected = dump();
        connected.usage.is_connected = true;
        for (name, database, expected) in [
            ("dump", dump(), None),
            ("dump after an ordinary setup", database("1/30", true, Some(("production", PRODUCTION))), None),
            ("dump of an earlier release", unrecorded(false), None),
            ("new database", database("1/30", false, None), None),
            ("interrupted run", database(STAGING, true, None), None),
            ("added in staging", database("1/30", true, Some(("staging", "1/30"))), None),
            ("taken over by another", database(STAGING, true, Some(("other", STAGING))), Some(Delivered)),
            ("production's lost slot", database(PRODUCTION, false, Some(("production", PRODUCTION))), Some(Delivered)),
            ("production's sender", database(PRODUCTION, true, None), Some(Slot(String::new()))),
            ("production of an earlier release", unrecorded(true), Some(Used)),
            ("production's sender without its slot", sender(PRODUCTION), Some(Sent)),
            ("staging's sender", sender(STAGING), None),
            ("running", connected, Some(Connected)),
        ] {
            assert_eq!(database.refusal(&directory("staging", true, Some(STAGING))), expected, "{name}");
        }
    }

    #[test]
    fn a_database_that_has_replaced_the_original_is_refused() {
        for (id, address, name, is_refused) in [
            ("1/30", "db:5432", "orders", true),
            ("2/10", "db:5432", "orders", true),
            ("1/30", "alias:5432", "orders", true),
            ("1/30", "db:5432", "orders_staging", false),
            ("2/10", "staging:5432", "orders", false),
        ] {
            let mut database = database(id, false, Some(("production", PRODUCTION)));
            (database.usage.address, database.usage.name) = (address.to_owned(), name.to_owned());
            database.origins[0].database_address = Some("db:5432".to_owned());
            database.origins[0].database_name = Some("orders".to_owned());
            let expected = is_refused.then_some(DatabaseRefusal::Replaced);
            assert_eq!(database.refusal(&DirectoryFacts::default()), expected, "{database:?}");
        }
    }

    #[test]
    fn a_finished_setup_is_repeated_only_with_a_new_dump() {
        let in_use = || database(STAGING, true, Some(("staging", STAGING)));
        let finished = directory("staging", true, Some(STAGING));
        for (name, other, expected) in [
            ("not started yet", database(STAGING, true, None), true),
            ("added in staging", database("1/30", true, Some(("staging", "1/30"))), true),
            ("empty", DatabaseFacts::default(), true),
            ("restored in place", dump(), false),
            ("restored sender", database("1/30", false, None), false),
        ] {
            assert_eq!(finished.has_no_new_dump([&in_use(), &other]), expected, "{name}");
        }
        assert!(!DirectoryFacts { is_finished: false, ..finished }.has_no_new_dump([&in_use()]));
    }

    #[test]
    fn each_database_gets_a_valid_slot_name_of_its_own() {
        for (name, expected) in [
            ("staging", "pillion_staging_orders"),
            ("Preview-2", "pillion_preview_2_orders"),
            (&"x".repeat(63), "pillion_20_orders"),
        ] {
            let mut database = dump();
            database.usage.name = name.to_owned();
            assert_eq!(database.own_slot_name("orders"), expected);
        }
    }

    #[test]
    fn the_name_of_the_originals_slot_is_taken_on_its_server_even_while_that_slot_is_lost() {
        let recorded = SlotName { is_recorded: true, ..SlotName::default() };
        let on_other_server = database("2/10", false, Some(("production", PRODUCTION)));
        for (database, name, expected) in [
            (dump(), SlotName { is_elsewhere: true, ..SlotName::default() }, true),
            (dump(), recorded.clone(), true),
            (dump(), SlotName { is_here: true, ..recorded.clone() }, false),
            (dump(), SlotName::default(), false),
            (on_other_server, recorded, false),
        ] {
            assert_eq!(database.is_taken(&name, &DirectoryFacts::default()), expected, "{database:?}, {name:?}");
        }
    }
}
