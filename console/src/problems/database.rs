//! Hazards to a database: retained WAL, exposed tables, and slots and tables that nothing serves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use pillion_cdc::backup::{is_copy_of, is_streaming, uses_slot};
use pillion_cdc::inventory::{Inventory, Slot, Table, inspect, inspect_selected, merged, outbox_of_both};
use pillion_cdc::setup::{notes_table, setup_advice};
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_cdc::{ConnectorConfig, PostgresUrl};

use super::codes::{
    OUTBOX_SHARED, SLOT_ABANDONED, SUBSCRIPTION_MISSING, TABLES_EXPOSED, TIMERS_UNCONFIGURED, WAL_RETAINED,
};
use super::groups::SUBSCRIPTION_PREFIX;
use super::problem::{Problem, Subject};
use crate::watched::Watched;

/// The next check names the remaining tables.
const REVOKED_MAX: usize = 100;
const RETAINED_BYTES_MAX: u64 = 1 << 30;
/// The time that another process has for a restart.
const IDLE_TIME_MAX: Duration = Duration::from_secs(180);

/// The parts of a configuration that use databases.
#[derive(Default)]
pub struct DatabaseUsers<'a> {
    /// The connectors, with their names.
    pub connectors: Vec<(&'a str, &'a ConnectorConfig)>,
    /// The subscriptions.
    pub subscriptions: Vec<&'a SubscriptionConfig>,
    /// The slots whose process is known to take no backups.
    pub slots_without_backups: Vec<&'a str>,
}

