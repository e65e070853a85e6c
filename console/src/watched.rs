//! What the console looks at: whoever starts a part tells of it here.
//!
//! Parts come one after another while pillion starts, and the console answers all the while: what is to come and is not
//! there yet is a reason not to be ready.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use pillion_broker::{BrokerObserver, InternalAccess, ReplicaSet};
use pillion_cdc::admin::letters::Count;
use pillion_cdc::subscription::{SubscriptionConfig, SubscriptionStatus};
use pillion_cdc::{Connector, TableStatus};
use pillion_client::{SaslMechanism, SecurityConfig};
use pillion_tls::ReloadingServerConfig;
use tokio::sync::watch;

use crate::documents::Backups;
use crate::problems::Checks;
use crate::traces::TraceStore;
use crate::viewer::{Role, Viewer};
use crate::{Idle, StartCondition};

/// A connector.
#[derive(Debug, Clone)]
pub struct WatchedConnector {
    /// Its name; `default` for the one of the plain keys.
    pub name: String,
    /// Its settings and its status. Nobody is shown its password.
    pub handle: Arc<Connector>,
}

impl Deref for WatchedConnector {
    type Target = Connector;

    fn deref(&self) -> &Connector {
        &self.handle
    }
}

#[derive(Clone)]
pub(crate) struct WatchedSubscription {
    pub(crate) config: Arc<SubscriptionConfig>,
    pub(crate) status: SubscriptionStatus,
}

/// The cluster whose topics the page shows.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// `host:port` of some of its brokers.
    pub bootstrap_servers: Vec<String>,
    /// TLS and SASL.
    pub security: SecurityConfig,
}

/// All that is looked at. Clones are the same.
#[derive(Clone, Default)]
pub struct Watched {
    parts: Arc<RwLock<Parts>>,
    checks: Arc<Checks>,
    viewer: Viewer,
}

#[derive(Default)]
struct Parts {
    is_starting: bool,
    is_broker_coming: bool,
    stuck_time: Duration,
    open_letters: BTreeMap<String, Result<Count, String>>,
    is_stopping: bool,
    broker: Option<BrokerObserver>,
    internal_access: Option<InternalAccess>,
    connectors: Vec<WatchedConnector>,
    subscriptions: Vec<WatchedSubscription>,
    backups: Option<watch::Receiver<Backups>>,
    empty_directory: Option<String>,
    idle: Option<Idle>,
    start_conditions: Option<Vec<Arc<StartCondition>>>,
    cluster: Option<Cluster>,
    sagas_url: Option<String>,
    traces: Option<TraceStore>,
    /// The console's own certificate.
    certificate: Option<Arc<ReloadingServerConfig>>,
}

impl Watched {
    /// Returns `None` until they are set.
    pub(crate) fn start_conditions(&self) -> Option<Vec<Arc<StartCondition>>> {
        self.parts.read().start_conditions.clone()
    }

    pub(crate) fn idle(&self) -> Option<Idle> {
        self.parts.read().idle.clone()
    }

    pub(crate) fn empty_directory(&self) -> Option<String> {
        self.parts.read().empty_directory.clone()
    }

    /// `None` if backups are off, and on a replica set's follower.
    pub(crate) fn backups(&self) -> Option<Backups> {
        let backups = self.parts.read().backups.as_ref().map(|state| state.borrow().clone());
        backups.filter(|_| !self.is_follower())
    }

    pub(crate) fn new(is_starting: bool) -> Self {
        Self { parts: Arc::new(RwLock::new(Parts { is_starting, ..Parts::default() })), ..Self::default() }
    }

    /// Sets `ui.stuck.time.ms`.
    pub(crate) fn with_stuck_time(self, time: Duration) -> Self {
        self.parts.write().stuck_time = time;
        self
    }

    /// The time after which a waiting event is a critical problem, or `None` if it never becomes one.
    pub(crate) fn stuck_time(&self) -> Option<Duration> {
        Some(self.parts.read().stuck_time).filter(|time| !time.is_zero())
    }

