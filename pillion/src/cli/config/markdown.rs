//! docs/configuration.md, written from the table of keys.

use std::fmt::Write as _;

use pillion_cdc::ConnectorConfig;
use pillion_cdc::internal::subscription::subscription_settings;
use pillion_settings::Description;

use crate::config::{self, Key, Part};

/// The text above the tables.
const INTRODUCTION: &str = include_str!("introduction.md");

/// The whole page.
pub(super) fn document() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (part, title, words) in [
        (Part::Process, "Process settings", "These apply to `pillion run`, `broker`, `cdc` and `dev`."),
        (
            Part::Broker,
            "Broker settings",
            "Names and defaults are Kafka's, with [some differences](clients.md#differences-from-kafka). Most `ssl.*` and \
             `sasl.*` keys can be set for one listener as `listener.name.<listener>.<key>`. `ssl.keystore.*`, \
             `ssl.truststore.*`, `ssl.key.password` and `sasl.jaas.config` are listed with the connector, and apply to the \
             broker instead if it has a [secured listener](security.md#listeners).",
        ),
        (
            Part::Connector,
            "Connector settings",
            "Names are Debezium's and Kafka's where they have one. `connector.<name>.<key>`, or a `[connector.<name>]` \
             section, sets a key for one connector. `topic.creation.<group>.<setting>` works as in Kafka Connect. See \
             also the [connector reference](connector.md).",
        ),
    ] {
        write_section(&mut page, title, words, |key| key.part == part && !ConnectorConfig::is_table_option(key.name));
    }
    let words = "These apply only to a connector with `capture=tables`, which refuses the outbox's keys: `snapshot`, \
                 `message.prefix`, those for polling and those of the router. A named connector inherits only the keys of \
                 its own kind, and `table.include.list` and `dead.letter.topic` only if the top-level `capture` equals its \
                 own. Table connectors that publish to one cluster need different values of `topic.prefix`.";
    write_section(&mut page, "Table capture settings", words, |key| ConnectorConfig::is_table_option(key.name));
    let words = "Write these in a `[subscription.<name>]` section, as `subscription.<name>.<key>`, or as \
                 `PILLION_SUBSCRIPTION_<NAME>_<KEY>`. A [subscription](subscriptions.md) also takes `postgres.url`, \
                 `database.*`, `bootstrap.servers` and the connector's TLS and SASL keys, and inherits their top-level values.";
    write_section(&mut page, "Subscription settings", words, |_| false);
    page.extend(subscription_settings().map(row));
    page
}

fn write_section(page: &mut String, title: &str, words: &str, is_listed: impl Fn(&Key) -> bool) {
    // Writing to a String cannot fail.
    let _ = write!(page, "\n## {title}\n\n{words}\n\n| Key | Values | Default | Change | Description |\n|-|-|-|-|-|\n");
    page.extend(config::keys().iter().filter(|key| is_listed(key)).map(|key| row(key)));
}

fn row(key: &Description) -> String {
    let change = super::change(key.change);
    let default = key.default_value().map_or_else(String::new, |default| format!("`{default}`"));
    let cell = |text: &str| text.replace('|', "\\|");
    format!("| `{}` | {} | {default} | {change} | {} |\n", key.name, cell(&key.expected), cell(key.documentation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_in_docs_is_the_one_that_the_program_writes() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md");
        let written = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            written == document(),
            "docs/configuration.md is out of date: run `pillion config keys --markdown > docs/configuration.md`"
        );
    }
}
