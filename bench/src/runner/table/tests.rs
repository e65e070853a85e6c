use super::*;
use crate::figures::Figures;

const KAFKA: Column = Column::new("Kafka", Side::Kafka);
const TABLE: Table = Table { medians: &[Column::PILLION, KAFKA], ratios: &[("ratio", Column::PILLION, KAFKA)] };

fn results(folder: &tempfile::TempDir) -> Results {
    let mut results = Results::to_file(&folder.path().join("lines")).unwrap();
    let figures = |value| Figures::of("records_per_s", value);
    for (round, ours, kafka) in [(1, 900.0, 300.0), (2, 1_000.0, 250.0), (3, 5_000.0, 200.0)] {
        results.add(round, Side::Pillion, "produce", figures(ours)).unwrap();
        results.add(round, Side::Kafka, "produce", figures(kafka)).unwrap();
    }
    results
}

fn row(load: &str) -> Row {
    Row { label: load.to_owned(), load: load.to_owned(), figure: "records_per_s", unit: "records/s" }
}

#[test]
fn a_line_shows_both_medians_and_their_ratio() {
    let folder = tempfile::tempdir().unwrap();
    let table = TABLE.render(&[row("produce")], &results(&folder));
    assert!(table.ends_with("| produce | 1,000 records/s | 250 records/s | 4×    |\n"), "{table}");
}

#[test]
fn a_row_needs_our_figure_but_not_kafkas() {
    let folder = tempfile::tempdir().unwrap();
    let mut results = results(&folder);
    results.add(1, Side::Pillion, "alone", Figures::of("records_per_s", 500.0)).unwrap();
    let table = TABLE.render(&[row("fetch"), row("alone")], &results);
    assert!(!table.contains("fetch"), "{table}");
    assert!(table.ends_with("| alone | 500 records/s | –     | –     |\n"), "{table}");
}

#[test]
fn every_measurement_is_a_line_of_json() {
    let folder = tempfile::tempdir().unwrap();
    let results = results(&folder);
    let text = std::fs::read_to_string(results.path().unwrap()).unwrap();
    let lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), 6);
    assert_eq!(lines[1]["side"], "kafka");
    assert_eq!(lines[4]["records_per_s"], 5_000.0);
}