    /// Whether the viewer may see the names of event types. They are users' data, and their topics are not known.
    pub(crate) fn shows_event_types(&self) -> bool {
        self.permits(Role::Operator) && !self.viewer().denied().hides(None)
    }

    /// A broker is about to be started.
    pub fn broker_is_coming(&self) {
        self.parts.write().is_broker_coming = true;
    }

    /// The broker has started.
    pub fn broker_started(&self, broker: BrokerObserver) {
        let mut parts = self.parts.write();
        parts.is_broker_coming = true;
        parts.broker = Some(broker);
    }

    /// Lets users log in through the internal listener of the broker in this process.
    pub fn log_in_through(&self, access: InternalAccess) {
        self.parts.write().internal_access = Some(access);
    }

    /// A connector is running.
    pub fn connector_started(&self, connector: WatchedConnector) {
        self.parts.write().connectors.push(connector);
    }

    /// Whose topics the page shows, unless somebody said so before.
    pub fn show_cluster(&self, cluster: Cluster) {
        self.parts.write().cluster.get_or_insert(cluster);
    }

    /// Which service tells of sagas, as `ui.sagas.url` would: for one whose address is known only once it runs. The
    /// setting comes before it.
    pub fn show_sagas(&self, url: String) {
        self.parts.write().sagas_url = Some(url);
    }

    /// All parts are registered; see [`ConsoleConfig::awaits_start`](crate::ConsoleConfig::awaits_start).
    pub fn started(&self) {
        self.parts.write().is_starting = false;
    }

    /// Everything is about to stop.
    pub fn stopping(&self) {
        self.parts.write().is_stopping = true;
    }

    /// The same parts, with the broker and the cluster restricted to a viewer.
    pub(crate) fn seen_by(&self, viewer: Viewer) -> Self {
        Self { parts: Arc::clone(&self.parts), checks: Arc::clone(&self.checks), viewer }
    }

    pub(crate) fn checks(&self) -> &Checks {
        &self.checks
    }

    pub(crate) fn viewer(&self) -> &Viewer {
        &self.viewer
    }

    /// Whether the viewer has at least this role.
    pub(crate) fn permits(&self, role: Role) -> bool {
        self.viewer.role() >= role
    }

    /// The way to connect to the cluster with a user's password. `None` if the cluster has not started, or would not
    /// check the password.
    pub(crate) fn cluster_as(&self, username: &str, password: &str, host: IpAddr) -> Option<Cluster> {
        let parts = self.parts.read();
        let Cluster { bootstrap_servers, security } = parts.cluster.as_ref()?;
        let security = if parts.is_broker_coming {
            let password = parts.internal_access.as_ref()?.password_for(host, password);
            security.with_credentials(SaslMechanism::Plain, username, &password)
        } else {
            security.with_credentials(security.mechanism()?, username, password)
        };
        Some(Cluster { bootstrap_servers: bootstrap_servers.clone(), security })
    }

    pub(crate) fn show_traces(&self, traces: TraceStore) {
        self.parts.write().traces = Some(traces);
    }

    pub(crate) fn traces(&self) -> Option<TraceStore> {
        self.parts.read().traces.clone()
    }

    pub(crate) fn show_certificate(&self, certificate: Arc<ReloadingServerConfig>) {
        self.parts.write().certificate = Some(certificate);
    }

    pub(crate) fn certificate(&self) -> Option<Arc<ReloadingServerConfig>> {
        self.parts.read().certificate.clone()
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.parts.read().is_starting
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.parts.read().is_stopping
    }

    /// Whether there is a broker, or will be.
    pub(crate) fn has_broker(&self) -> bool {
        self.parts.read().is_broker_coming
    }

    pub(crate) fn broker(&self) -> Option<BrokerObserver> {
        let broker = self.parts.read().broker.clone()?;
        Some(match &self.viewer {
            Viewer::Unrestricted => broker,
            Viewer::Anonymous => broker.without_names(),
            Viewer::User(user) => broker.for_user(&user.name, user.host),
        })
    }

