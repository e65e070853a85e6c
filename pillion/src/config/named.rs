//! Further connectors: `connector.<name>.<key>` says `<key>` for the connector called `<name>` only.
//!
//! In a TOML file that is a table `[connector.orders]`, in the environment `PILLION_CONNECTOR_ORDERS_SLOT_NAME`, on
//! the command line `--set connector.orders.slot.name=…`. Whatever a connector does not say itself it inherits from
//! the plain keys, whichever layer those come from. Invariant: slot, publication and client id are never inherited,
//! for two connectors cannot share them. An outbox connector and a table connector do not inherit each other's tables,
//! dead-letter topic, source mode or specific options.

use std::collections::BTreeMap;

use pillion_cdc::ConnectorConfig;

use super::debezium::outbox;
use super::keys::{self, Part};
use super::layers::{Origin, Setting, Settings};

/// Bounds the names made of it: a slot's has at most 63 bytes.
const NAME_LENGTH_MAX: usize = 40;

/// What the names of variables begin with.
const VARIABLE_PREFIX: &str = "PILLION_CONNECTOR_";

/// What each connector of a configuration says itself, by its name.
pub(super) type Named = BTreeMap<String, Settings>;

/// `orders` and `slot.name` of `connector.orders.slot.name`; `None` for a key that is no connector's own.
pub(super) fn split(key: &str) -> Option<(&str, &str)> {
    key.strip_prefix("connector.")?.split_once('.')
}

/// Looks the key of a connector's own up.
///
/// # Errors
/// What is wrong with the name or the key, in words that follow "connector.<name>.<key>: ".
pub(super) fn find(name: &str, key: &str) -> Result<&'static str, String> {
    if !is_name(name) {
        return Err(format!("invalid connector name; expected 1 to {NAME_LENGTH_MAX} characters from a-z 0-9 _"));
    }
    match keys::find(key) {
        Some((key, Part::Connector)) => Ok(key),
        Some((_, Part::Broker)) => Err(format!(
            "this is a broker setting, which cannot be set per connector; write {key} outside of the connector"
        )),
        Some((_, Part::Process)) => {
            Err(format!("this setting applies to the whole process; write {key} outside of the connector"))
        }
        None => Err(format!("unknown key; {}", keys::suggestion(key))),
    }
}

/// Whether `name` may name a connector.
pub(super) fn is_name(name: &str) -> bool {
    let legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    (1..=NAME_LENGTH_MAX).contains(&name.len()) && name.bytes().all(legal)
}

/// The name of the connector that Kafka Connect calls `text`.
pub(super) fn name_from(text: &str) -> String {
    let legal = |it: char| if it.is_ascii_alphanumeric() { it.to_ascii_lowercase() } else { '_' };
    text.chars().map(legal).take(NAME_LENGTH_MAX).collect()
}

/// The connector's name and the key that a variable of the environment stands for. Where two keys fit, the longer one
/// counts: `PILLION_CONNECTOR_ORDERS_TABLE_INCLUDE_LIST` is not about a connector `orders_table`.
pub(super) fn variable(name: &str) -> Option<(String, &'static str)> {
    let rest = name.strip_prefix(VARIABLE_PREFIX)?;
    if let Some(start) = rest.find("_COLUMN_MASK_").or_else(|| rest.find("_COLUMN_TRUNCATE_")) {
        let (key, _) = keys::find(&keys::mask_of_variable(&rest[start + 1..])?)?;
        return Some((rest[..start].to_lowercase(), key)).filter(|(connector, _)| is_name(connector));
    }
    let fitting = keys::environment_names().filter_map(|(variable, key)| {
        let suffix = variable.strip_prefix("PILLION")?;
        let connector = rest.strip_suffix(suffix)?.to_lowercase();
        let is_ours = keys::find(key).is_some_and(|(_, part)| part == Part::Connector);
        (is_ours && is_name(&connector)).then_some((connector, key))
    });
    fitting.min_by_key(|(connector, _)| connector.len())
}

/// Whether these settings have `capture=tables`.
pub(super) fn captures_tables(settings: &Settings) -> bool {
    settings.get(keys::CAPTURE).is_some_and(|capture| capture.value.trim().eq_ignore_ascii_case("tables"))
}

/// Whether a key belongs only to outbox connectors (`has_tables`), or only to table connectors.
pub(super) fn is_for_other_kind(key: &str, has_tables: bool) -> bool {
    if has_tables { ConnectorConfig::is_outbox_option(key) } else { ConnectorConfig::is_table_option(key) }
}

/// Everything that holds for the connector called `name`: the plain keys, and over them what it says itself.
pub(super) fn inherited(plain: &Settings, name: &str, own: &Settings) -> Settings {
    let mut settings = plain.clone();
    let has_tables = captures_tables(if own.contains_key(keys::CAPTURE) { own } else { plain });
    settings.retain(|key, _| !is_for_other_kind(key, has_tables) && !outbox::is_internal(key));
    if has_tables != captures_tables(plain) {
        settings.retain(|key, _| ![keys::TABLE_INCLUDE_LIST, keys::DEAD_LETTER_TOPIC, "source.mode"].contains(key));
    }
    let kind = if has_tables { "tables" } else { "outbox" };
    let default = |value: String| Setting { value, origin: Origin::Default };
    settings.extend([
        (keys::SLOT_NAME, default(format!("pillion_{name}"))),
        (keys::PUBLICATION_NAME, default(format!("pillion_{kind}_{name}"))),
        (keys::CLIENT_ID, default(format!("pillion-cdc-{name}"))),
    ]);
    // Two connectors would release the same events into different outboxes.
    settings.retain(|key, _| ![keys::SCHEDULE_TABLE, keys::SCHEDULE_OUTBOX_TABLE].contains(key));
    override_with(&mut settings, own);
    settings
}

/// Puts a section's own settings over the inherited ones.
pub(super) fn override_with(settings: &mut Settings, own: &Settings) {
    // An address given in one way replaces one given in the other.
    let parts = keys::DATABASE_KEYS.map(|(key, _)| key);
    if own.contains_key(keys::POSTGRES_URL) {
        settings.retain(|key, _| !parts.contains(key));
    } else if parts.iter().any(|key| own.contains_key(key)) {
        settings.remove(keys::POSTGRES_URL);
    }
    settings.extend(own.clone());
}

#[cfg(test)]
mod tests;
