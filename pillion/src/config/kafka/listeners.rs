//! Kafka's listeners: which are for controllers, and the keys that preceded them.

use std::collections::BTreeSet;

use super::{Properties, Property};
use crate::config::keys::listeners::listener_of;
use crate::config::keys::{ADVERTISED_LISTENERS, LISTENERS, PROTOCOL_MAP};
use crate::config::listeners::resolvable_host_name;

/// Kafka's port.
const DEFAULT_PORT: &str = "9092";

/// The roles of listeners by their names. They outlive a file, because a later layer may set the listeners.
#[derive(Debug, Default)]
pub(in crate::config) struct ListenerRoles {
    /// `controller.listener.names`.
    controllers: BTreeSet<String>,
    /// `listener.security.protocol.map`.
    protocols: String,
}

impl ListenerRoles {
    /// Takes the controllers' names, and notes the protocols.
    pub(super) fn take_from(&mut self, given: &mut Properties) {
        if let Some(names) = given.remove("controller.listener.names") {
            self.controllers = items(&names.value).map(str::to_uppercase).collect();
        }
        if let Some(protocols) = given.get(PROTOCOL_MAP) {
            self.protocols = protocols.value.to_uppercase();
        }
    }

    /// Assumes the images' usual name for the controller's listener, unless one is set.
    pub(super) fn assume_controller(&mut self) {
        if self.controllers.is_empty() {
            self.controllers.insert("CONTROLLER".to_owned());
        }
    }

    /// A list without the controllers' listeners. As in Kafka, names are upper case, and an advertised address without
    /// a host has this machine's name.
    pub(in crate::config) fn for_clients(&self, list: &str, is_advertised: bool) -> String {
        let listeners = items(list).filter_map(|listener| {
            let Some((name, address)) = listener.split_once("://") else { return Some(listener.to_owned()) };
            let name = name.to_uppercase();
            let host = match is_advertised && address.starts_with(':') {
                true => resolvable_host_name().unwrap_or_else(|| "127.0.0.1".to_owned()),
                false => String::new(),
            };
            (!self.controllers.contains(&name)).then(|| format!("{name}://{host}{address}"))
        });
        listeners.collect::<Vec<_>>().join(",")
    }

    /// Whether a key has the prefix of a controller's listener.
    pub(super) fn is_for_controller(&self, key: &str) -> bool {
        listener_of(key).is_some_and(|name| self.controllers.contains(&name.to_uppercase()))
    }

    /// Whether a controller's listener uses TLS or SASL.
    pub(in crate::config) fn has_secured_controller(&self) -> bool {
        let mut pairs = items(&self.protocols).filter_map(|pair| pair.split_once(':'));
        pairs.any(|(name, protocol)| self.controllers.contains(name.trim()) && protocol.trim() != "PLAINTEXT")
    }
}

/// Replaces the keys that Kafka had before 3.0 with `listeners` and `advertised.listeners`, unless those are set.
pub(super) fn replace_host_and_port(given: &mut Properties) {
    let mut take = |key: &str| given.remove(key).filter(|property| !property.value.is_empty());
    let [host, port, advertised_host, advertised_port] =
        ["host.name", "port", "advertised.host.name", "advertised.port"].map(&mut take);
    let listener = |host: Option<&Property>, port: Option<&Property>| {
        let name = host.or(port)?.name.clone();
        let (host, port) = (host.map_or("", |host| &host.value), port.map_or(DEFAULT_PORT, |port| &port.value));
        Some(Property { name, value: format!("PLAINTEXT://{host}:{port}") })
    };
    if given.contains_key(LISTENERS) || given.contains_key(ADVERTISED_LISTENERS) && host.is_none() {
        return;
    }
    let is_advertised = advertised_host.is_some() || advertised_port.is_some();
    if is_advertised && !given.contains_key(ADVERTISED_LISTENERS) {
        let advertised =
            listener(advertised_host.as_ref().or(host.as_ref()), advertised_port.as_ref().or(port.as_ref()));
        given.extend(advertised.map(|advertised| (ADVERTISED_LISTENERS.to_owned(), advertised)));
    }
    given.extend(listener(host.as_ref(), port.as_ref()).map(|bound| (LISTENERS.to_owned(), bound)));
}

/// The advertised listeners, bound to every address on their advertised ports.
pub(super) fn on_every_address(advertised: &str) -> String {
    let bound = items(advertised).map(|listener| {
        let (name, address) = listener.split_once("://").unwrap_or(("PLAINTEXT", listener));
        let port = address.rsplit_once(':').filter(|_| !address.ends_with(']')).map_or(DEFAULT_PORT, |(_, port)| port);
        format!("{name}://0.0.0.0:{port}")
    });
    bound.collect::<Vec<_>>().join(",")
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