    /// The replica set that the broker in this process is a member of.
    pub(crate) fn replica_set(&self) -> Option<ReplicaSet> {
        self.parts.read().broker.as_ref()?.replica_set()
    }

    /// Whether the broker in this process is a member of a replica set that it does not lead.
    pub(crate) fn is_follower(&self) -> bool {
        self.replica_set().is_some_and(|set| set.leadership().borrow().is_none())
    }

    /// Whether the console uses the internal listener, through which it reaches no other member.
    pub(crate) fn is_secured(&self) -> bool {
        self.parts.read().internal_access.is_some()
    }

    pub(crate) fn connectors(&self) -> Vec<WatchedConnector> {
        self.parts.read().connectors.clone()
    }

    pub(crate) fn subscriptions(&self) -> Vec<WatchedSubscription> {
        self.parts.read().subscriptions.clone()
    }

    /// A connector's or a subscription's error for the viewer. It may name any topic, and quote its events.
    pub(crate) fn shown_error(&self, error: &str) -> String {
        if self.viewer.denied().hides(None) {
            "the cause is hidden because an ACL denies you a topic".to_owned()
        } else {
            pillion_trace_context::redact::text(error)
        }
    }

    /// Whether the viewer may see a captured table's name and numbers. They reveal what its topic's would, so the ACLs
    /// of the broker in this process apply. This locks the topic's partitions.
    pub(crate) fn may_see_table(&self, table: &TableStatus) -> bool {
        let is_denied = self.viewer.denied().hides(Some(&table.topic));
        match self.viewer.role() {
            Role::Administrator => true,
            Role::Operator if !is_denied => true,
            Role::Operator | Role::Monitor if !self.has_broker() => !is_denied,
            Role::Operator | Role::Monitor => self.broker().is_some_and(|own| own.topic(&table.topic).is_some()),
            Role::Anonymous | Role::User => false,
        }
    }

    pub(crate) fn cluster(&self) -> Option<Cluster> {
        let cluster = self.parts.read().cluster.clone()?;
        match &self.viewer {
            Viewer::Unrestricted => Some(cluster),
            Viewer::Anonymous => None,
            Viewer::User(user) => Some(Cluster { security: user.security.clone(), ..cluster }),
        }
    }

    /// A connector's dead letters, or the reason why they cannot be counted.
    pub(crate) fn letters(&self, connector: &str) -> Option<Result<Count, String>> {
        self.parts.read().open_letters.get(connector).cloned()
    }

    pub(crate) fn open_letters(&self, connector: &str) -> Option<u64> {
        Some(self.letters(connector)?.ok()?.open)
    }

    pub(crate) fn set_letters(&self, connector: &str, count: Option<Result<Count, String>>) {
        let counts = &mut self.parts.write().open_letters;
        counts.remove(connector);
        counts.extend(count.map(|count| (connector.to_owned(), count)));
    }

    pub(crate) fn sagas_url(&self) -> Option<String> {
        self.parts.read().sagas_url.clone()
    }

    /// Shows a running subscription in the console.
    pub fn subscription_started(&self, config: Arc<SubscriptionConfig>, status: SubscriptionStatus) {
        self.parts.write().subscriptions.push(WatchedSubscription { config, status });
    }

    /// Shows the state that the backups publish.
    pub fn show_backups(&self, state: watch::Receiver<Backups>) {
        self.parts.write().backups = Some(state);
    }

    /// Shows or clears the reason why a node that began with an empty data directory is not ready.
    pub fn show_empty_directory(&self, reason: Option<String>) {
        self.parts.write().empty_directory = reason;
    }

    /// Shows that the process only responds to probes.
    pub fn show_idle(&self, idle: Idle) {
        self.parts.write().idle = Some(idle);
    }

    /// Sets the conditions of `/readyz?part=service`, which can be checked before any part has started.
    pub fn set_start_conditions(&self, conditions: impl Iterator<Item = StartCondition>) {
        self.parts.write().start_conditions = Some(conditions.map(Arc::new).collect());
    }
}
