//! The variables and defaults of Kafka's container images: `KAFKA_NUM_PARTITIONS` (Apache, Confluent, wurstmeister) and
//! `KAFKA_CFG_NUM_PARTITIONS` (Bitnami) for `num.partitions`.
//!
//! Invariant: a variable that is not a broker key has no effect. Clients, the JVM and Kubernetes use the prefix too.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use pillion_broker::SecurityProtocol;
use pillion_client::NewTopic;

use super::secrets::{self, ImpliedSettings};
use super::{Context, Properties, Property, Translation, bitnami, known, listeners, topics};
use crate::config::keys::{self, ADVERTISED_LISTENERS, KAFKA_ENVIRONMENT, LISTENERS, LOG_DIRS, PROTOCOL_MAP};
use crate::config::{file, properties, redaction};

/// Broker keys that Kafka 4.4 does not list, but that compose files set: those of older versions and of plug-ins.
const OTHER_KEYS: [&str; 8] = [
    "advertised.host.name",
    "advertised.port",
    "allow.everyone.if.no.acl.found",
    "host.name",
    "quota.consumer.default",
    "quota.producer.default",
    "super.users",
    "zookeeper.connect",
];

/// Prefixes of further broker keys.
const OTHER_PREFIXES: [&str; 3] = ["config.providers.", "confluent.", "listener.name."];

/// The data directory of pillion's own image.
pub(in crate::config) const OWN_DATA_DIRECTORY: &str = "/var/lib/pillion";

/// The variables of a process that concern a Kafka broker.
pub(in crate::config) struct Variables {
    /// The non-empty variables by name.
    all: BTreeMap<String, String>,
    /// The broker keys among them.
    given: Properties,
    /// The names that look like broker keys and are none.
    misspelled: Vec<String>,
    /// The `KAFKA_*` variables that a `KAFKA_CFG_*` variable replaces with another value, by key.
    replaced: Properties,
    /// The keys of the variables that are set to nothing.
    empty: Vec<String>,
    warnings: Vec<String>,
}

