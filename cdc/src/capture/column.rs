//! One column of a captured table: its field's schema, and its cells as masked values.

use std::borrow::Cow;

use super::error::ChangeError;
use super::mapping::ColumnMapper;
use super::masks::Mask;
use super::options::{CaptureOptions, qualified};
use super::schema::{Kind, Schema};
use super::value::Value;
use crate::catalog::{ColumnDetails, TypeCatalog};
use crate::postgres::TableName;
use crate::postgres::pgoutput::{self, Cell, Needed};

/// The OIDs of `char(n)` and `varchar(n)`, whose type modifier is n + 4.
const BOUNDED_TEXT_TYPES: [u32; 2] = [1042, 1043];

/// Converts and masks the cells of one column.
#[derive(Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) schema: Schema,
    /// Its schema in the record key, if that has other enum labels, another default or no source type.
    pub(super) key_schema: Option<Box<Schema>>,
    /// Whether the column lists select it. A key column is in the key either way.
    pub(super) is_published: bool,
    /// Whether MaskField or ReplaceField hides it in values.
    pub(super) is_hidden: bool,
    /// `None` if a mask cannot be applied to the column's type, so that it is applied to PostgreSQL's text.
    mapper: Option<ColumnMapper>,
    mask: Option<Mask>,
    /// The most characters that the column's type holds.
    length: usize,
    /// The stand-ins for a value that an old row lacks, and for an unchanged TOAST value.
    zero: Value<'static>,
    unavailable: Value<'static>,
}

impl Column {
    pub(super) fn new(
        table: &TableName,
        column: &pgoutput::Column,
        details: Option<&ColumnDetails>,
        types: &TypeCatalog,
        options: &CaptureOptions,
    ) -> Column {
        let qualified = qualified(table, &column.name);
        let mask = options.masks.rule(&qualified).map(|rule| rule.mask.clone());
        let is_published = options.columns.allows(&qualified);
        // A type that is not in the catalog keeps PostgreSQL's text.
        let no_types = TypeCatalog::default();
        let types =
            if options.text_columns.iter().any(|pattern| pattern.matches(&qualified)) { &no_types } else { types };
        // In Debezium's keys, an excluded column is optional and has no default. Other bytes would move the keys.
        let mapper = ColumnMapper::new(column, details.filter(|_| is_published), types, &options.types);
        let mut schema = mapper.schema().clone();
        let keeps_type = match (&mask, &schema.kind) {
            (None, _) | (Some(Mask::Truncate(_)), Kind::String) => true,
            (Some(Mask::Truncate(_)), Kind::Bytes) | (Some(_), Kind::String) => schema.name.is_none(),
            _ => false,
        };
        let (mut zero, mut unavailable) = (mapper.zero(), mapper.unavailable(&options.placeholder));
        if options.reselects && mapper.is_json() {
            // Only a row that is about to be deleted or published again gets it, so a sink must be able to store it.
            unavailable = serde_json::Value::from(String::from_utf8_lossy(&options.placeholder)).to_string().into();
        }
        if !keeps_type {
            schema = Schema { is_optional: schema.is_optional, ..Schema::new(Kind::String) };
            zero = (!schema.is_optional).then_some("").into();
            unavailable = String::from_utf8_lossy(&options.placeholder).into_owned().into();
        }
        schema.default.take_if(|_| mask.is_some());
        let length = usize::try_from(column.type_modifier.saturating_sub(4)).ok();
        let length = length.filter(|_| BOUNDED_TEXT_TYPES.contains(&column.type_id)).unwrap_or(usize::MAX);
        let schema = match &mask {
            Some(Mask::Truncate(kept)) if *kept < length => schema.with_parameter("truncateLength", kept),
            Some(Mask::Truncate(_)) | None => schema,
            Some(_) => schema.with_parameter("masked", true),
        };
        let name = column.name.clone();
        Column {
            name,
            schema,
            key_schema: None,
            is_published,
            is_hidden: false,
            mapper: keeps_type.then_some(mapper),
            mask,
            length,
            zero,
            unavailable,
        }
    }

