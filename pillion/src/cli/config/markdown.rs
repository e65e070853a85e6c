//! docs/configuration.md, written from the table of keys.

use std::fmt::Write as _;

use crate::config::{self, Key, Part};

/// What stands above the tables.
const INTRODUCTION: &str = "\
# Configuration

This page is written by `pillion config keys --markdown` from the table that the program itself reads; a test holds
the two together.

A setting comes from a file (`--config FILE` or `PILLION_CONFIG`), over that from the environment, over that from flags.
`pillion config` prints what is in force and where it comes from, `pillion config check` every problem at once and
nothing else. Unknown keys are refused, with the nearest known one.

- **TOML**: dotted keys and tables come to the same, `num.partitions = 3` or `partitions = 3` under `[num]`; an array
  stands for its elements with commas between.
- **`server.properties`** of Apache Kafka (KRaft): every key of Kafka 4.4 is known. Keys that are listed below apply.
  Those of controllers, replication and thread pools are ignored, and a warning names them. Protective settings that
  pillion cannot enforce are refused with the reason ([moving.md](moving.md#kafkas-settings)).
- **Debezium's files**: Kafka Connect's JSON, a connector's properties and Debezium Server's `application.properties` are
  recognized by their content and translated ([debezium.md](debezium.md#use-your-debezium-file)).
- **Environment**: `PILLION_NUM_PARTITIONS` for `num.partitions`. With `kafka.environment=true` the `KAFKA_*` variables of
  Kafka's container images apply too, between the file and `PILLION_*` ([moving.md](moving.md#replace-a-kafka-container)).
- **Flags**: `--set num.partitions=3`, and those of each command.

Encodings, the size limit and the handling of secrets are described in [commands.md](commands.md#configuration-files).

**Changes.** *at start*: with the next start. *at run time*: at once, by `pillion topic`, Kafka's tools
(IncrementalAlterConfigs) or SIGHUP. *SIGHUP*: a signal reads the file and the environment again; what can only change
at start is named in a warning, and a configuration with a problem changes nothing.
";

/// The whole page.
pub(super) fn document() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (part, title, words) in [
        (Part::Process, "The process", "For every command that runs on."),
        (Part::Broker, "The broker", "Kafka's names, and its defaults unless the last column says why not."),
        (
            Part::Connector,
            "The outbox connector",
            "Debezium's and Kafka's names where they have one. `connector.<name>.<key>`, or `[connector.<name>]` in the \
             file, says a key for one connector only; `topic.creation.<group>.<setting>` says how topics are made. \
             [connector.md](connector.md) and [debezium.md](debezium.md) say more.",
        ),
    ] {
        // Writing to a String cannot fail.
        let _ = write!(
            page,
            "\n## {title}\n\n{words}\n\n| key | type | takes | default | change | what for |\n|-|-|-|-|-|-|\n"
        );
        for key in config::keys().iter().filter(|key| key.part == part) {
            page.push_str(&row(key));
        }
    }
    page
}

fn row(key: &Key) -> String {
    let change = super::change(key.change);
    let default = key.default.map_or_else(String::new, |default| format!("`{default}`"));
    let cell = |text: &str| text.replace('|', "\\|");
    format!(
        "| `{}` | {} | {} | {default} | {change} | {} |\n",
        key.name,
        key.kind,
        cell(key.expected),
        cell(key.purpose)
    )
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
            "docs/configuration.md is old: `pillion config keys --markdown > docs/configuration.md`"
        );
    }
}
