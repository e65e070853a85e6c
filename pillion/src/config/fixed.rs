//! The settings of connectors and console, which hold until the next start: kept so that a reload can name those that
//! differ. The broker tells of its own.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::keys::{self, Part};
use super::layers::Said;
use super::redaction::without_salt;
use super::typed::Parts;

/// Each key that was given, with a digest of its value: some are passwords.
#[derive(Debug, Clone, Default)]
pub(crate) struct FixedSettings(BTreeSet<(String, u64)>);

impl FixedSettings {
    /// Those of the parts that run.
    pub(super) fn of(said: &Said, parts: Parts) -> Self {
        let is_fixed = |key: &str| match keys::find(key) {
            Some((_, Part::Connector)) => parts.connector,
            Some((_, Part::Process)) => key != keys::LOG_LEVEL,
            Some((_, Part::Broker)) => parts.broker && key == keys::CLUSTER_POSTGRES,
            // A key that only subscriptions or recurring events have.
            None => parts.connector,
        };
        let named = said.named.iter().map(|(name, settings)| (format!("connector.{name}."), settings));
        let named = named.chain(said.subscriptions.iter().map(|(name, own)| (format!("subscription.{name}."), own)));
        let named = named.chain(said.recurring.iter().map(|(name, own)| (format!("recurring.{name}."), own)));
        let mut fixed = BTreeSet::new();
        for (prefix, settings) in named.chain([(String::new(), &said.plain)]) {
            for (key, setting) in settings.iter().filter(|(key, _)| is_fixed(key)) {
                let digest = BuildHasherDefault::<DefaultHasher>::new().hash_one((key, &setting.value));
                fixed.insert((format!("{prefix}{}", without_salt(key)), digest));
            }
        }
        Self(fixed)
    }

    /// The keys that only one of the two has, or that have other values.
    pub(crate) fn differing<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a str> {
        self.0.symmetric_difference(&other.0).map(|(key, _)| key.as_str()).collect()
    }
}
