//! Figures, versions and messages that the manual repeats agree with their sources.

use std::path::Path;

use pillion_test_kit::Pillion;
use pillion_test_postgres::HeldPort;

use crate::root;

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// A page without the reference that `make generated` writes into it.
fn read_without_reference(page: &str) -> String {
    let text = read(page);
    let Some((before, rest)) = text.split_once("<!-- `make generated` writes the text from here. -->") else {
        return text;
    };
    let (_, after) = rest.split_once("<!-- The generated text ends here. -->").unwrap();
    format!("{before}{after}")
}

/// The cells of each row of the tables.
fn rows(text: &str) -> Vec<Vec<&str>> {
    text.lines().filter(|line| line.starts_with('|')).map(|line| line.split('|').map(str::trim).collect()).collect()
}

#[test]
fn clients_are_named_with_the_versions_that_were_tried() {
    let page = read("docs/tested.md");
    for (client, manifest, written) in [
        ("kafka-clients", "tests/clients/run.sh", "java_client {}"),
        ("confluent-kafka", "tests/clients/python/requirements.txt", "confluent-kafka=={}"),
        ("aiokafka", "tests/clients/python/requirements.txt", "aiokafka=={}"),
        ("franz-go", "tests/clients/go/go.mod", "twmb/franz-go v{}"),
        ("sarama", "tests/clients/go/go.mod", "IBM/sarama v{}"),
        ("segmentio/kafka-go", "tests/clients/go/go.mod", "segmentio/kafka-go v{}"),
        ("kafkajs", "tests/clients/js/kafkajs/package.json", "\"kafkajs\": \"{}\""),
        ("@platformatic/kafka", "tests/clients/js/platformatic/package.json", "\"@platformatic/kafka\": \"{}\""),
        (
            "@confluentinc/kafka-javascript",
            "tests/clients/js/confluent/package.json",
            "\"@confluentinc/kafka-javascript\": \"{}\"",
        ),
        ("rdkafka (librdkafka)", "Cargo.toml", "rdkafka = \"{}\""),
    ] {
        let versions: Vec<&str> = rows(&page).iter().filter(|row| row[1] == client).map(|row| row[2]).collect();
        assert!(!versions.is_empty(), "docs/tested.md does not name {client}");
        let manifest = read(manifest);
        // The suites have a version of their own.
        let is_tried = versions.iter().any(|version| manifest.contains(&written.replace("{}", version)));
        assert!(is_tried, "{client} {versions:?} in docs/tested.md: another version is tried");
    }
}

#[test]
fn suites_have_the_results_of_their_last_run() {
    let (page, results) = (read("docs/tested.md"), read("tests/suites/RESULTS.md"));
    let mut held = 0;
    for result in rows(&results).iter().filter(|row| row.len() == 8 && row[3].parse::<u32>().is_ok()) {
        let (bar, passed) = (result[4], result[5]);
        let is_there = rows(&page).iter().any(|row| row.len() == 7 && row[3] == bar && row[4] == passed);
        assert!(is_there, "docs/tested.md lacks {}: {passed} of {bar}", result[1]);
        held += 1;
    }
    assert!(held >= 9, "RESULTS.md has {held} suites");
}

/// The lines between a second-level heading and the next one.
fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    rest.split("\n## ").next().unwrap()
}

#[test]
fn the_readme_repeats_figures_of_the_performance_page() {
    let (readme, performance) = (read("README.md"), read("docs/performance.md"));
    let measured: Vec<&str> = rows(&performance).into_iter().flatten().flat_map(|cell| cell.split(" / ")).collect();
    // The first two rows are the table's header.
    let figures: Vec<&str> = rows(section(&readme, "Performance")).iter().skip(2).map(|row| row[2]).collect();
    assert!(!figures.is_empty(), "README.md has no figures");
    for figure in figures {
        assert!(measured.contains(&figure), "README.md has {figure}, but docs/performance.md does not");
    }
}

/// Appends the Rust sources below `folder`, without test files, and with continued string literals joined.
pub(crate) fn append_sources(folder: &Path, sources: &mut String) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            append_sources(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.extend(std::fs::read_to_string(path).unwrap().split("\\\n").map(str::trim_start));
        }
    }
}

#[test]
fn each_accident_names_tests_that_exist() {
    let (operations, tested) = (read("docs/operations.md"), read("docs/tested.md"));
    let tests = rows(section(&tested, "Accidents"));
    assert_eq!(
        tests.len(),
        rows(section(&operations, "Accidents")).len(),
        "each accident needs a row in docs/tested.md"
    );
    let mut sources = read("Makefile");
    append_sources(&root().join("tests/tests"), &mut sources);
    append_sources(&root().join("broker/tests"), &mut sources);
    for name in tests.iter().flat_map(|row| row[2].split('`').skip(1).step_by(2)) {
        let forms = [format!("fn {name}("), format!(" {name} => "), format!("\n{}:", name.trim_start_matches("make "))];
        assert!(forms.iter().any(|form| sources.contains(form)), "{name} is no test, event or target");
    }
}

