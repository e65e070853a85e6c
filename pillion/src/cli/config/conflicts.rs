//! The settings of a connector that the broker of its own process would refuse.
//!
//! They do not prevent a start, because the topics may exist already, and the other connectors can run.

use pillion_broker::BrokerConfig;
use pillion_cdc::{ConnectorConfig, Delivery};
use pillion_client::SecurityProtocol;

/// Describes each conflict, with its fix.
pub(super) fn find(connector: &ConnectorConfig, broker: &BrokerConfig) -> Vec<String> {
    let mut conflicts = Vec::new();
    for (group, configs) in pillion_cdc::internal::topic_configs(&connector.topic_creation) {
        if let Some(error) = pillion_broker::internal::topic_config_error(broker, configs) {
            conflicts.push(format!("topic.creation.{group}: {error}. Correct or remove that setting"));
        }
    }
    if connector.delivery == Delivery::ExactlyOnce
        && connector.kafka.transaction_timeout > broker.transaction_timeout_max
    {
        conflicts.push("transaction.timeout.ms exceeds the broker's transaction.max.timeout.ms. Lower it".to_owned());
    }
    let protocol = connector.security.protocol();
    let listener = broker.listeners.first().and_then(|first| broker.security_protocol(&first.name));
    if protocol != SecurityProtocol::Plaintext && listener.is_some_and(|it| it.name() != protocol.name()) {
        conflicts.push(
            "security.protocol differs from that of the broker's first listener. Remove the connector's TLS and SASL settings"
                .to_owned(),
        );
    }
    conflicts
}
