//! Figures and versions that stand in two files are the same in both.

use crate::root;

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// The cells of each row of the tables.
fn rows(text: &str) -> Vec<Vec<&str>> {
    text.lines().filter(|line| line.starts_with('|')).map(|line| line.split('|').map(str::trim).collect()).collect()
}

#[test]
fn clients_are_named_with_the_versions_that_were_tried() {
    let page = read("docs/clients.md");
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
        assert!(!versions.is_empty(), "docs/clients.md does not name {client}");
        let manifest = read(manifest);
        // The suites have a version of their own.
        let is_tried = versions.iter().any(|version| manifest.contains(&written.replace("{}", version)));
        assert!(is_tried, "{client} {versions:?} in docs/clients.md: another version is tried");
    }
}

#[test]
fn suites_have_the_results_of_their_last_run() {
    let (page, results) = (read("docs/clients.md"), read("tests/suites/RESULTS.md"));
    let mut held = 0;
    for result in rows(&results).iter().filter(|row| row.len() == 8 && row[3].parse::<u32>().is_ok()) {
        let (bar, passed) = (result[4], result[5]);
        let is_there = rows(&page).iter().any(|row| row.len() == 7 && row[3] == bar && row[4] == passed);
        assert!(is_there, "docs/clients.md lacks {}: {passed} of {bar}", result[1]);
        held += 1;
    }
    assert!(held >= 9, "RESULTS.md has {held} suites");
}

#[test]
fn the_comparison_has_the_connectors_figures() {
    let (comparison, connector) = (read("docs/comparison.md"), read("docs/connector.md"));
    for figure in ["52,600", "11,800", "62,900", "12,600", "1,670 MB", "0, 443", "16 MB", "19 ms"] {
        assert!(comparison.contains(figure), "docs/comparison.md no longer has {figure}: hold its new figure here");
        assert!(connector.contains(figure), "docs/connector.md has another figure in place of {figure}");
    }
}
