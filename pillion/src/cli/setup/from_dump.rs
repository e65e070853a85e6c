//! `pillion setup --from-dump`: starts a deployment, such as staging, from the restored dumps of another one.
//!
//! ```text
//!  1  refuse whatever belongs to another deployment, show the plan, and ask
//!  2  mark the data directory, and delete its topics
//!  3  run the ordinary setup in each database, and delete the subscriptions' positions
//!  4  publish each outbox with a recovery, which also creates its slot
//!  5  mark the data directory as finished
//! ```
//!
//! Invariant: pillion does not start between steps 2 and 5, and each run begins with empty topics. So an interrupted run can be
//! repeated. The broker keeps its users and its cluster id, and with that id its backups' history.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pillion_broker::{Broker, RunningBroker};
use pillion_cdc::admin::copy::{adopt_notes, drop_own_slot};
use pillion_cdc::recovery::{self, Doubt};
use pillion_cdc::setup::{Risk, Setup};
use pillion_cdc::subscription::CopiedSubscription;
use pillion_cdc::{Connector, ConnectorConfig, Delivery};
use pillion_client::{Client, ClientConfig};
use pillion_console::Cluster;

use super::database::Database;
use super::dump_checks::require_copy;
use crate::backups::copy_mark::CopyMark;
use crate::backups::empty;
use crate::cli::confirmation::confirm;
use crate::cli::text::{counted, escaped};
use crate::config::Configuration;
use crate::{initial_topics, own_broker};

const DELETE_TIMEOUT: Duration = Duration::from_secs(30);
/// The most topics in one request.
const DELETED_TOPICS_MAX: usize = 100;

/// `databases` and `configuration` describe the same settings.
pub(super) async fn run(
    databases: &[Database],
    mut configuration: Configuration,
    mut setup: Setup,
    has_yes: bool,
) -> Result<()> {
    let config = configuration.broker.as_ref().map(own_broker::private).context("no broker is configured")?;
    ensure!(
        configuration.arbiter.is_none()
            && configuration.connectors.iter().all(|connector| connector.uses_own_broker)
            && configuration.subscriptions.iter().all(|subscription| subscription.uses_own_broker),
        "--from-dump replaces the topics of a single pillion's own broker. Run it without cluster.postgres and \
         bootstrap.servers. You can turn that node into a replica set afterwards"
    );
    let directory = std::path::absolute(&config.data_directory)?;
    let database_ids = require_copy(databases, &directory, &configuration.backup).await?;
    setup.accepted.push(Risk::EarlierRows);
    for database in databases {
        database.check(&setup).await.with_context(|| database.title())?;
    }
    write_plan(databases, &directory)?;
    confirm(has_yes)?;

    let broker = Broker::start(config).await?;
    let mut mark = CopyMark::unfinished(database_ids);
    let outcome = async {
        mark.write(&directory)?;
        delete_topics(own_broker::cluster(&broker)).await?;
        initial_topics::request(own_broker::cluster(&broker), configuration.initial_topics.clone()).await?;
        for database in databases {
            set_up(database, &setup).await.with_context(|| database.title())?;
        }
        publish_outboxes(&mut configuration, &broker).await?;
        empty::unmark(&directory)?;
        mark.is_finished = true;
        mark.write(&directory)
    }
    .await;
    let stopped = broker.shutdown().await;
    outcome.context("the setup has not finished; fix the cause and run this command again")?;
    stopped.context("the broker did not stop cleanly")?;
    Ok(writeln!(io::stdout(), "The deployment is ready. Start it with `pillion run` and the same variables.")?)
}

fn write_plan(databases: &[Database], directory: &Path) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "Plan: start a deployment of its own from these restored databases.")?;
    for database in databases {
        writeln!(out, "  {}: {}", database.title(), escaped(&database.target.url.to_string()))?;
    }
    writeln!(out, "1. Delete all topics in {}.", escaped(&directory.display().to_string()))?;
    writeln!(out, "2. Set up each database, with new replication slots.")?;
    writeln!(out, "3. Publish the outboxes' rows. The subscriptions skip the events that they had already received.")?;
    writeln!(out, "Once pillion and the workers run, they handle the dumps' waiting and scheduled events.")
}

async fn delete_topics(Cluster { bootstrap_servers, security }: Cluster) -> Result<()> {
    let client = Client::connect(ClientConfig { bootstrap_servers, security, ..ClientConfig::default() }).await?;
    let topics = client.admin().list_topics().await?.into_iter();
    let names = Vec::from_iter(topics.filter(|topic| !topic.is_internal).map(|topic| topic.name));
    for chunk in names.chunks(DELETED_TOPICS_MAX) {
        for outcome in client.admin().delete_topics(chunk.to_vec(), DELETE_TIMEOUT).await? {
            outcome.result?;
        }
    }
    client.shutdown().await;
    Ok(())
}

/// Leaves a table connector with a new slot, and an outbox connector with none.
async fn set_up(database: &Database, setup: &Setup) -> Result<()> {
    let connectors = &database.target.connectors;
    for config in connectors {
        drop_own_slot(config).await?;
        adopt_notes(config).await?;
    }
    database.apply(setup).await?;
    for config in connectors.iter().filter(|config| !config.capture.is_enabled()) {
        drop_own_slot(config).await?;
    }
    Ok(())
}

async fn publish_outboxes(configuration: &mut Configuration, broker: &RunningBroker) -> Result<()> {
    let Cluster { bootstrap_servers, security } = own_broker::cluster(broker);
    let mut receivers = Vec::new();
    for subscription in &mut configuration.subscriptions {
        let config = &mut subscription.config;
        (config.bootstrap_servers, config.security) = (bootstrap_servers.clone(), security.clone());
        let receiver = CopiedSubscription::forget_positions(config).await;
        receivers.push(receiver.with_context(|| format!("subscription {}", config.name))?);
    }
    for connector in configuration.connectors.iter().filter(|connector| !connector.config.capture.is_enabled()) {
        let mut config = connector.config.clone();
        (config.bootstrap_servers, config.security) = (bootstrap_servers.clone(), security.clone());
        let published = publish(connector.name(), config, &mut receivers).await;
        published.with_context(|| format!("connector {}", connector.name()))?;
    }
    Ok(())
}

async fn publish(name: &str, mut config: ConnectorConfig, receivers: &mut [CopiedSubscription<'_>]) -> Result<()> {
    config.delivery = Delivery::ExactlyOnce;
    config.recovery.starts_from_dump = true;
    let plan = recovery::recover(&Connector::new(config.clone()), &[Doubt::NoProgress]).await?;
    let plan = plan.context("another process has created its replication slot meanwhile")?;
    for receiver in receivers {
        receiver.remember_old_events(&config).await?;
    }
    writeln!(io::stdout(), "connector {name}: published {}", counted(plan.missing_rows, "row"))?;
    for risk in &plan.risks {
        writeln!(io::stdout(), "Caution: {}.", escaped(risk))?;
    }
    Ok(())
}
