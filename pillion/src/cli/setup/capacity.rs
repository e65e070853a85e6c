//! Warns of servers that have too few replication slots or connections for the whole configuration.

use pillion_cdc::ConnectorConfig;
use pillion_cdc::internal::ServerUsers;
use pillion_cdc::internal::backup::{can_restore_from_table, uses_slot};

use super::database::{Database, UNSET_HOST};
use crate::cli::text::escaped;

/// The slots that the configured backups copy.
#[derive(Clone, Copy)]
pub(super) enum Copies {
    Never,
    IfNeeded,
    Always,
}

impl Copies {
    fn apply_to(self, connector: &ConnectorConfig) -> bool {
        match self {
            Self::Never => false,
            Self::IfNeeded => uses_slot(connector) && !can_restore_from_table(connector),
            Self::Always => uses_slot(connector),
        }
    }
}

/// Checks each server of the `chosen` databases once, for `all` databases on it.
pub(super) async fn warn_of_shortages(chosen: &[&Database], all: &[Database], copies: Copies, role: Option<&str>) {
    let server_of = |database: &Database| format!("{}:{}", database.url.host(), database.url.port());
    let reachable = chosen.iter().filter(|it| it.url.host() != UNSET_HOST);
    for (server, url) in std::collections::BTreeMap::from_iter(reachable.map(|it| (server_of(it), &it.url))) {
        let mut users = ServerUsers::default();
        for database in all.iter().filter(|it| server_of(it) == server) {
            users.connectors.extend(&database.connectors);
            users.subscriptions += database.subscriptions.len();
        }
        users.copied_slots = users.connectors.iter().filter(|it| copies.apply_to(it)).count();
        // The setup's own checks report a database that cannot be queried.
        for shortage in users.shortages(url, role.unwrap_or(url.user())).await.unwrap_or_default() {
            eprintln!("warning: {}", escaped(&format!("on {server}, {shortage}")));
        }
    }
}
