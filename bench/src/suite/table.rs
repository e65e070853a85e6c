//! The table: one line per figure, in Markdown that is also plain to read.

use super::results::{Results, Side};
use super::rows::Row;
use crate::figures::number;

const HEAD: [&str; 4] = ["work", "pillion", "Kafka", "ratio"];

/// The rows that were measured for our broker.
pub(super) fn render(rows: &[Row], results: &Results) -> String {
    let lines: Vec<_> = rows.iter().filter_map(|row| line(row, results)).collect();
    aligned(&HEAD.map(str::to_owned), &lines)
}

fn line(row: &Row, results: &Results) -> Option<[String; 4]> {
    let ours = results.median(Side::Pillion, &row.load, row.figure)?;
    let kafka = results.median(Side::Kafka, &row.load, row.figure);
    let text = |value: f64| format!("{} {}", number(value), row.unit);
    let ratio = kafka.filter(|kafka| *kafka > 0.0).map(|kafka| format!("{}×", number(ours / kafka)));
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "–".to_owned());
    Some([row.work.clone(), text(ours), or_dash(kafka.map(text)), or_dash(ratio)])
}

/// A Markdown table whose columns are as wide as their widest cell.
pub(crate) fn aligned<const COLUMNS: usize>(head: &[String; COLUMNS], lines: &[[String; COLUMNS]]) -> String {
    let all = || std::iter::once(head).chain(lines);
    let widths: [usize; COLUMNS] =
        std::array::from_fn(|column| all().map(|line| line[column].chars().count()).max().unwrap_or(0));
    let row = |line: &[String; COLUMNS]| {
        let cells = line.iter().zip(widths).map(|(cell, width)| format!(" {cell:width$} |"));
        format!("|{}\n", cells.collect::<String>())
    };
    let rule = format!("|{}\n", widths.iter().map(|width| format!("{}|", "-".repeat(width + 2))).collect::<String>());
    std::iter::once(row(head)).chain(std::iter::once(rule)).chain(lines.iter().map(row)).collect()
}

#[cfg(test)]
mod tests;
