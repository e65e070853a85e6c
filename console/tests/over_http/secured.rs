//! A broker with users and ACLs, and a console with a login.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use pillion_broker::{Broker, BrokerConfig, RunningBroker};
use pillion_client::{
    Acl, AclOperation, AclPatternType, AclResource, AclResourceType, Client, ClientConfig, CommittedOffset,
    GroupMetadata, NewTopic, ProducerConfig, ProducerRecord, SaslMechanism, SecurityConfig,
};
use pillion_console::{Cluster, Console, ConsoleConfig};
use tempfile::TempDir;

use crate::scene::{self, Answer, PATIENCE, connector};

/// `admin` is a super user, `monitor` may describe the cluster, and `nobody` and `alice` start without ACLs. A
/// user's password is its name twice.
const USERS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"adminadmin\" \
                     user_monitor=\"monitormonitor\" user_nobody=\"nobodynobody\" user_alice=\"alicealice\";";

/// The broker has the topic `hidden-topic` with one record, which `hidden-group` reads.
pub(crate) struct Secured {
    pub(crate) console: Console,
    pub(crate) admin: Client,
    broker: RunningBroker,
    _directory: TempDir,
}

impl Secured {
    pub(crate) async fn new(settings: &[(&str, &str)]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut config = BrokerConfig::new(directory.path(), "127.0.0.1:0");
        config.listeners[0].name = "SASL_PLAINTEXT".to_owned();
        for (key, value) in [
            ("log.min.free.bytes", "0"),
            ("offsets.topic.num.partitions", "1"),
            ("sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.sasl_plaintext.plain.sasl.jaas.config", USERS),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:admin"),
        ] {
            config.set(key, value).unwrap();
        }
        let (broker, console) = (Broker::start(config).await.unwrap(), console(settings).await);
        let access = broker.internal_access().unwrap();
        let security = plain(access.username(), access.password());
        console.watched().show_cluster(Cluster { bootstrap_servers: vec![access.address().to_string()], security });
        console.watched().log_in_through(access);
        console.watched().broker_started(broker.observer());
        scene::add_subscription(&console);
        console.watched().connector_started(connector("shop"));
        let (bootstrap_servers, security) = (vec![broker.address().to_string()], plain("admin", "adminadmin"));
        let admin =
            Client::connect(ClientConfig { bootstrap_servers, security, ..ClientConfig::default() }).await.unwrap();
        let secured = Self { console, admin, broker, _directory: directory };
        secured.allow(Acl::allow("User:monitor", AclOperation::Describe, AclResource::cluster())).await;
        secured.fill("hidden-topic", "hidden-group").await;
        secured
    }

    /// Creates a topic with a record, and a group that has committed an offset in it.
    pub(crate) async fn fill(&self, topic: &str, group: &str) {
        self.admin.admin().create_topics(vec![NewTopic::new(topic)], PATIENCE).await.unwrap();
        let value = Some(Bytes::from(format!("{topic} record")));
        let record = ProducerRecord { topic: topic.into(), value, ..ProducerRecord::default() };
        self.admin.producer(ProducerConfig::default()).send(record).await.unwrap().await.unwrap();
        let committed =
            CommittedOffset { topic: topic.to_owned(), partition: 0, offset: 0, leader_epoch: -1, metadata: None };
        self.admin.commit_offsets(&GroupMetadata::outside(group), vec![committed]).await.unwrap();
    }

    pub(crate) async fn allow(&self, acl: Acl) {
        self.admin.admin().create_acls(&[acl]).await.unwrap().remove(0).unwrap();
    }

    /// A console that knows the broker only by its address and connects as `admin`, as with `pillion cdc`.
    pub(crate) async fn remote_console(&self) -> Console {
        let remote = console(&[]).await;
        let (bootstrap_servers, security) = (vec![self.broker.address().to_string()], plain("admin", "adminadmin"));
        remote.watched().show_cluster(Cluster { bootstrap_servers, security });
        remote.watched().connector_started(connector("shop"));
        remote
    }

    pub(crate) async fn stop(self) {
        self.admin.shutdown().await;
        self.broker.shutdown().await.unwrap();
        self.console.stop().await;
    }
}

pub(crate) fn literal(kind: AclResourceType, name: &str) -> AclResource {
    AclResource::new(kind, name, AclPatternType::Literal)
}

fn plain(username: &str, password: &str) -> SecurityConfig {
    SecurityConfig::default().with_credentials(SaslMechanism::Plain, username, password)
}

async fn console(settings: &[(&str, &str)]) -> Console {
    let mut config = ConsoleConfig::default();
    let defaults = [("ui.listen", "127.0.0.1:0"), ("ui.login", "true"), ("ui.allow.writes", "true")];
    for (key, value) in defaults.iter().chain(settings) {
        config.set(key, value).unwrap();
    }
    Console::start(&config).await.unwrap().unwrap()
}

/// The header line of Basic authentication.
pub(crate) fn basic(username: &str, password: &str) -> String {
    format!("authorization: Basic {}\r\n", STANDARD.encode(format!("{username}:{password}")))
}

/// Sends a GET request, or a POST request if there is a body, with further header lines.
pub(crate) async fn send(console: &Console, headers: &str, path: &str, body: &str) -> Answer {
    match body {
        "" => {
            scene::request(console, &format!("GET {path} HTTP/1.1\r\nhost: {}\r\n{headers}", console.address()), "")
                .await
        }
        _ => scene::post(console, path, &format!("x-pillion-console: 1\r\n{headers}"), body).await,
    }
}

/// As [`send`], for one of the broker's users.
pub(crate) async fn send_as(console: &Console, user: &str, path: &str, body: &str) -> Answer {
    send(console, &basic(user, &user.repeat(2)), path, body).await
}
