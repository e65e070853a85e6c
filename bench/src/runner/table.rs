//! A benchmark's table in Markdown: a row for each figure of a load, a column for each side, and ratios.

use super::results::{Results, Side};
use crate::figures::number;

/// The cell of a value that was not measured.
pub(crate) const MISSING: &str = "–";

/// A row's label, the figure's name in the results, and its unit. In the label, `{}` stands for the load's name.
pub(crate) type Figure<'a> = (&'a str, &'static str, &'static str);

/// One figure of one load.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) label: String,
    pub(crate) load: String,
    pub(crate) figure: &'static str,
    pub(crate) unit: &'static str,
}

/// The rows that show these figures of a load.
pub(crate) fn rows(load: &str, figures: &[Figure<'_>]) -> Vec<Row> {
    let row = |&(label, figure, unit): &Figure<'_>| Row {
        label: label.replace("{}", load),
        load: load.to_owned(),
        figure,
        unit,
    };
    figures.iter().map(row).collect()
}

/// The medians of one side.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Column {
    pub(crate) heading: &'static str,
    pub(crate) side: Side,
    /// The end of the load's name in the results, if the side runs each load in several ways.
    pub(crate) load_suffix: &'static str,
}

impl Column {
    pub(crate) const PILLION: Self = Self::new("pillion", Side::Pillion);

    pub(crate) const fn new(heading: &'static str, side: Side) -> Self {
        Self { heading, side, load_suffix: "" }
    }

    fn median(&self, row: &Row, results: &Results) -> Option<f64> {
        results.median(self.side, &format!("{}{}", row.load, self.load_suffix), row.figure)
    }
}

/// The columns of a table.
pub(crate) struct Table {
    pub(crate) medians: &'static [Column],
    /// Each ratio's heading, dividend and divisor.
    pub(crate) ratios: &'static [(&'static str, Column, Column)],
}

impl Table {
    /// Renders the rows that were measured for pillion.
    pub(crate) fn render(&self, rows: &[Row], results: &Results) -> String {
        let mut head = vec!["work"];
        head.extend(self.medians.iter().map(|column| column.heading));
        head.extend(self.ratios.iter().map(|(heading, ..)| *heading));
        aligned(&head, &rows.iter().filter_map(|row| self.line(row, results)).collect::<Vec<_>>())
    }

    fn line(&self, row: &Row, results: &Results) -> Option<Vec<String>> {
        let mut line = vec![row.label.clone()];
        for column in self.medians {
            line.push(match column.median(row, results) {
                Some(median) => format!("{} {}", number(median), row.unit).trim_end().to_owned(),
                None if column.side == Side::Pillion => return None,
                None => MISSING.to_owned(),
            });
        }
        for (_, dividend, divisor) in self.ratios {
            line.push(ratio(dividend.median(row, results), divisor.median(row, results)));
        }
        Some(line)
    }
}

/// The cell of a ratio.
pub(crate) fn ratio(dividend: Option<f64>, divisor: Option<f64>) -> String {
    match (dividend, divisor) {
        (Some(dividend), Some(divisor)) if divisor > 0.0 => format!("{}×", number(dividend / divisor)),
        _ => MISSING.to_owned(),
    }
}

/// A Markdown table whose columns are as wide as their widest cell.
pub(crate) fn aligned(head: &[&str], lines: &[impl AsRef<[String]>]) -> String {
    let head: Vec<String> = head.iter().map(|&heading| heading.to_owned()).collect();
    let lines = || lines.iter().map(AsRef::as_ref);
    let width = |column: usize| lines().chain([&head[..]]).map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let text = |line: &[String]| {
        let cells = line.iter().zip(&widths).map(|(cell, &width)| format!(" {cell:width$} |"));
        format!("|{}\n", cells.collect::<String>())
    };
    let rule: String = widths.iter().map(|width| format!("{}|", "-".repeat(width + 2))).collect();
    format!("{}|{rule}\n{}", text(&head), lines().map(text).collect::<String>())
}

#[cfg(test)]
mod tests;
