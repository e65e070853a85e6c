//! Starts the demo's parts in order.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use pillion_broker::{BrokerConfig, BrokerSpanMode};
use pillion_cdc::{ConnectorConfig, State, Status};
use pillion_client::{
    Assignment, Client, ClientConfig, Consumer, ConsumerConfig, ErrorCode, IsolationLevel, NewTopic, Offset,
};
use tokio_postgres::NoTls;

use super::DemoOptions;
use super::detour::Detour;
use super::fault::{self, Fault};
use super::services::{PROGRAMS, Programs, SAGAS, Surroundings};
use super::started::Started;
use crate::config::{Configuration, Connector};
use crate::embedded_postgres::EmbeddedPostgres;
use crate::sidecar::Sidecar;

/// Where their events and commands arrive.
pub(super) const TOPICS: [&str; 9] = [
    "outbox.event.customer",
    "outbox.event.loyalty",
    "outbox.event.order",
    "outbox.event.payment",
    "outbox.event.stock",
    "outbox.event.mail",
    "outbox.event.payment-command",
    "outbox.event.stock-command",
    "outbox.event.mail-command",
];

/// As many as the services would make.
pub(super) const PARTITIONS: i32 = 3;

/// Below this much free space the broker refuses records. By default it is five per cent of the disk, which on a full
/// laptop would be no demo.
const FREE_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// Bound of a request to the broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Bound of the connector's way to its first position.
const STREAMING_PATIENCE: Duration = Duration::from_secs(60);

/// What the show needs.
pub(super) struct Stage {
    /// `host:port` of the broker.
    pub(super) broker: String,
    /// Of the services' databases, by the service's name.
    pub(super) database_urls: HashMap<&'static str, String>,
    /// The way to a database that can be closed, where the fault needs one.
    pub(super) detour: Option<Detour>,
    /// What is to go wrong.
    pub(super) fault: Option<Fault>,
    pub(super) client: Client,
    /// Reads every partition of [`TOPICS`] from where it ended.
    pub(super) consumer: Consumer,
    /// Whether to end after the two orders.
    pub(super) once: bool,
    /// Whether the console shows the traces.
    pub(super) has_traces: bool,
    /// The web console's address.
    pub(super) console: Option<SocketAddr>,
    /// The directory of the services' logs.
    pub(super) log_directory: PathBuf,
}

/// The addresses of a running pillion.
pub(super) struct Addresses {
    /// `host:port` of the broker.
    pub(super) broker: String,
    pub(super) console: Option<SocketAddr>,
}

/// Starts the shop and everything that it needs, and prints each step.
pub(super) async fn set_up(started: &mut Started, options: &DemoOptions, programs: &Programs) -> Result<Stage> {
    println!("Starting the demo shop.");
    let (services, databases): (Vec<&str>, Vec<&str>) =
        PROGRAMS.iter().filter_map(|program| Some((program.name, program.database?))).unzip();
    let (directory, postgres) = start_postgres(started, options, &databases).await?;
    let database_urls: HashMap<&str, String> =
        services.into_iter().zip(databases.iter().map(|database| postgres.url(database))).collect();

    started.doing = "creating the services' tables";
    let step = Step::begin();
    let mut surroundings = Surroundings {
        database_urls: database_urls.clone(),
        bootstrap_servers: String::new(),
        log_directory: directory.clone(),
        variables: fault::variables(options.fault).to_vec(),
        traces: options.traces,
        console: None,
    };
    let detour = match options.fault.and_then(Fault::detour) {
        Some(service) => Some(make_detour(&mut surroundings, service).await?),
        None => None,
    };
    programs.make_tables(&surroundings).await?;
    step.done(&format!("Created the tables in {} databases", databases.len()));

    let publishers = PROGRAMS.iter().filter(|program| program.has_outbox);
    let outboxes: Vec<(&str, &str)> =
        publishers.filter_map(|program| Some((program.name, database_urls.get(program.name)?.as_str()))).collect();
    let Addresses { broker, console } = start_pillion(started, options, &directory.join("broker"), &outboxes).await?;

    started.doing = "starting the services";
    let step = Step::begin();
    surroundings.bootstrap_servers.clone_from(&broker);
    surroundings.console = console;
    let (client, consumer) = watch(&broker, &TOPICS, PARTITIONS).await?;
    let services = started.services.insert(programs.start(&surroundings).await?);
    if let Some((sidecar, order)) = started.sidecar.as_ref().zip(services.address(SAGAS)) {
        sidecar.show_sagas(format!("http://{order}"));
    }
    step.done(&format!("Started the services: {}", PROGRAMS.map(|program| program.name).join(", ")));
    Ok(Stage {
        broker,
        database_urls,
        detour,
        fault: options.fault,
        client,
        consumer,
        once: options.once,
        has_traces: options.traces.is_some(),
        console,
        log_directory: directory,
    })
}

