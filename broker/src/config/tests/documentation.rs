//! docs/configuration.md ends with every topic setting, its broker setting and its default. Edit that table in
//! pillion/src/cli/config/page.md.

use super::*;

/// The page, from the repository's root.
const PAGE: &str = "docs/configuration.md";

fn page() -> String {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(PAGE);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

/// A topic's settings, as rows of a table.
fn topic_rows() -> Vec<String> {
    let defaults = configured(&[]).topic_defaults();
    let row = |key: &crate::config::topic::TopicConfigKey| {
        let broker: Vec<_> = key.fallbacks.iter().map(|key| code(key)).collect();
        let (name, broker, default) = (code(key.name), broker.join(", "), code(&key.show(&defaults)));
        format!("| {name} | {broker} | {default} |")
    };
    TOPIC_CONFIG_KEYS.rows().map(row).collect()
}

#[test]
fn the_manual_lists_exactly_the_topic_settings_with_their_defaults() {
    let page = page();
    let section = page.lines().skip_while(|line| *line != "## Topic settings");
    let mut listed: Vec<_> = section.filter(|line| line.starts_with("| `")).collect();
    let mut rows = topic_rows();
    listed.sort_unstable();
    rows.sort_unstable();
    assert_eq!(listed, rows, "the topic settings in {PAGE}");
}
