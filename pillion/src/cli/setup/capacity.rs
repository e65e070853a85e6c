//! Warns of servers that have too few replication slots or connections for the whole configuration.

use pillion_cdc::admin::capacity::ServerUsers;
use pillion_cdc::backup::{recovers, uses_slot};

use super::database::{Database, UNSET_HOST};
use crate::cli::text::escaped;

/// Checks each server of the `chosen` databases once, for `all` databases on it.
pub(super) async fn warn_of_shortages(
    chosen: &[&Database],
    all: &[Database],
    may_copy_slots: bool,
    role: Option<&str>,
) {
    let server_of = |database: &Database| format!("{}:{}", database.target.url.host(), database.target.url.port());
    let reachable = chosen.iter().filter(|it| it.target.url.host() != UNSET_HOST);
    for (server, url) in std::collections::BTreeMap::from_iter(reachable.map(|it| (server_of(it), &it.target.url))) {
        let mut users = ServerUsers::default();
        for database in all.iter().filter(|it| server_of(it) == server) {
            users.connectors.extend(&database.target.connectors);
            users.subscriptions += database.target.subscriptions.len();
        }
        users.copied_slots =
            users.connectors.iter().filter(|it| may_copy_slots && uses_slot(it) && !recovers(it)).count();
        // The setup's own checks report a database that cannot be queried.
        for shortage in users.shortages(url, role.unwrap_or(url.user())).await.unwrap_or_default() {
            eprintln!("warning: {}", escaped(&format!("on {server}, {shortage}")));
        }
    }
}
