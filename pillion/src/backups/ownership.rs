//! Decides whether a backup is this deployment's, by comparing its databases with the configured ones.

use anyhow::{Context, Result};
use futures_util::future::join_all;
use pillion_backup::{Header, History, Store};
use pillion_cdc::backup::{DatabaseIdentity, Kinship, SlotCopy, list_copies};
use pillion_cdc::{Connector, PostgresUrl, State};
use serde::Deserialize;

use crate::config::Configuration;

/// [`Header::databases`].
pub(super) type Identities = serde_json::Map<String, serde_json::Value>;

/// The databases of the connectors. Without a connector, they are those of the subscriptions.
#[derive(Clone)]
pub(super) struct Databases(Vec<Database>);

#[derive(Clone)]
struct Database {
    name: String,
    url: PostgresUrl,
    connector: Option<Connector>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Ownership {
    /// The backup is this deployment's, or records nothing about any database.
    Own,
    /// Only a person knows. The text is the evidence against it.
    Unproven(String),
    /// This is a new deployment with its own databases.
    Foreign,
}

impl Databases {
    pub(super) fn of(Configuration { connectors, subscriptions, .. }: &Configuration) -> Self {
        let of_connectors = connectors.iter().map(|it| Database {
            name: it.name().to_owned(),
            url: it.config.postgres.clone(),
            connector: Some(it.handle()),
        });
        let of_subscriptions = subscriptions.iter().map(|it| Database {
            name: it.config.name.clone(),
            url: it.config.postgres.clone(),
            connector: None,
        });
        Self(if connectors.is_empty() { of_subscriptions.collect() } else { of_connectors.collect() })
    }

    /// A number that changes whenever a connector begins to stream, possibly from another server.
    pub(super) fn sessions(&self) -> u64 {
        let connectors = self.0.iter().flat_map(|it| &it.connector).map(|it| it.status.snapshot());
        // A failed connector counts as stopped for the first seconds of its next session, and has accepted no identity yet.
        connectors.filter(|it| it.state != State::Stopped).map(|it| it.sessions).sum()
    }

    /// The identities for the next backup. A database that is unreachable, or that its connector has not accepted, keeps
    /// the one in `previous`.
    pub(super) async fn identify(&self, previous: &Identities) -> Identities {
        let identify = async |database: &Database| {
            let previous = previous.get(&database.name);
            let current = database.identify_accepted(previous).await;
            Some((database.name.clone(), current.or_else(|| previous.cloned())?))
        };
        join_all(self.0.iter().map(identify)).await.into_iter().flatten().collect()
    }

    /// Whether a backup with these identities would no longer be recognized as this deployment's.
    pub(super) async fn have_changed(&self, recorded: &Identities) -> bool {
        let current = self.identify(recorded).await;
        current.iter().any(|(name, now)| {
            let pair = parse(Some(now)).zip(parse(recorded.get(name)));
            pair.is_none_or(|(now, recorded)| now.kinship(&recorded) != Kinship::Same)
        })
    }