/// Starts PostgreSQL and creates the missing `databases`. Also returns the demo's data directory.
pub(super) async fn start_postgres<'a>(
    started: &'a mut Started,
    options: &DemoOptions,
    databases: &[&str],
) -> Result<(PathBuf, &'a EmbeddedPostgres)> {
    started.doing = "starting PostgreSQL";
    let step = Step::begin();
    let postgres = started.postgres.insert(EmbeddedPostgres::start(options.postgres.clone()).await?);
    // Temporary data lives in PostgreSQL's temporary directory and is removed with it.
    let directory = options.data_directory.as_deref().unwrap_or(postgres.directory()).to_owned();
    make_databases(&postgres.url("postgres"), databases).await?;
    step.done(&format!("Started PostgreSQL {}", postgres.version()));
    Ok((directory, postgres))
}

/// Starts the broker, the console and a connector for each name and database URL in `outboxes`.
pub(super) async fn start_pillion(
    started: &mut Started,
    options: &DemoOptions,
    data: &Path,
    outboxes: &[(&str, &str)],
) -> Result<Addresses> {
    started.doing = "starting the broker and the connectors";
    let step = Step::begin();
    let (mut configuration, statuses) = configuration(data, &options.listen, outboxes)?;
    // A trace then includes the time spent in the broker.
    if let Some(broker) = configuration.broker.as_mut().filter(|_| options.traces.is_some()) {
        broker.span_mode = BrokerSpanMode::Sampled;
    }
    // The data is the demo's own, and the console listens on loopback only.
    configuration.console.allow_writes = true;
    let sidecar = started.sidecar.insert(Sidecar::start(configuration).await?);
    if let Some(store) = &options.trace_store {
        sidecar.show_traces(store);
    }
    let broker = sidecar.broker_address().context("the broker has no address")?.to_string();
    tokio::select! {
        streaming = wait_until_streaming(&statuses) => streaming?,
        ended = sidecar.ended() => ended?,
    }
    let plural = if outboxes.len() == 1 { "" } else { "s" };
    step.done(&format!("Started the broker on {broker} and {} outbox connector{plural}", outboxes.len()));
    Ok(Addresses { broker, console: sidecar.console_address() })
}

/// Tells a step with the time it took.
struct Step {
    begun: Instant,
}

impl Step {
    fn begin() -> Self {
        Self { begun: Instant::now() }
    }

    fn done(self, what: &str) {
        println!("  {:>5.1} s  {what}", self.begun.elapsed().as_secs_f64());
    }
}

/// Makes the services' databases unless a kept cluster has them already.
async fn make_databases(url: &str, databases: &[&str]) -> Result<()> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.context("cannot connect to PostgreSQL")?;
    let connection = tokio::spawn(connection);
    for database in databases {
        let known = client.query_opt("SELECT FROM pg_database WHERE datname = $1", &[database]).await?;
        if known.is_none() {
            client.batch_execute(&format!("CREATE DATABASE {database}")).await.context("cannot create a database")?;
        }
    }
    drop(client);
    connection.await.context("the connection to PostgreSQL was lost")??;
    Ok(())
}

