//! Text for people: columns that line up, headings in bold on terminals, times in UTC, sizes.

mod columns;
mod escape;
mod table;
mod time;

use std::io::{self, IsTerminal, Write};

use columns::Layout;
pub(super) use escape::{escaped, write_escaped, write_json};
pub(super) use table::Table;
pub(super) use time::{ago, instant, time_or_age};

/// Writes rows without a heading, each column as wide as its widest cell; prose is wrapped on a narrow terminal.
pub(crate) fn write_columns(out: &mut impl Write, rows: &[Vec<String>]) -> io::Result<()> {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| escaped_lines(cell)).collect()).collect();
    Layout::of_standard_output().lines(None, &rows, &[]).iter().try_for_each(|line| writeln!(out, "{line}"))
}

/// As [`escaped`], for a message that may have several lines.
pub(crate) fn escaped_lines(text: &str) -> String {
    text.split('\n').map(escaped).collect::<Vec<_>>().join("\n")
}

/// Whether tables hide a topic by default: the broker's own topics, and the connector's progress topics.
pub(super) fn is_hidden_topic(name: &str, is_internal: bool) -> bool {
    is_internal || name.starts_with("__")
}

/// A number with its noun, such as `1 topic` or `2 topics`.
pub(super) fn counted<N: std::fmt::Display>(number: N, noun: &str) -> String {
    let number = number.to_string();
    format!("{number} {noun}{}", if number == "1" { "" } else { "s" })
}

/// A row of cells.
pub(crate) fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

/// Whether standard output is for eyes that see colour: a terminal, and `NO_COLOR` unset (no-color.org).
pub(super) fn is_colour_wanted() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_dumb = std::env::var("TERM").is_ok_and(|terminal| terminal == "dumb");
    io::stdout().is_terminal() && !is_set("NO_COLOR") && !is_dumb
}

/// Bytes in the unit that leaves one to four digits before the point.
pub(super) fn size(bytes: u64) -> String {
    let mut value = bytes as f64;
    for unit in ["B", "KiB", "MiB", "GiB"] {
        if value < 1024.0 {
            return if unit == "B" { format!("{bytes} B") } else { format!("{value:.1} {unit}") };
        }
        value /= 1024.0;
    }
    format!("{value:.1} TiB")
}

/// A number that may be missing.
pub(super) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
