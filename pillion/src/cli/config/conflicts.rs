//! The settings of a connector that the broker of its own process would refuse.
//!
//! They do not prevent a start, because the topics may exist already, and the other connectors can run.

use pillion_broker::{BrokerConfig, ListenerConfig};
use pillion_cdc::Delivery;
use pillion_client::SecurityProtocol;

use crate::config::Connector;

/// Describes each conflict, with its fix.
pub(super) fn find(
    Connector { config: connector, uses_own_broker, .. }: &Connector,
    broker: &BrokerConfig,
) -> Vec<String> {
    let is_used = |listener: &&ListenerConfig| {
        *uses_own_broker
            || listener.advertised.as_ref().is_some_and(|address| connector.bootstrap_servers.contains(address))
    };
    let Some(listener) = broker.listeners.iter().find(is_used) else { return Vec::new() };
    let mut conflicts = Vec::new();
    for (group, configs) in connector.topic_creation.topic_configs() {
        if let Some(error) = pillion_broker::topic_config_error(broker, configs) {
            conflicts.push(format!("topic.creation.{group}: {error}. Correct or remove that setting"));
        }
    }
    if connector.delivery == Delivery::ExactlyOnce
        && connector.kafka.transaction_timeout > broker.transaction_timeout_max
    {
        conflicts.push("transaction.timeout.ms exceeds the broker's transaction.max.timeout.ms. Lower it".to_owned());
    }
    let protocol = connector.security.protocol();
    let expected = broker.security_protocol(&listener.name);
    if protocol != SecurityProtocol::Plaintext && expected.is_some_and(|it| it.name() != protocol.name()) {
        conflicts.push(
            "security.protocol differs from that of the broker's listener. Remove the connector's TLS and SASL settings"
                .to_owned(),
        );
    }
    conflicts
}
