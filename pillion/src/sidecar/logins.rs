//! Decides whether the console needs a login, publishes the local credential, and keeps an upgrade from locking clients out.

use std::fs::File;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use pillion_broker::{BrokerConfig, RunningBroker, SecurityProtocol};
use pillion_cdc::backup::slot_of_progress_topic;
use pillion_client::{Client, ClientConfig, Offset};
use pillion_console::{Cluster, Console};
use pillion_wire::records::BatchHeader;

use crate::config::{self, Configuration};
use crate::local_login::{Listener, LocalLogin};
use crate::own_broker;

/// The most bytes that are read from the end of one partition.
const TAIL_BYTES_MAX: usize = 64 << 10;

/// The reason why the console has a login, if it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConsoleLogin {
    Off,
    /// The configuration asks for it, or secures the broker in detail.
    Chosen,
    /// It is a default. The metrics then stay open, because a monitor has no user.
    Implied,
}

/// Decides by `ui.login` and, for `auto`, by the broker and the console's address.
///
/// # Errors
/// When the console needs a login, but nothing could check a password.
pub(crate) fn console_login(configuration: &Configuration) -> Result<ConsoleLogin> {
    let (wanted, listen) = (configuration.console.login, configuration.console.listen.as_deref());
    let is_exposed = listen.is_some_and(is_beyond_loopback);
    let Some(broker) = &configuration.broker else {
        let first = configuration.connectors.first().map(|it| &it.config.security);
        let first = first.or(configuration.subscriptions.first().map(|it| &it.config.security));
        let has_password = first.is_some_and(|security| security.basic_credentials().is_some());
        return match wanted {
            Some(true) if first.is_none_or(|first| first.mechanism().is_none()) => bail!(
                "ui.login=true needs a cluster that checks passwords; connect to it with PLAIN or SCRAM, or remove ui.login"
            ),
            Some(true) => Ok(ConsoleLogin::Chosen),
            None if has_password => Ok(ConsoleLogin::Implied),
            None if is_exposed => bail!(
                "other machines can reach the console at {}, but the cluster has no passwords for a login. Bind ui.listen to \
                 127.0.0.1, and use ui.metrics.listen for health checks and metrics. To let everyone on the network read \
                 the events, set ui.login=false",
                listen.unwrap_or_default()
            ),
            _ => Ok(ConsoleLogin::Off),
        };
    };
    let has_users = broker.authenticates_clients() || config::has_authorizer(broker);
    let defaults = &configuration.default_logins;
    if wanted == Some(false) && has_users && listen.is_some() {
        tracing::warn!("ui.login=false: anyone who reaches the console bypasses the broker's authentication and ACLs");
    }
    Ok(match wanted {
        Some(true) => ConsoleLogin::Chosen,
        None if defaults.closes_listener || defaults.chooses_mechanism => ConsoleLogin::Implied,
        None if has_users => ConsoleLogin::Chosen,
        None if is_exposed => ConsoleLogin::Implied,
        _ => ConsoleLogin::Off,
    })
}

/// An address that does not resolve is reported when it is bound.
fn is_beyond_loopback(address: &str) -> bool {
    let is_remote = |address: SocketAddr| !address.ip().to_canonical().is_loopback();
    address.to_socket_addrs().is_ok_and(|mut addresses| addresses.any(is_remote))
}

/// The facts about logins that are known before the broker starts.
pub(super) struct Logins {
    directory: PathBuf,
    /// The protocol of each listener, and the address that it advertises if that is set.
    listeners: Vec<(SecurityProtocol, Option<String>)>,
    is_closed: bool,
    /// Whether a listener that was open may now be closed without the user's knowledge.
    may_lock_out: bool,
    listeners_origin: Option<String>,
    own_slots: Vec<String>,
    own_groups: Vec<String>,
    console: Option<(String, String)>,
}

impl Logins {
    /// `None` without a broker. Call it before a restore fills the data directory.
    pub(super) fn new(configuration: &Configuration, console: Option<&Console>) -> Option<Self> {
        let config: &BrokerConfig = configuration.broker.as_ref()?;
        let directory = config.data_directory.clone();
        let protocol = |name: &str| config.security_protocol(name).unwrap_or(SecurityProtocol::Plaintext);
        let listeners = Vec::from_iter(config.listeners.iter().map(|it| (protocol(&it.name), it.advertised.clone())));
        let is_used = directory.join("meta.properties").exists();
        // A follower cannot list the groups. A replica set on several machines has to name its protocol in any case.
        let is_closed_now = configuration.default_logins.closes_listener && configuration.arbiter.is_none();
        let address = console.and_then(Console::page_address).map(|address| own_broker::local(address).to_string());
        Some(Self {
            is_closed: config::has_authorizer(config)
                || listeners.iter().all(|(it, _)| *it != SecurityProtocol::Plaintext),
            may_lock_out: is_closed_now && is_used && !LocalLogin::was_closed(&directory),
            listeners_origin: configuration.default_logins.listeners_origin.clone(),
            own_slots: configuration.connectors.iter().map(|it| it.config.slot.clone()).collect(),
            own_groups: configuration.subscriptions.iter().map(|it| it.config.group()).collect(),
            console: address.zip(console.and_then(Console::page_url)),
            directory,
            listeners,
        })
    }

