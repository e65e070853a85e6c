use super::*;
use crate::figures::Figures;

fn add_rounds(results: &mut Results, side: Side, load: &str, figure: &str, values: &[f64]) {
    for (index, value) in values.iter().enumerate() {
        results.add(index + 1, side, load, Figures::of(figure, *value)).unwrap();
    }
}

fn lines(results: &Results, binaries: usize) -> Vec<String> {
    let text = render(results, binaries);
    text.lines()
        .skip(2)
        .map(|line| line.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>().join("|"))
        .collect()
}

#[test]
fn the_ratio_is_that_of_the_medians_and_figures_have_two_digits_and_a_spread() {
    let mut table = Results::default();
    add_rounds(&mut table, Side::Build(0), DRAIN.name, "rows_per_s", &[900.0, 400.0, 603.0]);
    add_rounds(&mut table, Side::TunedDebezium, DRAIN.name, "rows_per_s", &[100.0, 150.0, 800.0]);
    assert_eq!(
        lines(&table, 1),
        [
            "backlog of one-row transactions|600 rows/s (400 to 900, 83 %)|tuned Debezium|150 rows/s (100 to 800, 467 %)|4×"
        ]
    );
}

#[test]
fn without_peers_each_binary_is_compared_with_its_own_at_least_once() {
    let mut table = Results::default();
    for (binary, exactly_once, at_least_once) in [(0, 900.0, 300.0), (1, 600.0, 400.0)] {
        add_rounds(&mut table, Side::Build(binary), STEADY.name, "latency_p50_us", &[exactly_once]);
        add_rounds(&mut table, Side::Build(binary), AT_LEAST_ONCE.name, "latency_p50_us", &[at_least_once]);
    }
    assert_eq!(
        lines(&table, 2),
        [
            "commit to consumer, 1,000 rows/s, p50 (#1)|900 µs|at least once, 1 partition|300 µs|3×",
            "commit to consumer, 1,000 rows/s, p50 (#2)|600 µs|at least once, 1 partition|400 µs|1.5×",
        ]
    );
}

#[test]
fn a_figure_without_any_baseline_is_shown_once() {
    let mut table = Results::default();
    add_rounds(&mut table, Side::Build(0), STEADY.name, "latency_p99_us", &[700.0]);
    assert_eq!(lines(&table, 1), ["commit to consumer, 1,000 rows/s, p99|700 µs|–|–|–"]);
}
