//! Which level a logger has, what is changed and what is refused.

use std::path::Path;

use super::*;

fn levels(base: &str) -> Levels {
    Levels { base: base.to_owned(), changed: BTreeMap::new() }
}

fn level_of(levels: &Levels, name: &str) -> LevelFilter {
    let list = levels.list();
    list.iter().find(|(known, _)| known == name).unwrap_or_else(|| panic!("{name} in {list:?}")).1
}

fn change(name: &str, level: Option<LevelFilter>) -> LoggerChange {
    (name.to_owned(), level)
}

#[test]
fn a_logger_has_the_level_of_the_longest_name_above_it() {
    let levels = levels("info,pillion_cdc=debug,pillion_cdc::source::snapshot=error,pillion_client=off,[spans]=trace");
    assert_eq!(level_of(&levels, ROOT), LevelFilter::INFO);
    assert_eq!(level_of(&levels, "pillion_broker::storage::log"), LevelFilter::INFO);
    assert_eq!(level_of(&levels, "pillion_cdc::connector"), LevelFilter::DEBUG);
    assert_eq!(level_of(&levels, "pillion_cdc::source::snapshot"), LevelFilter::ERROR);
    assert_eq!(level_of(&levels, "pillion_client"), LevelFilter::OFF);
    assert!(levels.list().iter().all(|(name, _)| !name.contains('[')));
}

#[test]
fn a_filter_that_names_no_level_for_all_lets_errors_through() {
    assert_eq!(level_of(&levels("pillion_broker=debug"), ROOT), LevelFilter::ERROR);
    assert_eq!(level_of(&levels("pillion_broker"), "pillion_broker::storage::log"), LevelFilter::TRACE);
}

#[test]
fn a_change_lies_over_the_filter_and_is_taken_back() {
    let base = levels("info,pillion_broker=warn");
    let both = [change("pillion_broker", Some(LevelFilter::DEBUG)), change(ROOT, Some(LevelFilter::WARN))];
    let changed = base.with(&both).unwrap();
    assert_eq!(changed.filter(), "info,pillion_broker=warn,pillion_broker=debug,warn");
    assert_eq!(level_of(&changed, "pillion_broker::storage::log"), LevelFilter::DEBUG);
    assert_eq!(level_of(&changed, "pillion_cdc"), LevelFilter::WARN);
    let back = changed.with(&[change("pillion_broker", None)]).unwrap();
    assert_eq!(level_of(&back, "pillion_broker::storage::log"), LevelFilter::WARN);
}

#[test]
fn the_library_reads_the_filter_as_the_list_does() {
    let changed =
        levels("info,pillion_broker=warn").with(&[change("pillion_broker", Some(LevelFilter::DEBUG))]).unwrap();
    let filter = super::super::layers::parsed(&changed.filter()).unwrap().to_string();
    assert!(filter.contains("pillion_broker=debug") && !filter.contains("pillion_broker=warn"), "{filter}");
}

#[test]
fn a_module_that_is_listed_nowhere_can_be_named() {
    let changed =
        levels("info").with(&[change("pillion_broker::storage::log::recovery", Some(LevelFilter::TRACE))]).unwrap();
    assert_eq!(level_of(&changed, "pillion_broker::storage::log::recovery"), LevelFilter::TRACE);
    assert_eq!(level_of(&changed, "pillion_broker::storage::log"), LevelFilter::INFO);
}

#[test]
fn what_is_no_module_of_ours_is_refused() {
    let long = format!("pillion_broker::{}", "x".repeat(NAME_MAX));
    for name in
        ["", "kafka.server.KafkaApis", "pillion_broker=debug,info", "pillion_broker [x]", "pillion_brokers", &long]
    {
        let refused = levels("info").with(&[change(name, Some(LevelFilter::DEBUG))]);
        assert!(matches!(refused, Err(LoggerError::Unknown { .. })), "{name:?}: {refused:?}");
    }
    assert_eq!(levels("info").with(&[change(ROOT, None)]), Err(LoggerError::RootNeedsLevel));
}

#[test]
fn changed_loggers_are_bounded() {
    let many = |count| (0..count).map(|number| change(&format!("pillion::m{number}"), Some(LevelFilter::INFO)));
    levels("info").with(&many(CHANGED_MAX).collect::<Vec<_>>()).unwrap();
    assert_eq!(levels("info").with(&many(CHANGED_MAX + 1).collect::<Vec<_>>()), Err(LoggerError::TooMany));
}

#[test]
fn each_module_listed_is_there() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for name in KNOWN {
        let (crate_name, module) = name.split_once("::").unwrap_or((name, "lib"));
        let module = &module.replace("::", "/");
        let folder = match crate_name {
            "pillion" => "pillion".to_owned(),
            other => other.trim_start_matches("pillion_").replace('_', "-"),
        };
        let source = root.join(folder).join("src");
        let is_there = source.join(format!("{module}.rs")).exists()
            || source.join(module).join("mod.rs").exists()
            || (module == "lib" && source.join("main.rs").exists());
        assert!(is_there, "{name} in {}", source.display());
    }
}
