//! Every key there is: whom it is for, what it takes, and what it is for.
//!
//! The broker, the connector, the client and the console declare their own settings. `own` has the keys that the
//! process reads before it configures those parts. The layers, `pillion config` and docs/configuration.md use this list.

mod environment;
pub(super) mod listeners;
mod own;

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::{LazyLock, Mutex, PoisonError};

use pillion_broker::BrokerConfig;
pub(super) use pillion_cdc::DEFAULT_BOOTSTRAP;
use pillion_cdc::subscription::subscription_settings;
use pillion_cdc::{TopicCreation, capture_settings, connector_settings, is_mask};
use pillion_settings::{Description, Form};

pub(crate) use environment::{Variable, environment_name, resembles_setting, variable, variable_suggestion};
pub(super) use environment::{environment_names, mask_of_variable};

/// Whom a key is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// The broker.
    Broker,
    /// The connector.
    Connector,
    /// The process, whatever runs in it.
    Process,
}

/// A setting and the part that it belongs to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    pub(crate) part: Part,
    pub(crate) description: &'static Description,
}

impl Deref for Key {
    type Target = Description;

    fn deref(&self) -> &Description {
        self.description
    }
}

/// Where the broker keeps its data (Kafka's name).
pub(crate) const LOG_DIRS: &str = "log.dirs";
/// Where the broker listens: `NAME://HOST:PORT[=ADVERTISED]`, several with commas (Kafka's name).
pub(crate) const LISTENERS: &str = "listeners";
/// What clients of each listener are told to connect to: `NAME://HOST[:PORT]`, several with commas (Kafka's name).
pub(crate) const ADVERTISED_LISTENERS: &str = "advertised.listeners";
/// The database of the outbox, as `postgresql://user:password@host:port/database`.
pub(crate) const POSTGRES_URL: &str = "postgres.url";
/// The login that streams the WAL.
pub(crate) const REPLICATION_URL: &str = "postgres.replication.url";
/// The database that decides which member of a replica set leads.
pub(crate) const CLUSTER_POSTGRES: &str = "cluster.postgres";
/// The destination of backups.
pub(crate) const BACKUP_URL: &str = "backup.url";
/// Whether the connector reads an outbox or captures ordinary tables.
pub(crate) const CAPTURE: &str = "capture";
/// Whether the connector makes table, publication and slot when they are missing.
pub(crate) const AUTO_INIT: &str = "auto.init";
/// The brokers that the connector publishes to (Kafka's name).
pub(crate) const BOOTSTRAP_SERVERS: &str = "bootstrap.servers";
/// The connector's replication slot (Debezium's name).
pub(crate) const SLOT_NAME: &str = "slot.name";
/// The connector's publication (Debezium's name).
pub(crate) const PUBLICATION_NAME: &str = "publication.name";
/// The outbox tables, several with commas (Debezium's name).
pub(crate) const TABLE_INCLUDE_LIST: &str = "table.include.list";
/// How the broker's logs and spans know the connector (Kafka's name).
pub(crate) const CLIENT_ID: &str = "client.id";
/// The prefix of the emitted messages that the connector publishes, or `none`.
pub(crate) const MESSAGE_PREFIX: &str = "message.prefix";
/// Whether the rows that exist at the first start are published.
pub(crate) const SNAPSHOT: &str = "snapshot";
/// Whether a captured table's existing rows are published (Debezium's name).
pub(crate) const SNAPSHOT_MODE: &str = "snapshot.mode";
/// The start of the names of captured tables' topics (Debezium's name).
pub(crate) const TOPIC_PREFIX: &str = "topic.prefix";
/// The topic for rows that cannot be published.
pub(crate) const DEAD_LETTER_TOPIC: &str = "dead.letter.topic";
/// The table of scheduled events.
pub(crate) const SCHEDULE_TABLE: &str = "schedule.table";
/// The outbox that receives them.
pub(crate) const SCHEDULE_OUTBOX_TABLE: &str = "schedule.outbox.table";
/// The database's name, where [`DATABASE_KEYS`] name it.
pub(crate) const DATABASE_NAME: &str = "database.dbname";

/// Debezium's keys that together stand for [`POSTGRES_URL`], with libpq's names for them.
pub(crate) const DATABASE_KEYS: [(&str, &str); 9] = [
    ("database.hostname", "host"),
    ("database.port", "port"),
    ("database.user", "user"),
    ("database.password", "password"),
    (DATABASE_NAME, "dbname"),
    ("database.sslmode", "sslmode"),
    ("database.sslrootcert", "sslrootcert"),
    ("database.sslcert", "sslcert"),
    ("database.sslkey", "sslkey"),
];

/// The security protocol of each listener (Kafka's name).
pub(crate) const PROTOCOL_MAP: &str = "listener.security.protocol.map";
/// The protocol that a connector uses (Kafka's name).
pub(crate) const SECURITY_PROTOCOL: &str = "security.protocol";

/// Whether the variables of Kafka's container images are read.
pub(crate) const KAFKA_ENVIRONMENT: &str = "kafka.environment";

