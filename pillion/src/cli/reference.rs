//! Checks the manual's generated reference against the declarations in the code. `make generated` rewrites it.

mod flags;

use pillion_console::METRIC_SECTIONS;
use pillion_console::problems::codes;

use super::CommandLine;

const BEGIN: &str = "<!-- `make generated` writes the text from here. -->\n";
const END: &str = "<!-- The generated text ends here. -->\n";

/// Compares the text between a page's two markers with `generated`. With `REGENERATE` set, it replaces that text.
fn check(page: &str, generated: &str) {
    let path = format!("{}/../docs/{page}", env!("CARGO_MANIFEST_DIR"));
    let current = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = current.split_once(BEGIN).expect("the page has the first marker");
    let (_, after) = rest.split_once(END).expect("the page has the second marker");
    let expected = format!("{before}{BEGIN}\n{}\n\n{END}{after}", generated.trim());
    if current != expected {
        assert!(std::env::var_os("REGENERATE").is_some(), "docs/{page} is out of date: run `make generated`");
        std::fs::write(path, expected).unwrap();
    }
}

/// Escapes help text for a table's cell. Text between backticks stays code.
fn cell(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.replace('\\', "\\\\").replace('*', "\\*").replace('<', "\\<").replace("__", "\\_\\_"),
        _ => part.to_owned(),
    });
    Vec::from_iter(parts).join("`").replace('|', "\\|").replace('\n', " ")
}

#[test]
fn the_manual_lists_every_metric() {
    let mut text = String::new();
    for section in METRIC_SECTIONS {
        text += &format!("\n### {}\n\n{}\n\n", section.title, section.note);
        text += "| Metric | Type | Labels | Description |\n|-|-|-|-|\n";
        for metric in section.metrics {
            let labels = Vec::from_iter(metric.labels.iter().map(|label| format!("`{label}`"))).join(", ");
            text += &format!("| `{}` | {} | {labels} | {} |\n", metric.name, metric.kind.name(), cell(metric.help));
        }
    }
    check("monitoring.md", &text);
}

#[test]
fn the_manual_lists_every_problem_code() {
    let mut text = "| Code | Highest severity | Condition | Fix |\n|-|-|-|-|\n".to_owned();
    for code in codes::ALL {
        let severity = code.severity.name();
        text += &format!("| `{}` | {severity} | {} | {} |\n", code.name, cell(code.condition), cell(code.fix));
    }
    check("troubleshooting.md", &text);
}

#[test]
fn the_manual_lists_every_flag() {
    check("commands.md", &flags::document(&CommandLine::whole()));
}

#[test]
fn markdown_in_a_help_text_is_escaped_outside_code() {
    assert_eq!(cell(r"a|b \t <c> * `d|<e>*`"), r"a\|b \\t \<c> \* `d\|<e>*`");
}