impl DatabaseUsers<'_> {
    /// Inspects their databases, for at most ten seconds.
    pub async fn hazards(&self) -> Vec<Problem> {
        self.problems(&inspect(self.urls()).await)
    }

    /// The tables that anonymous roles can use. It connects to no standby that a URL merely lists.
    pub async fn exposures(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for url in self.urls() {
            problems.extend(inspect_selected(url).await.and_then(|database| self.exposed(&database)));
        }
        problems
    }

    /// The outboxes that two connectors publish. It connects only to the databases that their URLs select.
    pub async fn shared_outboxes(&self) -> Vec<Problem> {
        let mut databases = Vec::new();
        for (name, config) in &self.connectors {
            let may_repeat = |(other, other_config): &(&str, &ConnectorConfig)| {
                other != name
                    && other_config.postgres.database() == config.postgres.database()
                    && outbox_of_both(config, other_config).is_some()
            };
            if self.connectors.iter().any(may_repeat) {
                databases.extend(inspect_selected(&config.postgres).await);
            }
        }
        merged(databases).iter().flat_map(|database| self.published_twice(database)).collect()
    }

    fn urls(&self) -> Vec<&PostgresUrl> {
        let urls = self.connectors.iter().map(|(_, config)| &config.postgres);
        urls.chain(self.subscriptions.iter().map(|config| &config.postgres)).collect()
    }

    fn problems(&self, databases: &[Inventory]) -> Vec<Problem> {
        let mut problems =
            Vec::from_iter(self.connectors.iter().filter_map(|(name, config)| self.wal(name, config, databases)));
        // Nothing streams from the slots that a standby keeps for a failover.
        for database in databases.iter().filter(|database| !database.is_standby) {
            problems.extend(database.slots.iter().filter_map(|slot| self.abandoned(database, slot)));
            problems.extend(database.tables.iter().filter_map(|table| self.unserved(database, table)));
            problems.extend(self.exposed(database));
            problems.extend(self.without_notes(database));
            problems.extend(self.published_twice(database));
        }
        for database in self.unconfigured(databases) {
            problems.extend(database.slots.iter().filter_map(|slot| self.abandoned(&database, slot)));
        }
        problems
    }

    /// The other databases of the same servers, with the slots that no part accounts for. A service that has left the
    /// configuration may still be writing to one of them.
    fn unconfigured(&self, databases: &[Inventory]) -> Vec<Inventory> {
        let is_known = |slot: &Slot| {
            let is_own = |config: &ConnectorConfig| config.slot == slot.name || is_copy_of(&config.slot, &slot.name);
            self.connectors.iter().any(|(_, config)| is_own(config))
                || databases.iter().flat_map(|database| &database.slots).any(|known| known.name == slot.name)
        };
        let mut found = BTreeMap::<String, Inventory>::new();
        for database in databases.iter().filter(|database| !database.is_standby) {
            let server = database.address.rsplit_once('/').map_or("", |(server, _)| server);
            for slot in database.other_slots.iter().filter(|slot| !is_known(slot)) {
                if found.values().flat_map(|other| &other.slots).all(|listed| listed.name != slot.name) {
                    let address = format!("{server}/{}", slot.other_database.as_deref().unwrap_or_default());
                    let other = found.entry(address.clone()).or_insert(Inventory { address, ..Inventory::default() });
                    other.slots.push(slot.clone());
                }
            }
        }
        found.into_values().collect()
    }

    /// A problem for each outbox connector with a slot whose login cannot store notes.
    fn without_notes(&self, database: &Inventory) -> Vec<Problem> {
        let needs_notes = |config: &ConnectorConfig| uses_slot(config) && !config.capture.is_enabled();
        let connectors = self.connectors.iter().filter(|(_, config)| needs_notes(config));
        // Another login of the same database may have other privileges.
        let inspected = connectors.filter(|(_, config)| database.urls.first() == Some(&config.postgres.to_string()));
        let problems = inspected.filter_map(|(name, config)| {
            let notes = notes_table(config);
            let detail = format!("role {} cannot write to {notes}", config.postgres.user());
            let problem = super::codes::NOTES_MISSING.of(&Subject::named("connector", name), detail);
            database.schemas_without_notes.contains(&notes.schema).then(|| problem.with_fix(setup_advice(config) + "."))
        });
        problems.collect()
    }

    /// A problem for each connector that repeats the events of an earlier one. Their URLs may differ.
    fn published_twice(&self, database: &Inventory) -> Vec<Problem> {
        let connectors =
            Vec::from_iter(self.connectors.iter().filter(|(_, config)| reaches(&config.postgres, database)));
        let repeats = connectors.iter().enumerate().filter_map(|(index, (name, config))| {
            let (first, outbox) =
                connectors[..index].iter().find_map(|(first, other)| Some((first, outbox_of_both(config, other)?)))?;
            let detail = format!("the connectors {first} and {name} both publish {outbox} in {}", database.address);
            Some(OUTBOX_SHARED.of(&Subject::named("outbox", &format!("{outbox} of {name}")), detail))
        });
        repeats.collect()
    }

    /// Reports the worst of a connector's slot and its copies on all hosts, because they retain the same WAL.
    fn wal(&self, name: &str, config: &ConnectorConfig, databases: &[Inventory]) -> Option<Problem> {
        let is_near_limit =
            |slot: &Slot| slot.spare_bytes.is_some_and(|spare| spare < slot.retained_bytes.cast_signed() / 4);
        let is_critical =
            |database: &Inventory, slot: &Slot| is_near_limit(slot) && slot.name == config.slot && !database.is_standby;
        let (database, slot) = databases
            .iter()
            .filter(|database| reaches(&config.postgres, database))
            .flat_map(|database| database.slots.iter().map(move |slot| (database, slot)))
            .filter(|(_, slot)| slot.name == config.slot || is_copy_of(&config.slot, &slot.name))
            .filter(|(_, slot)| slot.retained_bytes > RETAINED_BYTES_MAX || is_near_limit(slot))
            .filter(|(database, slot)| database.is_standby || self.abandoned(database, slot).is_none())
            .max_by_key(|(database, slot)| (is_critical(database, slot), slot.retained_bytes))?;
        let limit = if is_near_limit(slot) { ", and max_slot_wal_keep_size will soon invalidate it" } else { "" };
        let problem = WAL_RETAINED.of(&Subject::named("connector", name), retention(database, slot) + limit);
        Some(problem.critical_if(is_critical(database, slot)))
    }

    fn abandoned(&self, database: &Inventory, slot: &Slot) -> Option<Problem> {
        let is_configured = |config: &ConnectorConfig| config.slot == slot.name && uses_slot(config);
        let is_related = |config: &ConnectorConfig| config.slot == slot.name || is_copy_of(&config.slot, &slot.name);
        let is_pillions =
            slot.name == "pillion" || slot.name.starts_with("pillion_") || self.connectors_of(database).any(is_related);
        if slot.is_active || !is_pillions || self.connectors_of(database).any(is_configured) {
            return None;
        }
        // A copy is never active, so it is judged by its original.
        let idle_seconds = match database.slots.iter().find(|original| is_copy_of(&original.name, &slot.name)) {
            Some(original) if self.slots_without_backups.contains(&original.name.as_str()) => None,
            Some(original) => self.abandoned(database, original).map(|_| original.idle_seconds)?,
            None => slot.idle_seconds,
        };
        let problem = SLOT_ABANDONED.of(&Subject::named("slot", &slot.name), retention(database, slot));
        // `pillion remove` searches only the configured databases.
        if let Some(name) = self.former_connector(&slot.name).filter(|_| slot.other_database.is_none()) {
            return once_idle(problem.filled("CONNECTOR", name), idle_seconds);
        }
        let fix = match slot.other_database {
            Some(_) => {
                "This process publishes no events of that database. Restore its connector's section, or start the deployment that has it. If the service is retired, run"
            }
            None => "If a stopped connector or a restore needs it, start that. Otherwise run",
        };
        once_idle(problem.with_fix(format!("{fix} `SELECT pg_drop_replication_slot('{}')`.", slot.name)), idle_seconds)
    }

    /// The section from which a slot or its original has its default name, unless a configured connector uses either.
    fn former_connector<'s>(&self, slot: &'s str) -> Option<&'s str> {
        let original = slot.rsplit_once("_backup_").map(|(start, _)| start).filter(|it| is_copy_of(it, slot));
        let name = original.unwrap_or(slot).strip_prefix("pillion_").filter(|name| !name.starts_with("spare_"))?;
        let uses_it = |(section, config): &(&str, &ConnectorConfig)| {
            *section == name || config.slot == slot || is_copy_of(&config.slot, slot)
        };
        (!self.connectors.iter().any(uses_it)).then_some(name)
    }

    /// The problem of a table of received events that no section names.
    fn without_subscription(&self, database: &Inventory, table: &Table) -> Problem {
        let name = table.qualified().to_string();
        let detail = format!("no running subscription delivers to {name} in {}", database.address);
        let problem = SUBSCRIPTION_MISSING.of(&Subject::named("table", &name), detail);
        if let Some(subscription) = &table.subscription {
            let group = format!("{SUBSCRIPTION_PREFIX}{subscription}");
            return problem.filled("SUBSCRIPTION", subscription).revealing(None, Some(&group));
        }
        // The table was never used, so the command finds it through a section of the same database.
        let connectors = self.connectors.iter().map(|(name, config)| (*name, &config.postgres));
        let mut sections = connectors.chain(self.subscriptions.iter().map(|it| (it.name.as_str(), &it.postgres)));
        let section = sections.find(|(_, url)| reaches(url, database)).map_or("", |(name, _)| name);
        let fix = SUBSCRIPTION_MISSING.fix.replace("SUBSCRIPTION", "SUBSCRIPTION --table NAME");
        problem.with_fix(fix).filled("SUBSCRIPTION", section)
    }

    fn unserved(&self, database: &Inventory, table: &Table) -> Option<Problem> {
        let (name, address) = (table.qualified(), &database.address);
        let subject = Subject::named("table", &name.to_string());
        let Some(outbox) = &table.outbox else {
            if self.subscriptions.iter().any(|config| config.table == name && reaches(&config.postgres, database)) {
                return None;
            }
            return once_idle(self.without_subscription(database, table), table.idle_seconds);
        };
        if self.connectors_of(database).any(|config| table.is_released_by(config, &database.tables)) {
            return None;
        }
        let is_own = self.connectors_of(database).any(|config| table.is_destined_for(config));
        let is_overdue = table.idle_seconds.is_some_and(is_long);
        let events = if is_overdue { "overdue events" } else { "the scheduled events" };
        let detail = format!("{name} in {address} holds {events} for {outbox}");
        let fix = TIMERS_UNCONFIGURED.fix.replace('…', &table.quoted());
        (is_own || is_overdue)
            .then(|| TIMERS_UNCONFIGURED.of(&subject, detail).with_fix(fix).critical_if(is_own && is_overdue))
    }

    fn exposed(&self, database: &Inventory) -> Option<Problem> {
        let own = database
            .grants
            .iter()
            .filter(|it| it.is_marked || self.connectors_of(database).any(|config| it.is_on_outbox_of(config)));
        let (tables, roles): (BTreeSet<_>, BTreeSet<_>) = own.map(|it| (&*it.table, &*it.role)).unzip();
        let [tables, roles] =
            [tables, roles].map(|names| Vec::from_iter(names.into_iter().take(REVOKED_MAX)).join(", "));
        let problem = TABLES_EXPOSED
            .of(&Subject::only("database"), format!("{roles} can read or write events in {}", database.address));
        let fix =
            format!("Grant your services' own roles what they need, and run `REVOKE ALL ON {tables} FROM {roles}`.");
        (!tables.is_empty()).then(|| problem.with_fix(fix))
    }

    fn connectors_of(&self, database: &Inventory) -> impl Iterator<Item = &ConnectorConfig> {
        self.connectors.iter().map(|(_, config)| *config).filter(move |config| reaches(&config.postgres, database))
    }
}

