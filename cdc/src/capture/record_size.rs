//! Refuses a record that is too large before it is encoded. In JSON, a value can take many times its text's bytes.

use super::column::Column;
use super::error::ChangeError;
use super::json;
use super::options::{CaptureOptions, Format};
use super::value::Value;
use crate::postgres::pgoutput::Cell;

/// No value grows more than this. The worst is an array of one-digit decimals, each of which becomes a struct.
const GROWTH_MAX: usize = 16;

/// The room that is left in one key or value.
pub(super) struct RecordSize {
    /// `None` if the row is so small that nothing needs to be counted.
    left: std::cell::Cell<Option<usize>>,
    limit: usize,
    is_json: bool,
}

impl RecordSize {
    /// `text_bytes` is the size of the cells that will be written.
    pub(super) fn new(options: &CaptureOptions, format: Format, text_bytes: usize) -> RecordSize {
        let limit = options.record_bytes_max;
        let left = (text_bytes > limit / GROWTH_MAX).then_some(limit).into();
        RecordSize { left, limit, is_json: format != Format::Avro }
    }

    /// [`Column::value`], if the record has room for it.
    pub(super) fn value<'a>(
        &self,
        column: &'a Column,
        cell: &'a Cell,
        is_key_only: bool,
    ) -> Result<Value<'a>, ChangeError> {
        let Some(left) = self.left.get() else { return column.value(cell, is_key_only) };
        let too_large = || ChangeError::RecordTooLarge { column: column.name.clone(), limit: self.limit };
        // Its conversion would already allocate the escaped text.
        if matches!(cell, Cell::Text(text) if column.is_nested_json() && json::escaped_len::<0xFF>(text) > self.limit) {
            return Err(too_large());
        }
        let value = column.value(cell, is_key_only)?;
        self.left.set(Some(left.checked_sub(self.bytes(&value)).ok_or_else(too_large)?));
        Ok(value)
    }

    /// The encoded size: exact for the content of strings and bytes, and an estimate for the rest.
    fn bytes(&self, value: &Value<'_>) -> usize {
        let text = |text: &str| if self.is_json { json::escaped_len::<0xF0>(text.as_bytes()) + 3 } else { text.len() };
        match value {
            Value::String(string) => text(string),
            Value::Bytes(bytes) if self.is_json => bytes.len().div_ceil(3) * 4 + 3,
            Value::Bytes(bytes) => bytes.len(),
            Value::Int(number) if self.is_json => 2 + number.unsigned_abs().checked_ilog10().unwrap_or(0) as usize,
            Value::Null | Value::Boolean(_) | Value::Int(_) | Value::Float32(_) | Value::Float64(_) => 5,
            Value::Array(items) => items.iter().map(|item| self.bytes(item)).sum(),
            Value::Struct(fields) => fields.iter().map(|field| 8 + self.bytes(field)).sum(),
            Value::Map(entries) => entries.iter().map(|(key, value)| text(key) + self.bytes(value)).sum(),
        }
    }
}