    /// Whether a configured server has been running since a history's newest backup.
    pub(super) async fn have_run_since(&self, store: &Store, history: &History) -> Result<bool> {
        let recorded = history.newest_readable(store).await?.map(|(_, header)| header.databases).unwrap_or_default();
        for Database { name, url, .. } in &self.0 {
            if let Some(recorded) = parse(recorded.get(name))
                && DatabaseIdentity::read(url, None).await?.is_same_process(&recorded)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The ownership of a history's newest readable backup.
    pub(super) async fn own_history(&self, store: &Store, history: &History) -> Result<Ownership> {
        let Some((_, Header { databases, slots, .. })) = history.newest_readable(store).await? else {
            // A restore reports the damage.
            return Ok(Ownership::Own);
        };
        self.own(&databases, &serde_json::from_value::<Vec<SlotCopy>>(slots.into())?).await
    }

    /// The ownership of a backup with these databases and copies of slots.
    pub(super) async fn own(&self, recorded: &Identities, copies: &[SlotCopy]) -> Result<Ownership> {
        if recorded.is_empty() && copies.is_empty() {
            return Ok(Ownership::Own);
        }
        let kinships = join_all(self.0.iter().map(|database| database.kinship(recorded, copies))).await;
        let mut found = Vec::new();
        for (Database { name, .. }, kinship) in self.0.iter().zip(kinships) {
            let kinship = kinship.with_context(|| format!("cannot compare the database of {name} with the backup"))?;
            found.extend(kinship.map(|kinship| (name.as_str(), kinship)));
        }
        Ok(decide(&found))
    }
}

impl Database {
    async fn identify_accepted(&self, previous: Option<&serde_json::Value>) -> Option<serde_json::Value> {
        let is_streaming = || self.connector.as_ref().is_none_or(|it| it.status.snapshot().state == State::Streaming);
        let was_streaming = is_streaming();
        let now = DatabaseIdentity::read(&self.url, self.connector.as_deref()).await.ok()?;
        let is_same = parse(previous).is_none_or(|previous| now.kinship(&previous) == Kinship::Same);
        if is_same || was_streaming && is_streaming() { serde_json::to_value(now).ok() } else { None }
    }

    /// `None` if the backup knows nothing of this database.
    async fn kinship(&self, recorded: &Identities, copies: &[SlotCopy]) -> Result<Option<Kinship>> {
        let now = DatabaseIdentity::read(&self.url, self.connector.as_deref()).await?;
        // A section may have been renamed.
        if recorded.values().filter_map(|it| parse(Some(it))).any(|it| now.kinship(&it) == Kinship::Same) {
            return Ok(Some(Kinship::Same));
        }
        if let Some(recorded) = parse(recorded.get(&self.name)) {
            return Ok(Some(now.kinship(&recorded)));
        }
        // The only trace of a backup of release 0.3.0 is its copy of the slot, whose name is unique.
        let Some(config) = self.connector.as_ref().filter(|it| copies.iter().any(|copy| copy.slot == it.slot)) else {
            return Ok(None);
        };
        let has_copy = list_copies(config).await?.iter().any(|it| copies.iter().any(|copy| copy.name == it.name));
        Ok(Some(if has_copy { Kinship::Same } else { Kinship::Unclear("it lacks the backup's copy of the slot") }))
    }
}

fn parse(identity: Option<&serde_json::Value>) -> Option<DatabaseIdentity> {
    DatabaseIdentity::deserialize(identity?).ok()
}

/// One database that is certainly the backup's shows whose deployment this is. The connectors check the others themselves.
fn decide(found: &[(&str, Kinship)]) -> Ownership {
    let has = |kinship| found.iter().any(|(_, it)| *it == kinship);
    if has(Kinship::Same) && !has(Kinship::Unrelated) {
        return Ownership::Own;
    }
    if has(Kinship::Unrelated) && found.iter().all(|(_, it)| *it == Kinship::Unrelated) {
        return Ownership::Foreign;
    }
    let evidence = found.iter().find_map(|(name, kinship)| match kinship {
        Kinship::Same => None,
        Kinship::Unclear(reason) => Some(format!("the database of {name} differs from the backup's: {reason}")),
        Kinship::Unrelated => Some(format!("the database of {name} is new")),
    });
    Ownership::Unproven(evidence.unwrap_or_else(|| "the backup identifies none of the configured databases".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_restored_only_if_a_database_vouches_for_it_and_none_is_new() {
        use Kinship::{Same, Unclear, Unrelated};
        for (kinships, expected) in [
            (vec![Same, Same], "Own"),
            (vec![Same, Unclear("")], "Own"),
            (vec![Unrelated, Unrelated], "Foreign"),
            (vec![Same, Unrelated], "Unproven"),
            (vec![Unclear(""), Unrelated], "Unproven"),
            (vec![Unclear("")], "Unproven"),
            (vec![], "Unproven"),
        ] {
            let decided = decide(&Vec::from_iter(kinships.iter().map(|it| ("orders", *it))));
            assert!(format!("{decided:?}").starts_with(expected), "{kinships:?}: {decided:?}");
        }
    }
}
