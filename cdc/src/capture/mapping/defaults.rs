//! The `default` of a field, derived from the column's default expression by Debezium's rules.
//!
//! The rules are approximate: a function call gives the type's zero, and any other expression gives its first quoted
//! literal. They are kept as they are because the default of a key column is part of the key's bytes.

use super::codec::Codec;
use crate::capture::value::Value;
use crate::catalog::{TypeDetails, TypeKind};

/// The default for `expression`, or `None` if Debezium derives none. Domains and arrays never have one.
pub(super) fn derive(expression: &str, declared: &TypeDetails, codec: &Codec) -> Option<Value<'static>> {
    let generated = match (&declared.kind, declared.name.as_str()) {
        (TypeKind::Enum { .. }, _) => {
            let (literal, _) = expression.rsplit_once("::")?;
            return Some(literal.strip_prefix('\'')?.strip_suffix('\'')?.to_owned().into());
        }
        (TypeKind::Base, "bool" | "bit" | "varbit" | "int2" | "int4" | "int8") => "0",
        (TypeKind::Base, "numeric" | "float4" | "float8") => "0.0",
        (TypeKind::Base, "bpchar" | "varchar" | "text" | "xml") => "",
        (TypeKind::Base, "json" | "jsonb") => "{}",
        (TypeKind::Base, "uuid") => "00000000-0000-0000-0000-000000000000",
        (TypeKind::Base, "date" | "timestamp" | "timestamptz") => "1970-01-01",
        (TypeKind::Base, "time" | "interval") => "00:00:00",
        _ => return None,
    };
    let text = match expression.split_once('\'') {
        _ if is_generated(expression) => generated,
        Some((_, rest)) => rest.split_once('\'').filter(|(literal, _)| !literal.contains(['\n', '\r']))?.0,
        None if expression.starts_with("NULL::") => return None,
        None => expression,
    };
    let value = match codec {
        _ if declared.name == "bool" => Value::Boolean(text.eq_ignore_ascii_case("true")),
        _ if declared.name == "uuid" && text.len() != generated.len() => return None,
        Codec::Decimal(decimal) => decimal.convert_finite(text).ok()?,
        _ => codec.convert(text).ok()?,
    };
    (!matches!(value, Value::Struct(_))).then(|| value.into_owned())
}

/// Whether `expression` starts with a function call or names the current time.
fn is_generated(expression: &str) -> bool {
    const CLOCKS: [&str; 5] = ["current_timestamp", "current_time", "current_date", "localtime", "localtimestamp"];
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.'))
    };
    let call = expression.strip_prefix('(').unwrap_or(expression).split_once('(');
    call.is_some_and(|(name, _)| is_name(name)) || CLOCKS.iter().any(|name| expression.eq_ignore_ascii_case(name))
}