/// Which log lines are written.
pub(crate) const LOG_LEVEL: &str = "log.level";
/// The index of the pod, if the process is the sidecar of a StatefulSet.
pub(crate) const SIDECAR_ORDINAL: &str = "sidecar.ordinal";

/// Where the broker keeps its data unless told otherwise.
pub(super) const DEFAULT_DATA_DIR: &str = "pillion-data";
/// Kafka's port, on this machine only: nobody else gets in until asked.
pub(super) const DEFAULT_LISTENER: &str = "127.0.0.1:9092";

/// Kafka Connect's key for a chain of transforms, which users of Debezium try.
pub(super) const TRANSFORMS: &str = "transforms";

/// How like a known key an unknown one must be (Jaro-Winkler, 0 to 1) for the known one to be suggested.
const SIMILARITY_MIN: f64 = 0.8;

static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    let security = pillion_broker::security_settings().filter(|setting| !listeners::is_shared(setting.name));
    let broker = own::BROKER.descriptions().chain(pillion_broker::broker_settings()).chain(security);
    let mut keys: Vec<Key> = Vec::new();
    let mut add = |part: Part, settings: &mut dyn Iterator<Item = &'static Description>| {
        keys.extend(settings.map(|description| Key { part, description }));
    };
    add(Part::Broker, &mut broker.chain(own::IMAGES.descriptions()).chain(pillion_backup::backup_settings()));
    // The manual lists `capture` directly after the database's URL.
    add(Part::Connector, &mut own::DATABASE.descriptions().take(1).chain(capture_settings().take(1)));
    add(Part::Connector, &mut own::DATABASE.descriptions().skip(1).chain(connector_settings()));
    add(Part::Connector, &mut own::DATABASE_TLS.descriptions().chain(pillion_client::security_settings()));
    add(Part::Connector, &mut capture_settings().skip(1));
    add(Part::Process, &mut own::PROCESS.descriptions().chain(pillion_console::console_settings()));
    keys
});

/// Every key, the broker's first.
pub(crate) fn all() -> &'static [Key] {
    &KEYS
}

/// The key as it is spelt in the table, and whom it is for.
pub(crate) fn find(key: &str) -> Option<(&'static str, Part)> {
    let listed = KEYS.iter().find(|known| known.name == key).map(|known| (known.name, known.part));
    let open_ended = || (TopicCreation::is_key(key) || is_mask(key)).then(|| (kept(key), Part::Connector));
    listed.or_else(open_ended).or_else(|| listeners::base(key).map(|_| (kept(key), Part::Broker)))
}

/// The declaration of a top-level key, or of one in a subscription's section.
pub(super) fn description(key: &str) -> Option<&'static Description> {
    let declared = KEYS.iter().find(|known| known.name == key).map(|known| known.description);
    declared.or_else(|| subscription_settings().find(|known| known.name == key))
}

/// The way in which a key's value is written. Keys that have a name of the user's in them take the form of their family.
pub(super) fn form(key: &str) -> Form {
    let name = listeners::base(key).unwrap_or(key);
    match description(name) {
        Some(description) => description.form,
        None if is_mask(name) => Form::Patterns,
        None if TopicCreation::is_key(name) => TopicCreation::form_of(name),
        None => Form::Single,
    }
}

/// Whether the value of a key must never be shown.
pub(super) fn is_secret(key: &str) -> bool {
    BrokerConfig::is_secret_key(key) || KEYS.iter().any(|known| known.name == key && known.is_secret())
}

/// Whether a key fits a pattern, in which one `*` stands for any text.
pub(super) fn fits(key: &str, pattern: &str) -> bool {
    match pattern.split_once('*') {
        Some((before, after)) => key.strip_prefix(before).is_some_and(|rest| rest.ends_with(after)),
        None => key == pattern,
    }
}

/// A text kept for as long as the process runs, as the table is: one of the keys without number,
/// such as `topic.creation.<group>.<setting>`. A configuration is read once and has a handful of them.
fn kept(text: &str) -> &'static str {
    static KEPT: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut all = KEPT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = all.get(text) {
        return known;
    }
    let kept: &'static str = Box::leak(Box::from(text));
    all.insert(kept);
    kept
}

/// Words for an unknown key: the known one most like it, if any is.
pub(crate) fn suggestion(key: &str) -> String {
    if key.split('.').next() == Some(TRANSFORMS) {
        return "only a Debezium file can have transforms. For ExtractNewRecordState, set flatten=true".to_owned();
    }
    if subscription_settings().any(|known| known.name == key) {
        return format!("{key} is a subscription's setting, so move it into a section [subscription.NAME]");
    }
    nearest(&key.to_ascii_lowercase(), KEYS.iter().map(|known| known.name.to_owned()))
}

pub(super) fn nearest(wanted: &str, known: impl Iterator<Item = String>) -> String {
    let scored = known.map(|known| (strsim::jaro_winkler(wanted, &known), known));
    match scored.max_by(|(left, _), (right, _)| left.total_cmp(right)) {
        Some((score, known)) if score >= SIMILARITY_MIN => format!("did you mean {known}?"),
        _ => "`pillion config` lists every key".to_owned(),
    }
}

#[cfg(test)]
mod tests;
