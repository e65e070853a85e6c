//! The way in which the connectors and the console reach the broker of their own process.

use std::net::{Ipv6Addr, SocketAddr};
use std::time::Duration;

use pillion_broker::{BrokerConfig, ListenerConfig, RunningBroker, SecurityProtocol};
use pillion_cdc::ConnectorConfig;
use pillion_client::{Client, ClientConfig, SaslMechanism, SecurityConfig};
use pillion_console::Cluster;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The address of the first listener, connectable from this machine.
pub(crate) fn address(broker: &RunningBroker) -> SocketAddr {
    local(broker.address())
}

/// Replaces an address that stands for all with the loopback address.
pub(crate) fn local(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { [127, 0, 0, 1].into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    address
}

/// Access with every permission: the internal listener of a secured broker, and otherwise the first listener.
pub(crate) fn cluster(broker: &RunningBroker) -> Cluster {
    let mut plain = SecurityConfig::default();
    let (address, security) = match broker.internal_access() {
        Some(access) => {
            (access.address(), plain.with_credentials(SaslMechanism::Plain, access.username(), access.password()))
        }
        None => {
            bypass_advertised_address(broker, &mut plain);
            (address(broker), plain)
        }
    };
    Cluster { bootstrap_servers: vec![address.to_string()], security }
}

/// Points a connector or a subscription at this broker. One with its own credentials is an ordinary user of the first listener.
pub(crate) fn direct_to(broker: &RunningBroker, servers: &mut Vec<String>, security: &mut SecurityConfig) {
    if security.protocol() == SecurityConfig::default().protocol() {
        Cluster { bootstrap_servers: *servers, security: *security } = cluster(broker);
    } else {
        *servers = vec![address(broker).to_string()];
        bypass_advertised_address(broker, security);
    }
}

/// The advertised address may exist only outside this machine, as a container's mapped port does.
fn bypass_advertised_address(broker: &RunningBroker, security: &mut SecurityConfig) {
    let advertised = broker.advertised_address().to_owned();
    security.redirect(advertised, address(broker).to_string());
}

/// The settings for a short run of the broker that no client can find.
pub(crate) fn private(config: &BrokerConfig) -> BrokerConfig {
    let mut config = config.clone();
    // The listener keeps its protection, and with it the internal listener that the request uses.
    let secured =
        config.listeners.iter().find(|one| config.security_protocol(&one.name) != Some(SecurityProtocol::Plaintext));
    let name = secured.or(config.listeners.first()).map_or("PLAINTEXT", |listener| &listener.name).to_owned();
    config.listeners = vec![ListenerConfig { name, bind: "127.0.0.1:0".to_owned(), advertised: None }];
    config
}

/// The id of the cluster that a connector publishes to; `None` if that does not respond.
pub(crate) async fn cluster_id_of(connector: &ConnectorConfig) -> Option<String> {
    let (bootstrap_servers, security) = (connector.bootstrap_servers.clone(), connector.security.clone());
    let config = ClientConfig { bootstrap_servers, security, fail_if_unreachable: true, ..ClientConfig::default() };
    let lookup = async {
        let client = Client::connect(config).await.ok()?;
        let cluster = client.admin().describe_cluster().await;
        client.shutdown().await;
        Some(cluster.ok()?.cluster_id)
    };
    tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok()?
}
