//! The way in which the connectors and the console reach the broker of their own process.

use std::net::{Ipv6Addr, SocketAddr};

use pillion_broker::RunningBroker;
use pillion_client::{SaslMechanism, SecurityConfig};
use pillion_console::Cluster;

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
    let plain = SecurityConfig::default();
    let (address, security) = match broker.internal_access() {
        Some(access) => {
            (access.address(), plain.with_credentials(SaslMechanism::Plain, access.username(), access.password()))
        }
        None => (address(broker), plain),
    };
    Cluster { bootstrap_servers: vec![address.to_string()], security }
}

/// Points a connector or a subscription at this broker. One with its own credentials is an ordinary user of the first listener.
pub(crate) fn direct_to(broker: &RunningBroker, servers: &mut Vec<String>, security: &mut SecurityConfig) {
    if security.protocol() == SecurityConfig::default().protocol() {
        Cluster { bootstrap_servers: *servers, security: *security } = cluster(broker);
    } else {
        *servers = vec![address(broker).to_string()];
    }
}
