//! docs/configuration.md, written from `page.md` and the tables of settings.

use pillion_cdc::subscription::subscription_settings;
use pillion_cdc::{ConnectorConfig, recurring_settings};
use pillion_settings::Description;

use crate::config;

/// The page's text. A line `@SECTION: PREFIX…` stands for the table of one subject. Each setting of that section is
/// listed under the longest prefix of its key.
const PAGE: &str = include_str!("page.md");

/// The whole page.
pub(super) fn document() -> String {
    let expand = |line: &str| if line.starts_with('@') { table(line) } else { format!("{line}\n") };
    PAGE.lines().map(expand).collect()
}

/// Every setting, with its section.
fn settings() -> impl Iterator<Item = (&'static str, &'static Description)> {
    let plain = config::keys().iter().map(|key| {
        (if ConnectorConfig::is_table_option(key.name) { "tables" } else { super::part(key.part) }, key.description)
    });
    let subscriptions = subscription_settings().map(|setting| ("subscription", setting));
    plain.chain(subscriptions).chain(recurring_settings().map(|setting| ("recurring", setting)))
}

/// The line of [`PAGE`] that lists a setting.
fn subject(section: &str, key: &str) -> Option<&'static str> {
    let marker = format!("@{section}: ");
    let matches = PAGE.lines().filter_map(|line| {
        let prefixes = line.strip_prefix(&marker)?.split(' ');
        Some((prefixes.filter(|prefix| key.starts_with(prefix)).map(str::len).max()?, line))
    });
    matches.max().map(|(_, line)| line)
}

fn table(line: &str) -> String {
    let listed = settings().filter(|(section, setting)| subject(section, setting.name) == Some(line));
    let rows: String = listed.map(|(_, setting)| row(setting)).collect();
    format!("| Key | Values | Default | Change | Description |\n|-|-|-|-|-|\n{rows}")
}

fn row(key: &Description) -> String {
    let change = super::change(key.change);
    let default = match key.default_value() {
        Some(default) if default.parse() == Ok(i64::MAX) => "no limit".to_owned(),
        Some(default) => format!("`{default}`"),
        None => String::new(),
    };
    let values = without_huge_maximum(&key.expected).unwrap_or_else(|| key.expected.clone());
    let cell = |text: &str| text.replace('|', "\\|");
    format!("| `{}` | {} | {default} | {change} | {} |\n", key.name, cell(&values), cell(key.documentation))
}

/// Shortens "from MIN to MAX" to "of at least MIN" if the maximum is too large to matter to a reader.
fn without_huge_maximum(expected: &str) -> Option<String> {
    let (noun, range) = expected.split_once(" from ")?;
    let (min, rest) = range.split_once(" to ")?;
    let (max, rest) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
    (max.parse::<i128>().ok()? >= i32::MAX.into()).then(|| format!("{noun} of at least {min}{rest}"))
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

    #[test]
    fn every_setting_has_a_subject() {
        let missing = settings().filter(|(section, setting)| subject(section, setting.name).is_none());
        let missing: Vec<_> = missing.map(|(_, setting)| setting.name).collect();
        assert_eq!(missing, [""; 0], "add these keys to a subject in pillion/src/cli/config/page.md");
    }

    #[test]
    fn only_huge_maximums_are_omitted() {
        let page = document();
        assert!(!page.contains(&format!(" to {}", u64::MAX)) && !page.contains(&format!(" to {}", i32::MAX)));
        assert!(page.contains("| `log.min.free.bytes` | a whole number of at least 0, or -1 for "));
        assert!(page.contains("| `cluster.size` | a whole number from 2 to 3 |"));
    }
}
