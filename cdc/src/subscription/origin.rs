//! Records the deployment to which a subscription's positions belong, so that a copy of its database can be recognized.
//!
//! A dump keeps the record, and so names another database than the one into which it is restored.
//!
//! Invariant: a subscription writes nothing to tables whose positions are foreign, because a wrong URL may have led it to
//! another deployment's database. Only a reset takes them over, and only after that deployment has stopped.

use pillion_client::Admin;
use serde::Deserialize;
use tokio::sync::watch;

use super::config::SubscriptionConfig;
use super::database::Database;
use super::error::{Result, SubscriptionError};
use super::position::Log;
use super::store::{self, Positions};
use super::{offsets, topics};
use crate::admin::copy::address;
use crate::postgres::quoting::literal;

/// The place in which a subscription has stored its positions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Origin {
    /// The cluster whose topics they refer to. It is `None` before the first position, and after a release before 0.6.0.
    pub cluster_id: Option<String>,
    /// The database that had the tables then, as a [`DatabaseUse::id`](crate::admin::copy::DatabaseUse::id).
    pub database_id: Option<String>,
    /// The [`address`] at which that database was reached.
    pub database_address: Option<String>,
    /// The name of that database.
    pub database_name: Option<String>,
    /// Whether a subscription has written to the tables since they were created or restored.
    pub is_used: bool,
}

impl Origin {
    /// Reads the record from the tables of any revision. Returns `None` if the subscription has never started.
    ///
    /// # Errors
    /// If the database is unavailable, or the login cannot read the tables.
    pub async fn read(config: &SubscriptionConfig) -> Result<Option<Self>> {
        Self::stored(&Database::connect(config).await?).await
    }

    async fn stored(database: &Database<'_>) -> Result<Option<Self>> {
        if database.value(&database.sql("SELECT to_json(to_regclass('{table_owner}') IS NULL)")).await? {
            return Ok(None);
        }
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

/// Whether the maintenance may write to the tables. It is `None` until a session has checked their origin.
pub(super) type WritePermission = watch::Sender<Option<bool>>;

/// Fails if the positions belong to another cluster. It only reads, and accepts the tables of any revision.
pub(super) async fn require_own(database: &Database<'_>, permission: &WritePermission) -> Result<()> {
    let config = database.config;
    let recorded = match Origin::stored(database).await {
        // The checks of the tables explain this better.
        Err(SubscriptionError::Fatal(_)) => None,
        origin => origin?.and_then(|origin| origin.cluster_id),
    };
    let mut report = None;
    if let Some(recorded) = recorded {
        // The workers need the maintenance even if pillion starts while its cluster is down.
        let client = topics::connect(config).await.inspect_err(|_| {
            permission.send_modify(|is_granted| *is_granted = is_granted.or(Some(true)));
        })?;
        let admin = client.admin();
        if admin.describe_cluster().await?.cluster_id != recorded {
            let (positions, topics) =
                (store::positions(database).await?, offsets::list_topics(&admin, database).await?);
            if !are_all_found(&positions, &topics.logs(&admin).await?, &topics.deleted(&positions)) {
                report = problem(database, &admin).await?;
            }
        }
        client.shutdown().await;
    }
    permission.send_replace(Some(report.is_none()));
    report.map_or(Ok(()), |report| Err(SubscriptionError::Fatal(report)))
}

/// Records this cluster and this database as those of the positions, unless they belong to another cluster.
pub(super) async fn claim(database: &Database<'_>, admin: &Admin, are_all_found: bool) -> Result<()> {
    let (standing, cluster_id) = standing(database, admin, are_all_found).await?;
    match standing {
        // The record has changed since `require_own`, which the next session repeats.
        Standing::Foreign => Err(SubscriptionError::Changed),
        Standing::Unknown => Ok(()),
        Standing::Own => {
            let url = &database.config.postgres;
            let values = [cluster_id, database.id().await?, address(url), url.database().to_owned()];
            let values = values.map(|value| literal(&value)).join(", ");
            let columns = "cluster_id, database_id, database_address, database_name";
            let (owner, offsets) = (database.name("_owner"), database.name("_offsets"));
            let statement = format!(
                "UPDATE {owner} SET ({columns}) = ({values})
                 WHERE ({columns}) IS DISTINCT FROM ({values}) AND EXISTS (TABLE {offsets})"
            );
            database.value(&statement).await
        }
    }
}

/// The report for positions whose topics are not all found, if they belong to another cluster.
pub(super) async fn problem(database: &Database<'_>, admin: &Admin) -> Result<Option<String>> {
    if standing(database, admin, false).await?.0 != Standing::Foreign {
        return Ok(None);
    }
    let recorded = Origin::stored(database).await?.and_then(|origin| origin.database_id);
    Ok(Some(report(database.config, recorded != Some(database.id().await?))))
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

/// `is_copy` says that the positions were stored in another database.
fn report(config: &SubscriptionConfig, is_copy: bool) -> String {
    let SubscriptionConfig { name, table, postgres, .. } = config;
    let cause = match is_copy {
        true => format!(
            "the positions in {table} belong to another pillion deployment, whose topics this cluster does not have. \
             Check that {postgres} is the right database"
        ),
        false => format!(
            "another pillion deployment delivers events to this very database, so the URL {postgres} may be wrong. Check \
             it first. This cluster does not have the topics of the positions in {table}"
        ),
    };
    let reset = format!("`pillion subscription reset {name} --all-topics --to start --execute`");
    if !config.uses_own_broker {
        return format!(
            "{cause}. If the URL is right and you have moved to this cluster, take the database over with {reset}"
        );
    }
    let dump = match is_copy {
        true => {
            " If it was restored from that deployment's dump, as for staging, stop pillion and run `pillion setup --from-dump`."
        }
        false => "",
    };
    format!(
        "{cause}.{dump} If the URL is right and pillion has lost its disk, restore its backup with `pillion restore`. If \
         there is no backup, run `pillion recover`, and then take the database over with {reset}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_names_the_url_before_any_command_and_offers_only_those_that_apply() {
        let mut config = SubscriptionConfig::new("payments", "postgresql://app@db/payments".parse().unwrap());
        for (uses_own_broker, is_copy, expected) in [
            (true, true, "setup restore recover subscription"),
            (true, false, "restore recover subscription"),
            (false, true, "subscription"),
            (false, false, "subscription"),
        ] {
            config.uses_own_broker = uses_own_broker;
            let report = report(&config, is_copy);
            let mut parts = report.split("`pillion ");
            assert!(parts.next().unwrap().contains("db:5432/payments"), "{report}");
            let commands = Vec::from_iter(parts.filter_map(|part| part.split([' ', '`']).next()));
            assert_eq!(commands.join(" "), expected, "{report}");
        }
    }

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
