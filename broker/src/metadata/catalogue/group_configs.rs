//! The settings of all groups: stored under `group-config/GROUP`, and read from memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use pillion_wire::Message;
use thiserror::Error;

use super::{Catalogue, CatalogueError, ConfigEntry, EncodedEntries};
use crate::accounting::{Account, Charge};
use crate::config::group::GroupConfig;
use crate::config::{BrokerConfig, MemoryBudget};

const PREFIX: &str = "group-config/";

/// The most groups that may have settings.
const GROUPS_MAX: usize = 100_000;

/// The percentage of the account that may be in use when settings grow, as for a new group.
const GROWTH_PERCENT: usize = 80;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
struct GroupConfigRecord {
    configs: Vec<ConfigEntry>,
}

/// The settings of every group. A group's settings do not depend on whether the group exists.
#[derive(Debug)]
pub(crate) struct GroupConfigs {
    defaults: Arc<GroupConfig>,
    groups: RwLock<BTreeMap<String, (Arc<GroupConfig>, Charge)>>,
    account: Account,
    /// Held during a change, so that readers never wait for the disk.
    changing: Mutex<()>,
}

/// A group's settings could not be changed.
#[derive(Debug, Error)]
pub(crate) enum GroupConfigChangeError<E> {
    #[error("the change was refused")]
    Refused(E),
    #[error(
        "there is no room for more group configs, which share their memory with groups and transactional ids. Delete unused ones, or raise {}",
        MemoryBudget::KEY
    )]
    Full,
    #[error("cannot write the catalogue")]
    Catalogue(#[from] CatalogueError),
}

impl Default for GroupConfigs {
    fn default() -> Self {
        Self::new(&BrokerConfig::new("", ""), Account::default())
    }
}

impl GroupConfigs {
    /// No group has settings yet. They will be charged to `account`.
    pub(crate) fn new(broker: &BrokerConfig, account: Account) -> Self {
        let defaults = Arc::new(GroupConfig::load([], broker));
        Self { defaults, groups: RwLock::default(), account, changing: Mutex::default() }
    }

    /// Reads the stored settings.
    ///
    /// # Errors
    /// [`CatalogueError`] if a record cannot be decoded.
    pub(crate) fn load(&self, catalogue: &Catalogue, broker: &BrokerConfig) -> Result<(), CatalogueError> {
        for (group_id, record) in catalogue.entries::<GroupConfigRecord>(PREFIX)? {
            let entries = record.configs.into_iter().map(|entry| (entry.name, entry.value));
            self.insert(&group_id, GroupConfig::load(entries, broker));
        }
        Ok(())
    }

    /// Reads the settings under those of `keys` that are a group's again.
    ///
    /// # Errors
    /// [`CatalogueError`] if a record cannot be decoded.
    pub(crate) fn reload(
        &self,
        catalogue: &Catalogue,
        broker: &BrokerConfig,
        keys: &[String],
    ) -> Result<(), CatalogueError> {
        for (key, group_id) in keys.iter().filter_map(|key| Some((key, key.strip_prefix(PREFIX)?))) {
            let configs = catalogue.entry::<GroupConfigRecord>(key)?.into_iter().flat_map(|record| record.configs);
            self.insert(group_id, GroupConfig::load(configs.map(|entry| (entry.name, entry.value)), broker));
        }
        Ok(())
    }

    /// The effective settings of a group.
    pub(crate) fn get(&self, group_id: &str) -> Arc<GroupConfig> {
        Arc::clone(self.groups.read().get(group_id).map_or(&self.defaults, |(config, _)| config))
    }

    /// The groups that have settings, sorted.
    pub(crate) fn group_ids(&self) -> Vec<String> {
        self.groups.read().keys().cloned().collect()
    }

    /// The groups that have `retained.topics.pattern`.
    pub(crate) fn permanent_readers(&self) -> Vec<String> {
        let groups = self.groups.read();
        groups.iter().filter(|(_, (config, _))| config.retained_pattern().is_some()).map(|(id, _)| id.clone()).collect()
    }

    /// Changes a group's settings, durably. Blocks.
    ///
    /// # Errors
    /// [`GroupConfigChangeError`]; nothing is changed then.
    pub(crate) fn alter<E>(
        &self,
        catalogue: &Catalogue,
        group_id: &str,
        validate_only: bool,
        change: impl FnOnce(&GroupConfig) -> Result<GroupConfig, E>,
    ) -> Result<(), GroupConfigChangeError<E>> {
        let _changing = self.changing.lock();
        let old = self.get(group_id);
        let new = change(&old).map_err(GroupConfigChangeError::Refused)?;
        let growth = footprint(group_id, &new).saturating_sub(footprint(group_id, &old));
        let is_too_many = growth > 0 && old.entries().is_empty() && self.groups.read().len() >= GROUPS_MAX;
        if is_too_many || !self.account.has_room(growth, GROWTH_PERCENT) {
            return Err(GroupConfigChangeError::Full);
        }
        if validate_only || new.entries() == old.entries() {
            return Ok(());
        }
        let entry = |(name, value): (&&str, &String)| ConfigEntry { name: (*name).to_owned(), value: value.clone() };
        let record = GroupConfigRecord { configs: new.entries().iter().map(entry).collect() };
        catalogue
            .put_entries(PREFIX, [(group_id.to_owned(), Some(record).filter(|record| !record.configs.is_empty()))])?;
        self.insert(group_id, new);
        Ok(())
    }

    fn insert(&self, group_id: &str, config: GroupConfig) {
        if config.entries().is_empty() {
            self.groups.write().remove(group_id);
        } else {
            let charge = self.account.charge(footprint(group_id, &config));
            self.groups.write().insert(group_id.to_owned(), (Arc::new(config), charge));
        }
    }
}

impl EncodedEntries {
    /// Adds the settings of groups.
    ///
    /// # Errors
    /// [`CatalogueError`] if they cannot be encoded.
    pub(crate) fn add_group_configs(&mut self, groups: Vec<(String, Vec<ConfigEntry>)>) -> Result<(), CatalogueError> {
        self.add(PREFIX, groups.into_iter().map(|(group_id, configs)| (group_id, GroupConfigRecord { configs })))
    }
}

/// The memory of a group's settings, including the catalogue's copy.
fn footprint(group_id: &str, config: &GroupConfig) -> usize {
    let entries: usize = config.entries().iter().map(|(key, value)| 96 + key.len() + 2 * value.len()).sum();
    if entries == 0 { 0 } else { 1_024 + 2 * group_id.len() + entries }
}
