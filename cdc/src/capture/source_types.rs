//! Debezium's `*.propagate.source.type`: a column's PostgreSQL type as parameters of its schema.
//!
//! Sinks create their columns from these. The lengths and scales are those that PostgreSQL's JDBC driver reports.

use super::options::qualified;
use super::patterns::Pattern;
use super::schema::Schema;
use crate::catalog::{TypeCatalog, TypeKind};
use crate::postgres::TableName;
use crate::postgres::pgoutput::Column;

const PREFIX: &str = "__debezium.source.column";
/// The length of a type without a limit.
const UNLIMITED: i32 = i32::MAX;
/// The bytes that PostgreSQL adds to the modifier of a type of variable length.
const HEADER_BYTES: i32 = 4;
/// The digits of a second's fraction, unless the type has fewer.
const FRACTION_DIGITS_MAX: i32 = 6;

/// The columns whose types are propagated.
#[derive(Debug, Clone, Default)]
pub(super) struct SourceTypes {
    /// Patterns for `schema.table.column`.
    pub(super) columns: Vec<Pattern>,
    /// Patterns for `schema.table.type`.
    pub(super) types: Vec<Pattern>,
}

impl SourceTypes {
    /// The schema with the parameters, if the column is selected and its type is known.
    pub(super) fn describe(
        &self,
        table: &TableName,
        column: &Column,
        types: &TypeCatalog,
        schema: &Schema,
    ) -> Option<Schema> {
        let type_name = &types.get(column.type_id)?.name;
        let selects =
            |patterns: &[Pattern], name: &str| patterns.iter().any(|pattern| pattern.matches(&qualified(table, name)));
        if !selects(&self.columns, &column.name) && !selects(&self.types, type_name) {
            return None;
        }

        let (length, scale) = size(column.type_id, column.type_modifier, types);
        let mut schema = schema
            .clone()
            .with_parameter(&format!("{PREFIX}.type"), type_name.to_uppercase())
            .with_parameter(&format!("{PREFIX}.length"), length);
        if let Some(scale) = scale {
            schema = schema.with_parameter(&format!("{PREFIX}.scale"), scale);
        }
        Some(schema.with_parameter(&format!("{PREFIX}.name"), &column.name))
    }
}

/// The length and the scale. An array has those of its elements, and a domain those of its base.
fn size(id: u32, modifier: i32, types: &TypeCatalog) -> (i32, Option<i32>) {
    match types.get(id).map(|details| (&details.kind, details.name.as_str())) {
        Some((TypeKind::Base, name)) => base_size(name, modifier),
        Some((TypeKind::Domain { base, modifier }, _)) => size(*base, *modifier, types),
        Some((TypeKind::Array { element, .. }, _)) => size(*element, modifier, types),
        _ => (UNLIMITED, Some(0)),
    }
}

fn base_size(name: &str, modifier: i32) -> (i32, Option<i32>) {
    let digits = if modifier < 0 { FRACTION_DIGITS_MAX } else { (modifier & 0xFFFF).min(FRACTION_DIGITS_MAX) };
    // The driver counts the decimal point, and at least two digits after it.
    let fraction = if digits == 0 { 0 } else { 1 + digits.max(2) };
    let (length, scale) = match name {
        "numeric" if modifier < HEADER_BYTES => return (0, None),
        "numeric" => {
            let packed = modifier - HEADER_BYTES;
            // The scale has eleven bits. A negative one is published as 0.
            (packed >> 16, if packed & 0x400 == 0 { packed & 0x3FF } else { 0 })
        }
        "bool" | "char" => (1, 0),
        "int2" => (5, 0),
        "int4" | "oid" => (10, 0),
        "int8" => (19, 0),
        "float4" => (8, 8),
        "float8" => (17, 17),
        "varchar" | "bpchar" if modifier >= HEADER_BYTES => (modifier - HEADER_BYTES, 0),
        "bit" | "varbit" | "vector" | "halfvec" if modifier >= 0 => (modifier, 0),
        "date" => (13, 0),
        "time" => (8 + fraction, digits),
        "timetz" => (14 + fraction, digits),
        "timestamp" => (22 + fraction, digits),
        "timestamptz" => (28 + fraction, digits),
        "interval" => (49, digits),
        _ => (UNLIMITED, 0),
    };
    (length, Some(scale))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_and_the_scale_follow_the_modifier() {
        for (name, modifier, expected) in [
            ("varchar", 9, (5, Some(0))),
            ("varchar", -1, (UNLIMITED, Some(0))),
            ("numeric", (10 << 16) + 2 + 4, (10, Some(2))),
            ("numeric", (5 << 16) + 2046 + 4, (5, Some(0))),
            ("numeric", -1, (0, None)),
            ("timestamptz", -1, (35, Some(6))),
            ("time", 0, (8, Some(0))),
            ("interval", (8 << 16) + 0xFFFF, (49, Some(6))),
        ] {
            assert_eq!(base_size(name, modifier), expected, "{name} with {modifier}");
        }
    }
}