    /// Adds the column's PostgreSQL type to its schema in values. Keys keep their bytes, as in Debezium.
    pub(super) fn propagate_type(
        &mut self,
        table: &TableName,
        column: &pgoutput::Column,
        types: &TypeCatalog,
        options: &CaptureOptions,
    ) {
        // A masked value, or one that is published as text, may not fit the type.
        let name = qualified(table, &self.name);
        if self.mask.is_some() || options.text_columns.iter().any(|pattern| pattern.matches(&name)) {
            return;
        }
        if let Some(described) = options.source_types.describe(table, column, types, &self.schema) {
            let plain = std::mem::replace(&mut self.schema, described);
            self.key_schema.get_or_insert_with(|| Box::new(plain));
        }
    }

    /// Whether the field's value depends on the cell.
    pub(super) fn is_read(&self) -> bool {
        self.is_published && !self.is_hidden && !matches!(self.mask, Some(Mask::Fixed(_)))
    }

    /// See [`ColumnMapper::is_nested_json`].
    pub(super) fn is_nested_json(&self) -> bool {
        self.is_read() && self.mapper.as_ref().is_some_and(ColumnMapper::is_nested_json)
    }

    /// The part of a cell that the field's value depends on.
    pub(super) fn needed(&self) -> Needed {
        match self.mask {
            _ if !self.is_read() => Needed::Nothing,
            // A character has up to four bytes in any encoding. The even length also suits the digits of a `bytea`.
            Some(Mask::Truncate(kept)) if self.mapper.as_ref().is_none_or(ColumnMapper::is_sequential) => {
                Needed::Prefix(kept.saturating_add(2).saturating_mul(4))
            }
            _ => Needed::All,
        }
    }

    /// The field's value. A null in a row that `is_key_only` stands for a value that was not sent.
    pub(super) fn value<'a>(&'a self, cell: &'a Cell, is_key_only: bool) -> Result<Value<'a>, ChangeError> {
        if let Some(Mask::Fixed(mask)) = &self.mask {
            return Ok(mask.as_str().into());
        }
        let value = match cell {
            Cell::Text(text) => {
                let text = std::str::from_utf8(text).map_err(|_| ChangeError::NotText(self.name.clone()))?;
                self.mapper.as_ref().map_or(Ok(text.into()), |mapper| mapper.convert(text))?
            }
            Cell::Null if is_key_only || self.schema.is_optional => self.zero.clone(),
            Cell::Null => return Err(ChangeError::MissingValue(self.name.clone())),
            // The placeholder is not masked, so that consumers still recognize it.
            Cell::Unchanged => return Ok(self.unavailable.clone()),
            Cell::Binary(_) => return Err(ChangeError::NotText(self.name.clone())),
            Cell::TooLarge { bytes } => return Err(ChangeError::TooLarge { column: self.name.clone(), bytes: *bytes }),
        };
        Ok(match (&self.mask, value) {
            (Some(mask), Value::String(text)) => mask.apply(&text, self.length).into_owned().into(),
            (Some(Mask::Truncate(kept)), Value::Bytes(bytes)) => bytes[..bytes.len().min(*kept)].to_vec().into(),
            (_, value) => value,
        })
    }

    /// A cell that is safe to put in a dead letter: PostgreSQL's text, masked.
    pub(super) fn masked(&self, cell: &Cell) -> Cell {
        let Some(mask) = &self.mask else { return cell.clone() };
        let text = match cell {
            Cell::Text(text) | Cell::Binary(text) => String::from_utf8_lossy(text),
            _ if matches!(mask, Mask::Fixed(_)) => Cow::Borrowed(""),
            _ => return cell.clone(),
        };
        Cell::Text(mask.apply(&text, self.length).into_owned().into())
    }
}