/// Sends one service to its database by a way that can be closed.
async fn make_detour(surroundings: &mut Surroundings, service: &'static str) -> Result<Detour> {
    let url = surroundings.database_urls.get_mut(service).context("the service has no database")?;
    let (before, rest) = url.split_once('@').context("the database URL has no user")?;
    let (server, database) = rest.split_once('/').context("the URL names no database")?;
    let detour = Detour::start(server.to_owned()).await?;
    *url = format!("{before}@{}/{database}", detour.address());
    Ok(detour)
}

/// Broker and a connector for each database, as `pillion run` would have them, but for what the demo needs; the
/// environment has no say.
fn configuration(data: &Path, listen: &str, outboxes: &[(&str, &str)]) -> Result<(Configuration, Vec<Status>)> {
    let mut connectors = Vec::new();
    let mut statuses = Vec::new();
    for (name, url) in outboxes {
        let url = EmbeddedPostgres::connector_url(url);
        let postgres = url.parse().context("the embedded PostgreSQL's URL is invalid")?;
        let mut config = ConnectorConfig::new(postgres, Vec::new());
        config.slot = format!("pillion_{name}");
        config.publication = format!("pillion_outbox_{name}");
        config.client_id = format!("pillion-cdc-{name}");
        config.auto_init = true;
        let status = Status::default();
        statuses.push(status.clone());
        connectors.push(Connector {
            section: Some((*name).to_owned()),
            config,
            status,
            uses_own_broker: true,
            has_debezium_file: false,
            has_named_publication: true,
        });
    }
    let mut broker = BrokerConfig::new(PathBuf::from(data), listen);
    broker.free_bytes_min = Some(FREE_BYTES_MIN);
    Ok((Configuration { broker: Some(broker), connectors, ..Configuration::default() }, statuses))
}

/// Only what is committed after its slot was made is published, so nothing may be ordered before.
async fn wait_until_streaming(statuses: &[Status]) -> Result<()> {
    let deadline = Instant::now() + STREAMING_PATIENCE;
    loop {
        let waiting = statuses.iter().map(Status::snapshot).find(|snapshot| snapshot.state != State::Streaming);
        let Some(snapshot) = waiting else { return Ok(()) };
        if Instant::now() > deadline {
            let reason = snapshot.last_error.unwrap_or_else(|| "it reported no error".to_owned());
            bail!("a connector did not start streaming within {} s: {reason}", STREAMING_PATIENCE.as_secs());
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Makes the topics and a consumer at the end of each partition.
pub(super) async fn watch(broker: &str, topics: &[&str], partitions: i32) -> Result<(Client, Consumer)> {
    let config = ClientConfig {
        bootstrap_servers: vec![broker.to_owned()],
        client_id: "pillion-demo".to_owned(),
        request_timeout: REQUEST_TIMEOUT,
        ..ClientConfig::default()
    };
    let client = Client::connect(config).await?;
    let admin = client.admin();
    let new_topics = topics.iter().map(|name| NewTopic { partitions, ..NewTopic::new(*name) }).collect();
    for outcome in admin.create_topics(new_topics, REQUEST_TIMEOUT).await? {
        match outcome.result {
            Err(error) if error.error_code() != Some(ErrorCode::TopicAlreadyExists) => return Err(error.into()),
            _ => {}
        }
    }
    let mut assignments = Vec::new();
    for &topic in topics {
        for listed in admin.list_offsets(topic, Offset::Latest).await? {
            let end = listed.offset.with_context(|| format!("{topic}-{} has no end offset", listed.partition))?;
            let (topic, partition, start) = (topic.to_owned(), listed.partition, Offset::At(end));
            assignments.push(Assignment { topic, partition, start });
        }
    }
    let mut consumer =
        client.consumer(ConsumerConfig { isolation_level: IsolationLevel::ReadCommitted, ..ConsumerConfig::default() });
    consumer.assign(assignments).await?;
    Ok((client, consumer))
}
