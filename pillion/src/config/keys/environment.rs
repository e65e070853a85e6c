//! The keys' names in the environment: `PILLION_NUM_PARTITIONS` for `num.partitions`.

use pillion_cdc::is_mask;

use super::{BOOTSTRAP_SERVERS, CLUSTER_POSTGRES, KEYS, LISTENERS, LOG_DIRS, POSTGRES_URL, find, nearest};
use crate::config::named;

/// Flags whose names people will look for in the environment, and the keys they stand for.
const ALIASES: [(&str, &str); 6] = [
    ("PILLION_DATA_DIR", LOG_DIRS),
    ("PILLION_LISTEN", LISTENERS),
    ("PILLION_POSTGRES", POSTGRES_URL),
    ("PILLION_CLUSTER", CLUSTER_POSTGRES),
    ("PILLION_BOOTSTRAP", BOOTSTRAP_SERVERS),
    ("PILLION_TABLE", super::TABLE_INCLUDE_LIST),
];

/// Variables that something else than the configuration reads.
const OTHER_VARIABLES: [&str; 8] = [
    "PILLION_COMMAND",
    "PILLION_COMMAND_CONFIG",
    "PILLION_CONFIG",
    "PILLION_LOG",
    "PILLION_LOG_FORMAT",
    "PILLION_POSTGRES_BINARIES",
    "PILLION_PROFILE",
    "PILLION_TEST_CONTROL",
];

/// `PILLION_NUM_PARTITIONS` for `num.partitions`.
pub(crate) fn environment_name(key: &str) -> String {
    format!("PILLION_{}", key.to_uppercase().replace(['.', '-'], "_"))
}

/// Every name in the environment with the key it stands for.
pub(in crate::config) fn environment_names() -> impl Iterator<Item = (String, &'static str)> {
    let aliases = ALIASES.iter().map(|(alias, key)| ((*alias).to_owned(), *key));
    aliases.chain(KEYS.iter().map(|key| (environment_name(key.name), key.name)))
}

/// What a variable of the environment that begins with `PILLION_` stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Variable {
    /// This key.
    Key(&'static str),
    /// This key of the connector with this name.
    Named(String, &'static str),
    /// Nothing of the configuration's: read elsewhere, or put there by an orchestrator.
    Ignored,
    /// Nothing known.
    Unknown,
}

/// Looks a variable up by its name.
pub(crate) fn variable(name: &str) -> Variable {
    if let Some((_, key)) = ALIASES.iter().find(|(alias, _)| *alias == name) {
        return Variable::Key(key);
    }
    if let Some(key) = KEYS.iter().find(|key| environment_name(key.name) == name) {
        return Variable::Key(key.name);
    }
    let unprefixed = name.strip_prefix("PILLION_").unwrap_or_default();
    if let Some((key, _)) = mask_of_variable(unprefixed).and_then(|key| find(&key)) {
        return Variable::Key(key);
    }
    // Group names of capital letters or with hyphens cannot be told here.
    let spelt = super::listeners::of_variable(unprefixed);
    if let Some((key, _)) = find(&spelt).filter(|(key, _)| !is_mask(key)) {
        return Variable::Key(key);
    }
    match named::variable(name) {
        Some((connector, key)) => Variable::Named(connector, key),
        None if OTHER_VARIABLES.contains(&name) || is_service_link(name) => Variable::Ignored,
        None => Variable::Unknown,
    }
}

/// The mask that a variable's name stands for, without its prefix. A salt is taken as it is written.
pub(in crate::config) fn mask_of_variable(name: &str) -> Option<String> {
    let key = match name.strip_prefix("COLUMN_MASK_HASH_V2_").and_then(|rest| rest.split_once("_WITH_SALT_")) {
        Some((algorithm, salt)) => {
            let algorithm = algorithm.replace("512_256", "512/256").replace('_', "-");
            format!("column.mask.hash.v2.{algorithm}.with.salt.{salt}")
        }
        // Lowering the case of a salt would change every hash.
        None if name.to_ascii_uppercase().starts_with("COLUMN_MASK_HASH_") => return None,
        None => name.to_ascii_lowercase().replace('_', "."),
    };
    is_mask(&key).then_some(key)
}

/// Kubernetes and old Docker links put `PILLION_SERVICE_HOST`, `PILLION_PORT_9092_TCP_ADDR` and the like into every pod
/// near a service called `pillion`, or `pillion-broker`, or any other that begins so. They are not meant for us.
fn is_service_link(name: &str) -> bool {
    let has_number = |(_, rest): (&str, &str)| rest.starts_with(|c: char| c.is_ascii_digit());
    name.ends_with("_PORT")
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT_")
        || name.rsplit_once("_PORT_").is_some_and(has_number)
}

/// Whether an unknown variable was probably meant as a setting: it is close to one, or starts with the same word.
pub(crate) fn resembles_setting(name: &str) -> bool {
    let name = name.to_uppercase();
    let sections = ["PILLION_CONNECTOR", "PILLION_SUBSCRIPTION", "PILLION_RECURRING", "PILLION_LISTENER"];
    let others = OTHER_VARIABLES.into_iter().chain(sections);
    let word = name.split(|it: char| !it.is_ascii_alphanumeric()).nth(1).unwrap_or_default();
    let is_close = |known: &str| strsim::osa_distance(known, word) <= usize::from(known.len() > 5);
    let mut all = environment_names().map(|(known, _)| known).chain(others.map(str::to_owned));
    all.any(|known| {
        known.split('_').nth(1).is_some_and(is_close) || strsim::osa_distance(&known, &name) <= known.len() / 7
    })
}

/// Words for an unknown variable: the known one most like it, if any is.
pub(crate) fn variable_suggestion(name: &str) -> String {
    let others = OTHER_VARIABLES.iter().map(|name| (*name).to_owned());
    nearest(name, environment_names().map(|(name, _)| name).chain(others))
}
