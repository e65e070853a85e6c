//! Records the deployment to which a subscription's positions belong, so that a copy of its database can be recognized.
//!
//! A dump keeps the record, and so names another database than the one into which it is restored.

use pillion_client::Admin;
use serde::Deserialize;

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::position::Log;
use super::store::Positions;
use crate::postgres::quoting::literal;

/// The place in which a subscription has stored its positions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Origin {
    /// The cluster whose topics they refer to. It is `None` before the first position, and after a release before 0.6.0.
    pub cluster_id: Option<String>,
    /// The database that had the tables then, as a [`DatabaseUse::id`](crate::admin::copy::DatabaseUse::id).
    pub database_id: Option<String>,
    /// Whether a subscription has written to the tables since they were created or restored.
    pub is_used: bool,
}

impl Origin {
    /// Reads the record from the tables of any revision. Returns `None` if the subscription has never started.
    ///
    /// # Errors
    /// If the database is unavailable, or the login cannot read the tables.
    pub async fn read(config: &SubscriptionConfig) -> Result<Option<Self>> {
        let database = Database::connect(config).await?;
        if database.value(&database.sql("SELECT to_json(to_regclass('{table_owner}') IS NULL)")).await? {
            return Ok(None);
        }
        Self::stored(&database).await
    }

    async fn stored(database: &Database<'_>) -> Result<Option<Self>> {
        // A restore loads the row before it creates the primary key.
        let query = "SELECT to_jsonb(o) || jsonb_build_object('is_used', NOT EXISTS (
                SELECT FROM pg_constraint c WHERE conrelid = o.tableoid AND contype = 'p' AND age(c.xmin) BETWEEN 0 AND age(o.xmin)))
            FROM {table_owner} o";
        database.value(&database.sql(query)).await
    }
}

/// The standing of the stored positions in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    Own,
    Foreign,
    Unknown,
}

/// Fails if the positions belong to another cluster. Otherwise, it records this cluster and this database as theirs.
pub(super) async fn claim(database: &Database<'_>, admin: &Admin, are_all_found: bool) -> Result<()> {
    let (standing, cluster_id) = standing(database, admin, are_all_found).await?;
    match standing {
        Standing::Foreign => Err(SubscriptionError::Fatal(report(database.config))),
        Standing::Unknown => Ok(()),
        Standing::Own => {
            let ids = format!("({}, {})", literal(&cluster_id), literal(&database.id().await?));
            let (owner, offsets) = (database.name("_owner"), database.name("_offsets"));
            let statement = format!(
                "UPDATE {owner} SET (cluster_id, database_id) = {ids}
                 WHERE (cluster_id, database_id) IS DISTINCT FROM {ids} AND EXISTS (TABLE {offsets})"
            );
            database.value(&statement).await
        }
    }
}

/// The report of [`claim`] for positions whose topics are not all found, if it would fail.
pub(super) async fn problem(database: &Database<'_>, admin: &Admin) -> Result<Option<String>> {
    let (standing, _) = standing(database, admin, false).await?;
    Ok((standing == Standing::Foreign).then(|| report(database.config)))
}

/// Whether the cluster has the very topic of each subscribed position.
pub(super) fn are_all_found(positions: &Positions, logs: &[Log], deleted_topics: &[String]) -> bool {
    let is_replaced = |log: &Log| {
        let position = positions.get(&(log.topic.clone(), log.partition));
        position.is_some_and(|position| position.is_of_other_topic(log))
    };
    deleted_topics.is_empty() && !logs.iter().any(is_replaced)
}

async fn standing(database: &Database<'_>, admin: &Admin, are_all_found: bool) -> Result<(Standing, String)> {
    let cluster_id = admin.describe_cluster().await?.cluster_id;
    // The database of `pillion dev` may outlast its broker.
    if database.config.is_disposable {
        return Ok((Standing::Unknown, cluster_id));
    }
    let recorded = Origin::stored(database).await?.and_then(|origin| origin.cluster_id);
    Ok((decide(recorded.as_deref(), &cluster_id, are_all_found), cluster_id))
}

fn decide(recorded: Option<&str>, cluster_id: &str, are_all_found: bool) -> Standing {
    match recorded {
        _ if are_all_found => Standing::Own,
        Some(recorded) if recorded == cluster_id => Standing::Own,
        Some(_) => Standing::Foreign,
        None => Standing::Unknown,
    }
}

fn report(SubscriptionConfig { name, table, .. }: &SubscriptionConfig) -> String {
    format!(
        "the positions in {table} belong to another pillion deployment, whose topics this broker does not have. If the \
         database was restored from that deployment's dump, as for staging, stop pillion and run `pillion setup \
         --from-dump`. If pillion has lost its disk, restore its backup with `pillion restore`. If there is no backup, \
         run `pillion recover`, and then `pillion subscription reset {name} --all-topics --to start --execute`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_foreign_only_if_another_cluster_is_recorded_and_a_topic_is_missing() {
        for (recorded, are_all_found, expected) in [
            (Some("own"), true, Standing::Own),
            (Some("own"), false, Standing::Own),
            (Some("other"), true, Standing::Own),
            (Some("other"), false, Standing::Foreign),
            (None, true, Standing::Own),
            (None, false, Standing::Unknown),
        ] {
            assert_eq!(decide(recorded, "own", are_all_found), expected, "{recorded:?}, {are_all_found}");
        }
    }
}
