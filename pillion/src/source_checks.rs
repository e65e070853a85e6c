//! Tells a replica set's member whether it reaches its connectors' databases, which need not be the arbiter's.
//!
//! Nobody connects while events flow: the leader checks when a connector waits for PostgreSQL, and the followers when the
//! leader has failed to connect.

use std::time::Duration;

use pillion_broker::ReplicaSet;
use pillion_cdc::{PostgresUrl, State, Status};
use tokio::time::{sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Long enough for a list of hosts whose first does not respond.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs until it is dropped. `sources` are the connectors' databases and states.
pub(crate) async fn run(set: ReplicaSet, sources: Vec<(PostgresUrl, Status)>) {
    let mut reported = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let is_waiting = sources.iter().any(|(_, status)| status.snapshot().state == State::WaitingForPostgres);
        let mut are_reachable = (is_waiting || set.leader_lacks_sources()).then_some(true);
        for (url, _) in &sources {
            if are_reachable == Some(true) {
                are_reachable = Some(timeout(CONNECT_TIMEOUT, url.is_reachable()).await.unwrap_or(false));
            }
        }
        if std::mem::replace(&mut reported, are_reachable) != are_reachable {
            set.report_sources(are_reachable).await;
        }
    }
}