impl Variables {
    /// Picks the broker's variables. `KAFKA_CFG_*` takes precedence over `KAFKA_*`. Only with `has_image` does it read
    /// the files that they name.
    pub(in crate::config) fn of(variables: &[(String, String)], has_image: bool) -> Self {
        let trimmed = variables.iter().map(|(name, value)| (name.clone(), value.trim().to_owned()));
        let (empty, mut all): (BTreeMap<_, _>, _) = trimmed.partition(|(_, value)| value.is_empty());
        let warnings = if has_image { bitnami::resolve_variables(&mut all) } else { Vec::new() };
        let empty = empty.keys().filter_map(|name| name.strip_prefix("KAFKA_")).map(keys::listeners::of_variable);
        let (mut given, mut replaced, mut misspelled) = (Properties::new(), Properties::new(), Vec::new());
        for prefix in ["KAFKA_", "KAFKA_CFG_"] {
            for (name, value) in &all {
                let signs: &[u8] = if name.contains("_LISTENER_NAME_") { b"._-" } else { b"._" };
                let is_legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || signs.contains(&byte));
                let is_service_link = value.starts_with("tcp://");
                let Some(rest) = name.strip_prefix(prefix).filter(|_| is_legal && !is_service_link) else { continue };
                let key = keys::listeners::of_variable(rest);
                let is_listed = known::is_broker_key(&key)
                    || OTHER_KEYS.contains(&key.as_str())
                    || keys::listeners::base(&key).is_some();
                let is_port = key == "port" && value.parse::<u16>().is_ok();
                if is_listed || is_port || OTHER_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
                    let earlier = given.insert(key.clone(), Property { name: name.clone(), value: value.clone() });
                    replaced.extend(earlier.filter(|earlier| earlier.value != *value).map(|earlier| (key, earlier)));
                } else if prefix == "KAFKA_CFG_" || known::broker_keys().any(|own| redaction::is_misspelling(&key, own))
                {
                    misspelled.push(name.clone());
                }
            }
        }
        Self { all, given, misspelled, replaced, empty: empty.collect(), warnings }
    }

    /// The warning for a broker that does not read the variables; `None` if there are none.
    pub(in crate::config) fn unread_warning(&self) -> Option<String> {
        // Clients have `KAFKA_PORT`, and TLS and SASL settings of the same names.
        let is_brokers = |key: &str| key != "port" && !key.starts_with("ssl.") && !key.starts_with("sasl.");
        let mut names: Vec<&str> = self.given.values().map(|property| property.name.as_str()).collect();
        names.extend(self.all.contains_key(topics::VARIABLE).then_some(topics::VARIABLE));
        let is_for_broker = self.given.keys().any(|key| is_brokers(key)) || self.all.contains_key(topics::VARIABLE);
        is_for_broker.then(|| {
            format!(
                "these Kafka variables are not read: {}. Set {KAFKA_ENVIRONMENT}=true to apply them, or \
                 {KAFKA_ENVIRONMENT}=false to turn this warning off",
                names.join(", ")
            )
        })
    }

    /// Translates the variables, and returns the topics to create at start as well.
    pub(in crate::config) fn translate(&self, context: &mut Context, is_member: bool) -> (Translation, Vec<NewTopic>) {
        let (mut given, Translation { mut problems, mut warnings, .. }) = self.as_written_by_image();
        // The broker itself refuses a data directory that depends on ZooKeeper.
        let zookeeper = given.remove("zookeeper.connect");
        let commands = given.values().filter(|property| property.value.contains("_{")).map(|property| &property.name);
        let commands = commands.chain(self.all.keys().filter(|name| self.is_needed_command(name)));
        problems.extend(commands.map(|name| format!("{name}: pillion runs no shell commands; set the value itself")));
        problems.extend(super::other_nodes(&given));
        context.roles.assume_controller();
        let mut translation = super::translate(given, context);
        translation.warnings.append(&mut warnings);
        translation.problems.append(&mut problems);
        if let Some(Property { name, .. }) = zookeeper {
            translation.warnings.push(format!("{name} is ignored: pillion needs no ZooKeeper"));
        }
        if !self.misspelled.is_empty() {
            let names = self.misspelled.join(", ");
            translation
                .warnings
                .push(format!("ignored, because Kafka 4.4 has no such keys; check the spelling: {names}"));
        }
        let separator = self.all.get("KAFKA_CREATE_TOPICS_SEPARATOR").map(String::as_str);
        let topics = topics::parse(self.all.get(topics::VARIABLE).map_or("", String::as_str), separator, is_member);
        let topics = topics.map_err(|problem| translation.problems.push(problem)).unwrap_or_default();
        (translation, topics)
    }

    /// The properties that Kafka reads after an image has written them, with the messages about them.
    fn as_written_by_image(&self) -> (Properties, Translation) {
        let mut given = self.given.clone();
        let mut messages = Translation { warnings: self.warnings.clone(), ..Translation::default() };
        secrets::overwritten_keys(&self.all).for_each(|key| drop(given.remove(key)));
        for (key, property) in &mut given {
            messages.unescape(key, property);
            if key.ends_with(".location") {
                property.value = bitnami::relocated(&self.all, &property.value);
            }
            let Some(Property { name, value }) = self.replaced.get(key) else { continue };
            let message = format!("{name} and {} differ, and the images prefer different ones", property.name);
            // Every image prefers `KAFKA_*` for these two keys.
            if (key == LISTENERS && is_secured(value))
                || (key == PROTOCOL_MAP && self.overrides(value, &property.value))
            {
                messages.problems.push(format!("{name} secures a listener, but {} differs; remove one", property.name));
            } else {
                messages.warnings.push(format!("{message}; pillion uses the second. Remove one"));
            }
        }
        (given, messages)
    }

    /// Whether the protocol map `used` changes the protocol with which `replaced` secures a listener for clients.
    fn overrides(&self, replaced: &str, used: &str) -> bool {
        let pairs = |text: &str, separator: &str| -> Vec<(String, String)> {
            let pairs = text.split(',').filter_map(|pair| pair.split_once(separator));
            pairs.map(|(name, value)| (name.trim().to_uppercase(), value.trim().to_uppercase())).collect()
        };
        let controllers = self.given.get("controller.listener.names").map_or("CONTROLLER", |names| &names.value);
        let listeners = self.given.get(LISTENERS).map(|listeners| pairs(&listeners.value, "://"));
        let is_in_use = |name: &str| {
            !controllers.split(',').any(|controller| controller.trim().eq_ignore_ascii_case(name))
                && listeners.as_ref().is_none_or(|listeners| listeners.iter().any(|(used, _)| used == name))
        };
        let used = pairs(used, ":");
        pairs(replaced, ":")
            .iter()
            .filter(|(name, protocol)| is_secured(protocol) && is_in_use(name))
            .any(|(name, protocol)| used.iter().find(|(other, _)| other == name).map_or(name, |(_, it)| it) != protocol)
    }

    /// The keys that grant access, and whose value in a file an empty variable removes. Other empty variables count as
    /// unset, as compose files leave them.
    pub(in crate::config) fn cleared_keys(&self) -> impl Iterator<Item = &str> {
        let keys = self.empty.iter().map(String::as_str);
        keys.filter(|key| matches!(*key, "super.users" | "allow.everyone.if.no.acl.found"))
    }

    /// The message about a `server.properties` that is mounted where an image reads it, and whether it has protections.
    pub(in crate::config) fn unread_file(&self) -> Option<(String, bool)> {
        let apaches = Some(PathBuf::from("/mnt/shared/config/server.properties")).filter(|path| path.exists());
        let path = apaches.or_else(|| bitnami::mounted_file(&self.all, "server.properties"))?;
        let is_protection = |(key, value): (&String, &String)| match key.as_str() {
            LISTENERS => ["SSL://", "SASL_PLAINTEXT://"].iter().any(|name| value.to_uppercase().contains(name)),
            // Kafka's default map has the secured protocols under their own names.
            PROTOCOL_MAP => value
                .to_uppercase()
                .split(',')
                .filter_map(|pair| pair.split_once(':'))
                .any(|(name, protocol)| protocol.trim() != "PLAINTEXT" && name.trim() != protocol.trim()),
            "authorizer.class.name" => !value.trim().is_empty(),
            _ => false,
        };
        let is_replaced = |key: &String| self.given.contains_key(key);
        let pairs = file::read_text(&path).and_then(|text| properties::parse(&text));
        let is_secured =
            pairs.map_or(true, |pairs| pairs.iter().filter(|(key, _)| !is_replaced(key)).any(is_protection));
        let path = path.display();
        Some((format!("{path} is not read, although Kafka's image would read it; add --config {path}"), is_secured))
    }

    /// The security settings that other variables than broker keys imply for these listeners.
    pub(in crate::config) fn implied<'a>(&'a self, listeners: &'a [(String, SecurityProtocol)]) -> ImpliedSettings<'a> {
        ImpliedSettings::new(&self.all, listeners)
    }

    /// Whether the wurstmeister image would get a missing value from the output of this variable's command.
    fn is_needed_command(&self, name: &str) -> bool {
        let replaced_by: &[&str] = match name {
            "HOSTNAME_COMMAND" => &[ADVERTISED_LISTENERS, "advertised.host.name"],
            "BROKER_ID_COMMAND" => &["broker.id", "node.id"],
            _ => return false,
        };
        !replaced_by.iter().any(|key| self.given.contains_key(*key))
    }

    /// The images' values for keys that no layer sets. `advertised` is the effective `advertised.listeners`.
    pub(in crate::config) fn defaults(
        &self,
        has_listeners: bool,
        advertised: Option<&str>,
    ) -> Vec<(&'static str, String)> {
        let mut defaults = Vec::new();
        if !has_listeners {
            // With the old keys the advertised port is the host's, and the container listens on Kafka's.
            let derived = advertised.filter(|_| self.given.contains_key(ADVERTISED_LISTENERS) || !self.has_old_keys());
            defaults.push((LISTENERS, listeners::on_every_address(derived.unwrap_or("PLAINTEXT://:9092"))));
            if advertised.is_none() && self.given.keys().all(|key| key == "port") {
                // The `server.properties` that the Apache image uses when it gets no variables.
                defaults.push((ADVERTISED_LISTENERS, "PLAINTEXT://localhost:9092".to_owned()));
            }
        }
        let directory = data_directory(self.all.get("HOSTNAME").map_or("", String::as_str), is_mount_point);
        let directory = directory.or_else(|| Some(PathBuf::from(OWN_DATA_DIRECTORY)).filter(|own| own.is_dir()));
        defaults.extend(directory.map(|directory| (LOG_DIRS, directory.display().to_string())));
        defaults
    }

    fn has_old_keys(&self) -> bool {
        self.given.contains_key("advertised.host.name") || self.given.contains_key("advertised.port")
    }
}

/// The default data directory of the first image that has a volume mounted at or above it.
pub(super) fn data_directory(host_name: &str, is_mount_point: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let directories = [
        "/var/lib/kafka/data".to_owned(),
        "/bitnami/kafka/data".to_owned(),
        format!("/kafka/kafka-logs-{host_name}"),
        "/tmp/kraft-combined-logs".to_owned(),
        "/tmp/kafka-logs".to_owned(),
    ];
    let is_system = |path: &Path| ["/", "/tmp", "/var", "/var/lib"].iter().any(|system| path == Path::new(system));
    let is_on_volume = |directory: &PathBuf| directory.ancestors().any(|path| !is_system(path) && is_mount_point(path));
    directories.into_iter().map(PathBuf::from).find(is_on_volume)
}

fn is_secured(text: &str) -> bool {
    ["SSL", "SASL"].iter().any(|protocol| text.contains(protocol))
}

fn is_mount_point(path: &Path) -> bool {
    let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
    device(path).is_some_and(|own| path.parent().and_then(device).is_some_and(|parent| parent != own))
}
