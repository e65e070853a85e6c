//! JSON arrays that are serialized row by row, up to a size. A `Value` tree takes ten times the memory of its text.

use std::ops::ControlFlow;

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde_json::Value;

use crate::memory::FIX;

/// A JSON array under construction.
#[derive(Debug)]
pub(super) struct Rows {
    /// The rows, separated by commas.
    text: String,
    count: usize,
    bytes_max: usize,
    is_truncated: bool,
}

impl Rows {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { text: String::new(), count: 0, bytes_max, is_truncated: false }
    }

    /// Adds a row that displays as JSON, unless the array is full. The first row always fits.
    pub(super) fn push(&mut self, row: &impl ToString) -> ControlFlow<()> {
        let row = row.to_string();
        self.is_truncated |= self.count > 0 && self.text.len() + row.len() > self.bytes_max;
        if self.is_truncated {
            return ControlFlow::Break(());
        }
        self.text.push_str(if self.count > 0 { "," } else { "" });
        self.text.push_str(&row);
        self.count += 1;
        ControlFlow::Continue(())
    }

    /// Adds rows until the array is full.
    pub(super) fn filled(mut self, mut rows: impl Iterator<Item = impl ToString>) -> Self {
        let _ = rows.try_for_each(|row| self.push(&row));
        self
    }

    /// Adds an object with an array in it, and inherits that array's truncation.
    pub(super) fn push_nested(&mut self, members: &Value, name: &str, rows: Rows) -> ControlFlow<()> {
        let is_truncated = rows.is_truncated;
        self.push(&object(members, [(name, rows)]))?;
        self.is_truncated = is_truncated;
        if is_truncated { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// Marks the rows as one page of a list, which the next page continues. They are not reported as truncated.
    pub(super) fn into_page(self) -> Self {
        Self { is_truncated: false, ..self }
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }
}

/// The text of a JSON object: `members`, which is not empty, and the arrays.
fn object<const N: usize>(members: &Value, arrays: [(&str, Rows); N]) -> String {
    let mut text = members.to_string();
    text.pop();
    text.reserve_exact(arrays.iter().map(|(name, rows)| name.len() + rows.text.len() + 8).sum());
    for (name, rows) in arrays {
        text.extend([",\"", name, "\":[", &rows.text, "]"]);
    }
    text + "}"
}

/// A response of `members` and arrays. If an array was truncated, the member `truncated` explains it.
pub(super) fn respond<const N: usize>(mut members: Value, arrays: [(&str, Rows); N]) -> Response {
    if let Some((name, rows)) = arrays.iter().find(|(_, rows)| rows.is_truncated) {
        let reason =
            format!("The list of {name} is truncated after {} entries because of the memory limit; {FIX}.", rows.count);
        tracing::warn!("truncated a console response: {reason}");
        members["truncated"] = reason.into();
    }
    json_response(object(&members, arrays).into_bytes())
}

pub(super) fn json_response(json: Vec<u8>) -> Response {
    ([(CONTENT_TYPE, "application/json")], json).into_response()
}