    /// Fails if clients have used this directory without a login, and the user has not decided about them.
    pub(super) async fn refuse_lockout(&self, broker: &RunningBroker) -> Result<()> {
        if !self.may_lock_out {
            return Ok(());
        }
        let Cluster { bootstrap_servers, security } = own_broker::cluster(broker);
        let client = Client::connect(ClientConfig { bootstrap_servers, security, ..ClientConfig::default() }).await?;
        let found = self.find_client(&client).await;
        client.shutdown().await;
        let Some(evidence) = found.context("cannot check whether clients use this broker without a login")? else {
            return Ok(());
        };
        let address = own_broker::address(broker);
        let place =
            self.listeners_origin.as_ref().map(|origin| format!("\nChange that setting where it is now: {origin}."));
        let place = place.unwrap_or_default();
        bail!(
            "`pillion run` requires a login by default, but Kafka clients have used this data directory without one: {evidence}. \
             Choose one of these, and start again:\n  - To keep the port open to every user of this machine, set listeners = \
             \"PLAINTEXT://{address}\".\n  - To require logins, set listeners = \"SASL_PLAINTEXT://{address}\", and then give \
             each client one with `pillion add client NAME --consume TOPIC`.{place}"
        )
    }

    /// Describes a sign of a client other than this process, unless the broker has users already.
    async fn find_client(&self, client: &Client) -> Result<Option<String>> {
        let admin = client.admin();
        if !admin.describe_scram_users(None).await?.is_empty() {
            return Ok(None);
        }
        let groups = admin.list_groups().await?;
        if let Some(group) = groups.iter().find(|group| !self.own_groups.contains(&group.group_id)) {
            return Ok(Some(format!("it has the group {:?}", group.group_id)));
        }
        let topics = admin.list_topics().await?;
        let mut own_producers = Vec::new();
        for topic in &topics {
            match slot_of_progress_topic(&topic.name) {
                Some(slot) if self.own_slots.iter().any(|own| own == slot) => {
                    own_producers.extend(last_producers(client, &topic.name).await?);
                }
                Some(slot) => return Ok(Some(format!("another process has published slot {slot}"))),
                None => {}
            }
        }
        for topic in topics.iter().filter(|topic| !topic.name.starts_with("__")) {
            if last_producers(client, &topic.name).await?.iter().any(|id| !own_producers.contains(id)) {
                return Ok(Some(format!("a producer has written to the topic {}", topic.name)));
            }
        }
        Ok(None)
    }

    /// Writes the local credential, if the broker has one. A failure does not stop the broker.
    pub(super) fn publish(self, broker: &RunningBroker) -> Option<File> {
        let Some(access) = broker.internal_access() else {
            LocalLogin::withdraw(&self.directory);
            return None;
        };
        let listeners = broker.addresses().iter().zip(self.listeners).map(|((_, bound), (protocol, advertised))| {
            let local = own_broker::local(*bound).to_string();
            let advertised = advertised.map_or(local.clone(), |name| config::with_port(&name, bound.port()));
            Listener { local, advertised, protocol: protocol.name().to_owned() }
        });
        let login = LocalLogin {
            username: access.username().to_owned(),
            password: access.password().to_owned(),
            address: access.address().to_string(),
            listeners: listeners.collect(),
            is_closed: self.is_closed,
            console: self.console,
        };
        let warn = |error: &std::io::Error| tracing::warn!(%error, "commands cannot log in, because the local credential was not written");
        login.publish(&self.directory).inspect_err(warn).ok()
    }
}

/// The producer id of the last batch of each partition. A producer without idempotence has the id -1.
async fn last_producers(client: &Client, topic: &str) -> Result<Vec<i64>> {
    let admin = client.admin();
    let starts = admin.list_offsets(topic, Offset::Earliest).await?;
    let reader = client.batch_reader(TAIL_BYTES_MAX);
    let mut ids = Vec::new();
    for (start, end) in starts.iter().zip(admin.list_stable_offsets(topic).await?) {
        let Some(next) = end.offset.filter(|_| end.offset > start.offset) else { continue };
        for tail in reader.fetch(topic, &[(end.partition, next - 1)]).await? {
            let header = tail.batches.last().and_then(|batch| BatchHeader::parse(batch).ok()).or(tail.oversized);
            ids.extend(header.map(|header| header.producer_id));
        }
    }
    Ok(ids)
}