/// The hazards of this process's databases. In a replica set, the leader reports them.
pub(super) async fn check(watched: &Watched) -> Vec<Problem> {
    if watched.is_starting() || watched.is_follower() {
        return Vec::new();
    }
    let (connectors, subscriptions) = (watched.connectors(), watched.subscriptions());
    let without_backups = connectors.iter().filter(|one| is_streaming(one) && watched.backups().is_none());
    let users = DatabaseUsers {
        connectors: connectors.iter().map(|one| (one.name.as_str(), &one.config)).collect(),
        subscriptions: subscriptions.iter().map(|one| &*one.config).collect(),
        slots_without_backups: without_backups.map(|one| one.config.slot.as_str()).collect(),
    };
    users.hazards().await
}

/// Where PostgreSQL does not know the idle time, a running process measures it, and a command reports at once.
fn once_idle(problem: Problem, idle_seconds: Option<i64>) -> Option<Problem> {
    match idle_seconds {
        Some(seconds) => is_long(seconds).then_some(problem),
        None => Some(problem.after(IDLE_TIME_MAX, 0)),
    }
}

fn is_long(seconds: i64) -> bool {
    seconds >= IDLE_TIME_MAX.as_secs().cast_signed()
}

fn reaches(url: &PostgresUrl, database: &Inventory) -> bool {
    database.urls.contains(&url.to_string())
}

fn retention(database: &Inventory, slot: &Slot) -> String {
    format!("slot {} retains {} MiB of WAL in {}", slot.name, slot.retained_bytes >> 20, database.address)
}

#[cfg(test)]
mod tests;
