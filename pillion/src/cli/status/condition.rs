//! Whether a connector or a subscription runs, and why not. The sources are the process's console, the failures in its
//! data directory, and the database, in that order.

use pillion_cdc::checks::Verdict::{self, Failed, Passed, Warning};
use pillion_cdc::internal::subscription::SubscriptionConfig;
use pillion_cdc::internal::{Activity, activity, blocking_row};
use pillion_cdc::{ConnectorConfig, PostgresUrl};
use pillion_client::{ClientConfig, SecurityConfig};

use super::console::{self, ConsoleAccess, Overview};
use crate::backups::restored::{ON_HOLD, Restored};
use crate::cli::duration;
use crate::config::Process;
use crate::failures;

/// A verdict, and a state with its cause.
pub(in crate::cli) type Condition = (Verdict, String);

const UNKNOWN: &str = "not running. Start it with `pillion run` or `pillion cdc`. If it has failed or is paused, the cause \
    is not known here; see its log";
const SILENT: &str = "not responding: its process holds the slot, but has sent nothing for 5 s. Check whether the process \
    is frozen or cut off from the database, and restart it";
const CONNECTED: &str = "connected to the database, but whether it publishes is unknown. Set ui.listen to its console, or \
    grant pg_monitor to the role";

/// `None` if neither the process nor the database responds.
pub(in crate::cli) async fn of_connector(config: &ConnectorConfig, process: &Process) -> Option<Condition> {
    let overview = overview(process, &config.bootstrap_servers, &config.security).await;
    let mut listed = overview.into_iter().flat_map(|overview| overview.connectors);
    let Some(it) = listed.find(|it| it.is(config) && it.state != "standby") else {
        return without_console(config, process, true).await;
    };
    let state = it.state.replace('_', " ");
    Some(match (it.paused, it.last_error, it.prune_error) {
        (Some(pause), ..) => (Failed, format!("failed: {}", pause.reason)),
        _ if it.suspended_since_ms.is_some() => (Warning, "paused in the web console; resume it there".to_owned()),
        (_, Some(error), _) => (Warning, format!("{state}: {error}")),
        (.., Some(error)) => (Warning, format!("{state}, but the outbox cannot be pruned: {error}")),
        _ => (if state == "streaming" { Passed } else { Warning }, state),
    })
}

/// `may_peek` allows it to decode an idle slot, which a starting connector has to wait for.
pub(super) async fn without_console(config: &ConnectorConfig, process: &Process, may_peek: bool) -> Option<Condition> {
    let recorded = recorded(process, &config.postgres, &config.slot);
    Some(match (activity(config).await, recorded) {
        (Ok(Activity::Silent), _) => (Failed, SILENT.to_owned()),
        (Ok(Activity::Responsive), None) => {
            (Passed, "connected to the database; no console reports more (ui.listen)".to_owned())
        }
        (Ok(Activity::Connected), None) => (Warning, CONNECTED.to_owned()),
        (Ok(Activity::Responsive | Activity::Connected), Some(cause)) => {
            (Warning, format!("connected to the database; earlier it {cause}"))
        }
        (_, Some(cause)) => (Failed, cause),
        (Err(_), None) => return None,
        _ if matches!(Restored::read(&process.data_directory), Ok(Some(_))) => (Warning, format!("on hold: {ON_HOLD}")),
        _ if may_peek && let Some(error) = blocking_row(config).await => (Failed, format!("blocked: {error}")),
        _ => (Warning, UNKNOWN.to_owned()),
    })
}

/// The failure that keeps a subscription from delivering, if its process has reported one.
pub(in crate::cli) async fn of_subscription(config: &SubscriptionConfig, process: &Process) -> Option<String> {
    let overview = overview(process, &config.bootstrap_servers, &config.security).await;
    let mut listed = overview.into_iter().flat_map(|overview| overview.subscriptions);
    let table = config.table.to_string();
    match listed.find(|it| it.table == table && console::is_database(&it.database, &config.postgres)) {
        Some(it) => (it.state == "paused").then(|| format!("failed: {}", it.problems.join("; "))),
        None => recorded(process, &config.postgres, &table),
    }
}

/// The failure in the data directory. It shows its age, because another process may have taken over since.
pub(super) fn recorded(process: &Process, database: &PostgresUrl, object: &str) -> Option<String> {
    let (cause, age) = failures::cause(&process.data_directory, database, object)?;
    Some(format!("{cause} (recorded {} ago)", duration::text(age)))
}

async fn overview(process: &Process, servers: &[String], security: &SecurityConfig) -> Option<Overview> {
    let cluster =
        ClientConfig { bootstrap_servers: servers.to_vec(), security: security.clone(), ..ClientConfig::default() };
    ConsoleAccess::new(None, &cluster).at(process.console.clone()).overview().await
}
