//! The make targets share their builds. Cargo compiles a crate again for each set of features, so a recipe that selects
//! other packages can repeat most of a build.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::workspace::{assert_none, root};

/// The recipes that compile a debug build without `.ci/cargo-debug`, and have no features of their own.
fn separate_debug_builds(makefile: &str) -> Vec<String> {
    let compiles = |line: &&str| ["build", "test", "run"].iter().any(|verb| line.contains(&format!("$(CARGO) {verb}")));
    let is_another_build =
        |line: &&str| ["--release", "--profile", "--features"].iter().any(|flag| line.contains(flag));
    let lines = makefile.lines().filter(compiles).filter(|line| !is_another_build(line));
    lines.map(|line| format!("use $(cargo-debug) or $(build-debug) in: {}", line.trim())).collect()
}

/// Each package that a build of `selection` compiles, with its features.
fn packages_with_features(selection: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new(env!("CARGO"));
    command.args(["tree", "--locked", "--edges=normal,build", "--prefix=none", "--format={p} {f}"]);
    command.args(selection.iter().map(|package| format!("--package={package}")));
    let output = command.current_dir(root()).output().expect("Cargo can be started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let tree = String::from_utf8_lossy(&output.stdout);
    tree.lines().map(|line| line.trim_end_matches("(*)").trim_end().to_owned()).collect()
}

#[test]
fn every_target_uses_the_one_debug_build() {
    assert_none(&separate_debug_builds(&fs::read_to_string(root().join("Makefile")).unwrap()));
}

#[test]
fn a_separate_debug_build_is_found() {
    let makefile =
        "\t$(CARGO) build --package pillion\n\t$(CARGO) build --release\n\t$(cargo-debug) test --test tidy\n";
    assert_eq!(separate_debug_builds(makefile).len(), 1);
}

#[test]
fn the_load_generator_adds_no_feature_to_the_binary() {
    let alone = packages_with_features(&["pillion"]);
    let with_generator = packages_with_features(&["pillion", "pillion-bench"]);

    assert!(alone.iter().any(|package| package.starts_with("rustix ")));
    let changed = Vec::from_iter(alone.difference(&with_generator));
    assert!(changed.is_empty(), "name the new features of these packages in the workspace's Cargo.toml: {changed:?}");
}
