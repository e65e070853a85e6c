//! The changes that transforms make to the top-level fields of a key or a value.

use std::collections::BTreeMap;
use std::sync::Arc;

use thiserror::Error;

use crate::capture::names::Adjustment;
use crate::capture::schema::{Kind, Schema};
use crate::capture::template::Part;
use crate::capture::value::Value;

#[derive(Debug)]
pub(super) enum Edit {
    /// MaskField. Without a replacement, a value becomes the zero of its type.
    Mask { fields: Vec<String>, replacement: Option<String> },
    /// ReplaceField. An empty `include` keeps all fields.
    Replace { include: Vec<String>, exclude: Vec<String>, renames: BTreeMap<String, String> },
    /// The key field of ByLogicalTableRouter.
    Add { field: String, text: String },
}

/// A field whose type cannot hold its mask.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "the type of the field {0:?} cannot hold the replacement of MaskField. Change or remove the replacement, or remove the field with ReplaceField"
)]
pub(crate) struct MaskError(String);

/// The edits of one topic's keys or values, in their order.
#[derive(Debug, Default)]
pub(in crate::capture) struct FieldEdits {
    edits: Vec<Arc<Edit>>,
    /// The topic that replaces the start of the schemas' names, and the adjustment of those names.
    pub(super) namespace: Option<(String, Adjustment)>,
}

/// A field that the edits keep.
struct Kept<'a> {
    name: &'a str,
    /// The replacement of the last MaskField that names it.
    mask: Option<Option<&'a str>>,
}

impl FieldEdits {
    pub(super) fn push(&mut self, edit: &Arc<Edit>) {
        self.edits.push(Arc::clone(edit));
    }

    pub(super) fn add(&mut self, field: &str, text: String) {
        self.edits.push(Arc::new(Edit::Add { field: field.to_owned(), text }));
    }

    /// The name of the schema `Key`, `Value` or `Envelope`, if ByLogicalTableRouter has changed it.
    pub(in crate::capture) fn schema_name(&self, name: &str) -> Option<String> {
        self.namespace.as_ref().map(|(topic, adjustment)| adjustment.schema_name(&format!("{topic}.{name}")))
    }

    /// A field's final name; `None` if it is removed.
    pub(in crate::capture) fn name<'a>(&'a self, field: &'a str) -> Option<&'a str> {
        follow(&self.edits, field).map(|kept| kept.name)
    }

    /// Whether a field is masked or removed.
    pub(in crate::capture) fn hides(&self, field: &str) -> bool {
        follow(&self.edits, field).is_none_or(|kept| kept.mask.is_some())
    }

    /// Whether MaskField or an exclude list names a field.
    pub(in crate::capture) fn names_as_hidden(&self, field: &str) -> bool {
        self.edits.iter().any(|edit| match &**edit {
            Edit::Mask { fields, .. } | Edit::Replace { exclude: fields, .. } => fields.iter().any(|one| one == field),
            Edit::Add { .. } => false,
        })
    }

    pub(in crate::capture) fn apply<S>(
        &self,
        fields: Vec<(String, Part<S>)>,
    ) -> Result<Vec<(String, Part<S>)>, MaskError> {
        let added = self.edits.iter().enumerate().filter_map(|(index, edit)| {
            let Edit::Add { field, text } = &**edit else { return None };
            Some((index, (field.clone(), Part::constant(Schema::new(Kind::String), text.clone().into()))))
        });
        let mut edited = Vec::with_capacity(fields.len());
        for (first_edit, (name, mut part)) in fields.into_iter().map(|field| (0, field)).chain(added) {
            let Some(kept) = follow(&self.edits[first_edit..], &name) else { continue };
            if let Some(replacement) = kept.mask {
                let mask = mask(&part.schema, replacement).ok_or_else(|| MaskError(name.clone()))?;
                part = part.masked(mask);
            }
            edited.push((kept.name.to_owned(), part));
        }
        Ok(edited)
    }
}

fn follow<'a>(edits: &'a [Arc<Edit>], name: &'a str) -> Option<Kept<'a>> {
    let mut kept = Kept { name, mask: None };
    for edit in edits {
        let is_in = |list: &[String]| list.iter().any(|field| field == kept.name);
        match &**edit {
            Edit::Mask { fields, replacement } if is_in(fields) => kept.mask = Some(replacement.as_deref()),
            Edit::Replace { include, exclude, .. } if is_in(exclude) || !(include.is_empty() || is_in(include)) => {
                return None;
            }
            Edit::Replace { renames, .. } => kept.name = renames.get(kept.name).map_or(kept.name, String::as_str),
            Edit::Mask { .. } | Edit::Add { .. } => {}
        }
    }
    Some(kept)
}

/// The value that MaskField gives a field of this schema.
fn mask(schema: &Schema, replacement: Option<&str>) -> Option<Value<'static>> {
    let number = replacement.unwrap_or("0");
    if let Some(scale) = schema.decimal_scale() {
        return unscaled(number, scale.try_into().ok()?).map(Value::from);
    }
    Some(match (&schema.kind, replacement) {
        (Kind::String, _) => replacement.unwrap_or_default().to_owned().into(),
        (Kind::Int16, _) => Value::Int(number.parse::<i16>().ok()?.into()),
        (Kind::Int32, _) => Value::Int(number.parse::<i32>().ok()?.into()),
        (Kind::Int64, _) => Value::Int(number.parse().ok()?),
        (Kind::Float32, _) => Value::Float32(number.parse().ok()?),
        (Kind::Float64, _) => Value::Float64(number.parse().ok()?),
        (Kind::Boolean, None) => Value::Boolean(false),
        (Kind::Bytes, None) => Vec::new().into(),
        (Kind::Array(_), None) => Value::Array(Vec::new()),
        (Kind::Map(_), None) => Value::Map(Vec::new()),
        _ => return None,
    })
}

/// A decimal's unscaled value in the fewest bytes of two's complement.
fn unscaled(number: &str, scale: usize) -> Option<Vec<u8>> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let value: i128 = format!("{whole}{fraction}{}", "0".repeat(scale.checked_sub(fraction.len())?)).parse().ok()?;
    let sign_bits = if value < 0 { value.leading_ones() } else { value.leading_zeros() };
    Some(value.to_be_bytes()[(sign_bits as usize - 1) / 8..].to_vec())
}
