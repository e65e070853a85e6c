//! The lists that guide a new contributor are complete and readable: `make help`, and the table of test folders.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::workspace::{files, root};

const SCREEN_COLUMNS: usize = 80;
const SCREEN_LINES: usize = 24;

fn make(target: &str) -> String {
    let output = Command::new("make")
        .args(["--no-print-directory", target])
        .current_dir(root())
        .output()
        .expect("make can be started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The targets in a help text. The continuation of a description is indented further, and is skipped.
fn listed_targets(help: &str) -> Vec<&str> {
    let first_words = help.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    first_words.filter(|word| !word.is_empty()).collect()
}

#[test]
fn make_help_fits_on_one_screen() {
    let help = make("help");
    assert!(help.lines().count() < SCREEN_LINES, "{help}");
    assert!(help.lines().all(|line| line.len() <= SCREEN_COLUMNS), "{help}");

    let listed = listed_targets(&help);
    assert!(["help-all", "demo", "build", "test"].iter().all(|target| listed.contains(target)), "{help}");
}

#[test]
fn make_help_all_lists_every_target() {
    let makefile = fs::read_to_string(root().join("Makefile")).unwrap();
    let is_target = |name: &&str| !name.starts_with('.') && !name.contains(char::is_whitespace);
    let targets: Vec<&str> =
        makefile.lines().filter_map(|line| Some(line.split_once(':')?.0)).filter(is_target).collect();

    assert!(targets.contains(&"test"));
    assert_eq!(listed_targets(&make("help-all")), targets, "each target needs a description after `##`");
}

#[test]
fn the_table_of_test_folders_is_complete() {
    let files = files();
    let folders: BTreeSet<&str> =
        files.iter().filter_map(|file| Some(file.path.strip_prefix("tests/")?.split_once('/')?.0)).collect();
    let page = fs::read_to_string(root().join("tests/README.md")).unwrap();
    let listed: BTreeSet<&str> =
        page.lines().filter_map(|line| Some(line.strip_prefix("| `")?.split_once("/` |")?.0)).collect();

    assert!(folders.contains("kit"));
    assert_eq!(listed, folders, "each folder of tests/ needs a row in tests/README.md");
}
