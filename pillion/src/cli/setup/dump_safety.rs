//! Decides whether `pillion setup --from-dump` would change anything of another deployment. Pure.

use pillion_cdc::admin::copy::{DatabaseUse, SlotName, are_on_one_server};
use pillion_cdc::subscription::Origin;

/// The data directory, before the command has opened it.
#[derive(Debug, Clone, Default)]
pub(super) struct DirectoryFacts {
    /// `None` if no broker has used it.
    pub(super) cluster_id: Option<String>,
    /// Whether a topic other than an internal one has ever had a record.
    pub(super) has_records: bool,
    /// The databases of an earlier run of the command; `None` if there was none.
    pub(super) adopted: Option<Vec<String>>,
}

/// A configured database.
#[derive(Debug, Clone, Default)]
pub(super) struct DatabaseFacts {
    pub(super) usage: DatabaseUse,
    /// One for each of its subscriptions that has ever started.
    pub(super) origins: Vec<Origin>,
}

/// The evidence that a database is not a copy that is free to use.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum DatabaseRefusal {
    #[error("another deployment delivers events to it")]
    Delivered,
    #[error("it has the replication slot {0}, which a restored dump would not have")]
    Slot(String),
    #[error("pillion has used it since it was created or restored")]
    Used,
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
        // Each remaining record names either this deployment, or the database from which the dump was taken.
        let is_proven = directory.has_adopted(self) || self.origins.iter().any(|origin| origin.database_id.is_some());
        match &self.usage.slot {
            Some(slot) if !is_proven => Some(DatabaseRefusal::Slot(slot.clone())),
            _ if !is_proven && self.origins.iter().any(|origin| origin.is_used) => Some(DatabaseRefusal::Used),
            _ => self.usage.is_connected.then_some(DatabaseRefusal::Connected),
        }
    }

    /// Whether the name of a slot belongs to another database. The original needs its name even while its slot is lost.
    pub(super) fn is_taken(&self, name: &SlotName, directory: &DirectoryFacts) -> bool {
        let mut sources = self.origins.iter().filter_map(|origin| origin.database_id.as_deref());
        let is_beside_source = sources.any(|id| id != self.usage.id && are_on_one_server(id, &self.usage.id));
        name.is_elsewhere || is_beside_source && name.is_recorded && !name.is_here && !directory.has_adopted(self)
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
        DirectoryFacts { cluster_id: Some(cluster_id.to_owned()), has_records, adopted }
    }

    /// `origin` has the recorded cluster and database.
    fn database(id: &str, has_slot: bool, origin: Option<(&str, &str)>) -> DatabaseFacts {
        let recorded = |(cluster_id, database_id): (&str, &str)| Origin {
            cluster_id: Some(cluster_id.to_owned()),
            database_id: Some(database_id.to_owned()),
            is_used: true,
        };
        DatabaseFacts {
            usage: DatabaseUse { id: id.to_owned(), slot: has_slot.then(String::new), is_connected: false },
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
        use DatabaseRefusal::{Connected, Delivered, Slot, Used};
        let unrecorded = |is_used| DatabaseFacts {
            origins: vec![Origin { is_used, ..Origin::default() }],
            ..database(PRODUCTION, false, None)
        };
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
            ("running", connected, Some(Connected)),
        ] {
            assert_eq!(database.refusal(&directory("staging", true, Some(STAGING))), expected, "{name}");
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