/// Whether the parts of `message` between its `…` appear in `line`, in order.
fn contains_message(line: &str, message: &str) -> bool {
    message.split('…').try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

#[test]
fn the_troubleshooting_page_quotes_messages_that_exist() {
    let mut sources = String::new();
    for name in ["broker", "cdc", "client", "console", "pillion", "trace-context", "wire"] {
        append_sources(&root().join(name).join("src"), &mut sources);
    }
    let code: Vec<&str> = sources.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let page = read("docs/troubleshooting.md");
    let quoted = rows(&page).into_iter().map(|row| row[1]).filter(|cell| cell.starts_with('`'));
    let messages: Vec<&str> = quoted.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(messages.len() > 30, "only {} messages were found", messages.len());
    let unknown: Vec<_> =
        messages.iter().filter(|message| !code.iter().any(|line| contains_message(line, message))).collect();
    assert!(unknown.is_empty(), "docs/troubleshooting.md quotes messages that are not in the sources: {unknown:#?}");
}

#[test]
fn a_message_matches_only_with_all_its_parts_in_order() {
    let line = "slot {slot} is at {confirmed}, but";
    assert!(contains_message(line, "slot … is at …"));
    assert!(!contains_message(line, "slot … stands at …"));
    assert!(!contains_message(line, "is at … slot {"));
}

/// docs/backups.md sends the reader to `pillion status` during the wait.
#[tokio::test]
async fn status_names_only_the_restore_that_an_empty_node_waits_for() -> anyhow::Result<()> {
    let (folder, broker, console, database) =
        (tempfile::tempdir()?, HeldPort::any()?, HeldPort::any()?, HeldPort::any()?);
    let settings = format!(
        "listeners = 'PLAINTEXT://{}'\nui.listen = '{}'\nbackup = {{ url = 'unmounted/backups', restore = 'if-empty' }}\n\
         [subscription.billing]\ntopics = ['orders']\npostgres.url = 'postgresql://billing@{}/billing'",
        broker.address(),
        console.address(),
        database.address()
    );
    std::fs::write(folder.path().join("pillion.toml"), settings)?;
    let command = |line| Pillion::new(line).arg("--config=pillion.toml").env_clear().current_dir(folder.path());
    let mut node = command("run").spawn()?;
    node.log_with("the start waits").await?;
    let status = command("status").fail().await?;
    assert!(status.contains("1 problem\n") && status.contains("[directory-empty]"), "{status}");
    assert!(status.contains("create the directory") && !status.contains("Start one"), "{status}");
    node.terminate().await
}

#[test]
fn the_manual_teaches_only_the_generated_project() {
    // These pages are generated, or are about other programs' files and about running without a project.
    let exempt = ["configuration", "debezium", "kafka", "without-a-project"];
    let other_ways =
        ["--config pillion", "--auto-init", "--postgres ", "outbox init --apply", "cdc init --apply", "INTO outbox"];
    for page in crate::pages() {
        if !exempt.iter().any(|name| page == format!("docs/{name}.md")) {
            let text = read_without_reference(&page);
            let found = other_ways.iter().find(|words| text.contains(**words));
            assert_eq!(found, None, "{page} describes a way that belongs in docs/without-a-project.md");
        }
    }
}

#[test]
fn other_setups_are_described_only_on_their_page() {
    // The others of these pages are generated, or are about other programs.
    let exempt = ["other-setups", "configuration", "comparison", "debezium", "performance", "tested"];
    let setups = [
        "polling",
        "that polls",
        "connector polls",
        "poll.interval",
        "at-least-once",
        "logical message",
        "`pillion cdc`",
        "separate connector",
    ];
    let is_main = |page: &&String| !exempt.iter().any(|name| **page == format!("docs/{name}.md"));
    let mut found = Vec::new();
    for page in crate::pages().iter().filter(is_main) {
        let text = read_without_reference(page).to_lowercase();
        // A line may name a setup in order to link to it.
        let mentions = text.lines().filter(|line| setups.iter().any(|words| line.contains(words)));
        let unlinked = mentions.filter(|line| !line.contains("other-setups.md"));
        found.extend(unlinked.map(|line| format!("{page}: {line}")));
    }
    assert!(found.is_empty(), "these lines belong in docs/other-setups.md:\n{}", found.join("\n"));
}
