//! Whether a connector or a subscription runs, and why not. The sources are the process's console, the failures in its
//! data directory, and the database, in that order.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use pillion_cdc::admin::doctor::activity::{Activity, activity, blocking_row};
use pillion_cdc::subscription::SubscriptionConfig;
use pillion_cdc::{ConnectorConfig, PostgresUrl};
use pillion_client::{ClientConfig, SecurityConfig};
use pillion_console::problems::codes::{NOT_RUNNING, RESTORE_ON_HOLD, SLOT_TAKEN, STATE_UNKNOWN};
use pillion_console::problems::{Problem, Subject};

use super::console::{self, ConsoleAccess, Overview};
use super::look::{CONCURRENT_READS_MAX, Look};
use crate::backups::restored::Restored;
use crate::cli::configured::Configured;
use crate::cli::duration;
use crate::config::Process;
use crate::failures;

/// The time for which a connector's session is watched before it counts as silent.
const SILENCE_TIME: Duration = Duration::from_secs(7);

/// The state of a connector that no console reports on: `Ok` if it is connected and responsive, and `None` if the
/// database does not respond. `may_peek` allows it to decode an idle slot, which a starting connector has to wait for.
pub(in crate::cli) async fn without_console(
    name: &str,
    config: &ConnectorConfig,
    process: &Process,
    may_peek: bool,
) -> Option<Result<(), Problem>> {
    let subject = &Subject::named("connector", name);
    let connected = |detail: &str| {
        let problem = STATE_UNKNOWN.of(subject, detail).with_summary("connected to the database");
        problem.with_fix("Set ui.listen to its console, or grant pg_monitor to the role.")
    };
    Some(Err(match (activity(config).await, recorded(process, &config.postgres, &config.slot)) {
        (Ok(Activity::Foreign(holder)), _) => SLOT_TAKEN.of(subject, holder),
        (Ok(Activity::Silent), _) => NOT_RUNNING
            .of(subject, "its process holds the slot, but has sent nothing for 5 s")
            .with_summary("not responding")
            .with_fix("Check whether the process is frozen or cut off from the database, and restart it."),
        (Ok(Activity::Responsive), None) => return Some(Ok(())),
        (Ok(Activity::Connected), None) => connected("whether it publishes is unknown"),
        (Ok(Activity::Responsive | Activity::Connected), Some(cause)) => connected(&format!("earlier it {cause}")),
        (_, Some(cause)) => NOT_RUNNING.of(subject, cause),
        (Err(_), None) => return None,
        _ if matches!(Restored::read(&process.data_directory), Ok(Some(_))) => {
            RESTORE_ON_HOLD.of(subject, "the data directory was restored").with_summary("on hold").critical_if(false)
        }
        _ if may_peek && let Some(error) = blocking_row(config).await => {
            NOT_RUNNING.of(subject, error.to_string()).with_summary("blocked")
        }
        _ => NOT_RUNNING
            .of(subject, "if it has failed or is paused, only its log has the cause")
            .with_fix("Start it with `pillion run` or `pillion cdc`.")
            .critical_if(false),
    }))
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
pub(in crate::cli) fn recorded(process: &Process, database: &PostgresUrl, object: &str) -> Option<String> {
    let (cause, age) = failures::cause(&process.data_directory, database, object)?;
    Some(format!("{cause} (recorded {} ago)", duration::text(age)))
}

pub(super) async fn overview(process: &Process, servers: &[String], security: &SecurityConfig) -> Option<Overview> {
    let cluster =
        ClientConfig { bootstrap_servers: servers.to_vec(), security: security.clone(), ..ClientConfig::default() };
    ConsoleAccess::new(None, &cluster, process).overview().await
}

/// The time up to which the newest backup has this connector's events, if the console of its process reports a backup.
pub(in crate::cli) async fn backed_up_ms(process: &Process, config: &ConnectorConfig) -> Option<i64> {
    let overview = overview(process, &config.bootstrap_servers, &config.security).await?;
    let runs_connector = overview.connectors.iter().any(|connector| connector.may_be(config));
    let backups = overview.backups.as_ref().filter(|_| runs_connector)?;
    backups.published_ms.get(&config.slot).copied().or(backups.newest_ms)
}

/// Whether the process's console lists a connector, in any state.
pub(in crate::cli) async fn runs_connector(
    process: &Process,
    client: &pillion_client::ClientConfig,
    name: &str,
) -> bool {
    let overview = overview(process, &client.bootstrap_servers, &client.security).await;
    overview.is_some_and(|it| it.connectors.iter().any(|connector| connector.name == name))
}

/// The limits on reading a connector's state from its database.
#[derive(Clone, Copy)]
pub(super) struct Probing {
    /// See [`without_console`].
    pub(super) may_peek: bool,
    pub(super) timeout: Duration,
}

/// A problem for each connector and subscription that may not run, unless the console of `look` reports on it.
pub(super) async fn problems(configured: &Configured, look: Option<&Look>, probing: Probing) -> Vec<Problem> {
    let console = look.and_then(|look| look.console.as_ref());
    let checks = stream::iter(&configured.connectors)
        .map(|(name, config)| of_connector(name, config, &configured.process, look, probing));
    let found: Vec<Option<Problem>> = checks.buffered(CONCURRENT_READS_MAX).collect().await;
    let mut problems = Vec::from_iter(found.into_iter().flatten());
    for config @ SubscriptionConfig { name, .. } in &configured.subscriptions {
        if !console.is_some_and(|console| console.subscriptions.iter().any(|it| it.name == *name)) {
            let cause = recorded(&configured.process, &config.postgres, &config.table.to_string());
            let subject = &Subject::named("subscription", name);
            problems.push(match cause {
                Some(cause) => NOT_RUNNING.of(subject, cause),
                None => {
                    STATE_UNKNOWN.of(subject, "no console reports it").with_fix("Run `pillion subscription status`.")
                }
            });
        }
    }
    problems
}

async fn of_connector(
    name: &str,
    config: &ConnectorConfig,
    process: &Process,
    look: Option<&Look>,
    probing: Probing,
) -> Option<Problem> {
    // A look may have found that a URL alone means a table connector.
    let found = look.iter().flat_map(|look| &look.connectors).find(|it| it.name == name);
    let config = found.map_or(config, |it| &it.config);
    let known = look.and_then(|look| look.in_console(name, config));
    if known.is_some_and(|it| it.state != "standby") {
        return None;
    }
    // The look has already waited for a database that does not respond.
    let has_timed_out = found.is_some_and(|it| it.has_timed_out);
    let limit = if has_timed_out { Duration::ZERO } else { probing.timeout + SILENCE_TIME };
    let problem = match tokio::time::timeout(limit, without_console(name, config, process, probing.may_peek)).await {
        Ok(state) => state?.err()?,
        Err(_) => {
            let subject = Subject::named("connector", name);
            match recorded(process, &config.postgres, &config.slot) {
                Some(cause) => NOT_RUNNING.of(&subject, cause),
                None if has_timed_out => return None,
                None => {
                    STATE_UNKNOWN.of(&subject, "its check timed out").with_fix("Try again with a longer --timeout.")
                }
            }
        }
    };
    // A standby watches the connector that works.
    (known.is_none() || ![STATE_UNKNOWN.name, SLOT_TAKEN.name].contains(&&*problem.code)).then_some(problem)
}
